/* ouro-slots analyse: tags first, then how even it can be. */
#include <errno.h>
#include <math.h>
#include <unistd.h>

#include "commands.h"
#include "common/alloc.h"
#include "common/json.h"
#include "keyfile.h"
#include "live.h"
#include "picture.h"
#include "plan.h"
#include "tags.h"

enum { SAMPLE = 20000, SEED = 1 };

struct analysis {
    const struct options *o;
    struct slot_map map;
    struct tags *tags;
    enum metric by;
    bool has[METRICS];
    double share;       /* of the keys, whose memory was measured */
    struct load *slots; /* by cpu or ops of a cluster: what it counts by slot; else NULL */
};

/* ---- input ---- */

static bool read_file(struct analysis *a)
{
    const char *path = a->o->what;
    FILE *f = strcmp(path, "-") == 0 ? stdin : fopen(path, "r");
    struct sheet_report said = SHEET_REPORT_INIT;
    if (!f)
        return complain("%s: %s", path, strerror(errno)) == 0;
    bool ok = keyfile_read(f, &a->o->input, a->tags, &a->map, &a->has[BY_MEMORY], &a->has[BY_OPS], &said);
    if (f != stdin)
        (void)fclose(f);
    sheet_report_print(&said, path);
    return ok;
}

static void take_key(void *ctx, struct bytes key, double memory)
{
    struct analysis *a = ctx;
    struct load l = { .of = { [BY_KEYS] = 1, [BY_MEMORY] = memory } };
    const struct load *slot = a->slots ? &a->slots[key_slot(key)] : NULL;
    if (slot && slot->of[BY_KEYS] >= 1) { /* nobody counts by key: all of a slot's have the same part */
        l.of[BY_CPU] = slot->of[BY_CPU] / slot->of[BY_KEYS];
        l.of[BY_OPS] = slot->of[BY_OPS] / slot->of[BY_KEYS];
    }
    tags_add(a->tags, key, &l, &a->map);
}

/* The masters' counters by slot, which tell the work of hash tags. */
static bool read_slots(struct analysis *a, struct live *l)
{
    bool wanted = a->o->by_given && (a->o->by == BY_CPU || a->o->by == BY_OPS);
    if (!wanted || !live_is_cluster(l))
        return true;
    if (!live_slot_loads(l, &a->map, 1, a->has))
        return false;
    a->slots = mem_alloc(sizeof(a->map.loads));
    memcpy(a->slots, a->map.loads, sizeof(a->map.loads));
    memset(a->map.loads, 0, sizeof(a->map.loads));
    return true;
}

static bool read_live(struct analysis *a)
{
    struct live *l = live_open(a->o, &a->map);
    bool ok = !live_error(l);
    ok = ok && read_slots(a, l) && live_keys(l, &a->map, a->o->sample ? a->o->sample : SAMPLE, take_key, a, &a->share);
    if (!ok)
        (void)complain("%s", live_error(l) ? live_error(l) : "unexpected reply from the server");
    live_close(l);
    a->has[BY_MEMORY] = true;
    return ok;
}

/* What counts: as asked, or memory, or keys. */
static bool choose_metric(struct analysis *a)
{
    a->has[BY_KEYS] = true;
    a->by = a->o->by_given ? a->o->by : a->has[BY_MEMORY] ? BY_MEMORY : BY_KEYS;
    if (a->has[a->by])
        return true;
    (void)complain("this source has no per-key data for %s", metric_names[a->by]);
    return false;
}

/* ---- results ---- */

struct balance {
    int masters;
    double even, bound, planned;
    struct chance chance;
};

static struct balance balance_of(const struct analysis *a, int masters)
{
    struct balance b = { .masters = masters };
    struct slot_map *even = mem_zalloc(sizeof(*even));
    struct plan plan;
    memcpy(even->loads, a->map.loads, sizeof(even->loads));
    slot_map_even(even, masters);
    plan_make(even, a->by, a->o->within, &plan);
    b.even = plan.before;
    b.planned = plan.after;
    b.bound = plan.bound;
    b.chance = tags_chance(a->tags, a->by, masters, SEED);
    plan_done(&plan);
    slot_map_done(even);
    mem_free(even);
    return b;
}

/* The length of the printable ASCII or UTF-8 character at the start of the text, or 0. */
static size_t printable_bytes(const unsigned char *p, size_t n)
{
    if (p[0] < 0x80)
        return p[0] >= ' ' && p[0] != 0x7f;
    size_t bytes = p[0] < 0xc2 || p[0] > 0xf4 ? 0 : p[0] < 0xe0 ? 2 : p[0] < 0xf0 ? 3 : 4;
    for (size_t i = 1; i < bytes; i++)
        if (i == n || (p[i] & 0xc0) != 0x80)
            return 0;
    return p[0] == 0xc2 && p[1] < 0xa0 ? 0 : bytes; /* U+0080 to U+009F are control characters */
}

static void print_text(struct bytes t)
{
    enum { SHOWN = 48 }; /* characters */
    size_t i = 0;
    for (int shown = 0; i < t.n && shown < SHOWN; shown++) {
        size_t n = printable_bytes((const unsigned char *)t.p + i, t.n - i);
        printf("%.*s", n ? (int)n : 1, n ? t.p + i : "?");
        i += n ? n : 1;
    }
    if (i < t.n)
        fputs("...", stdout);
}

/* The memory of a single key was measured, or it would not be here; a tag's is that of some of its keys, scaled up. */
static double weight_of(const struct analysis *a, const struct tag *t)
{
    double w = t->load.of[a->by];
    return a->by == BY_MEMORY && t->load.of[BY_KEYS] <= 1 ? w * a->share : w;
}

/* The heaviest by that, at most o->top. */
static int find_heaviest(const struct analysis *a, const struct tag **ret_tags, int room)
{
    int n = tags_heaviest(a->tags, a->by, ret_tags, room);
    for (int i = 1; i < n; i++) {
        const struct tag *t = ret_tags[i];
        int at = i;
        for (; at > 0 && weight_of(a, ret_tags[at - 1]) < weight_of(a, t); at--)
            ret_tags[at] = ret_tags[at - 1];
        ret_tags[at] = t;
    }
    int kept = 0;
    for (int i = 0; i < n && kept < a->o->top; i++)
        if (a->o->slot < 0 || ret_tags[i]->slot == a->o->slot)
            ret_tags[kept++] = ret_tags[i];
    return kept;
}

static void report_tags(const struct analysis *a, const struct tag **heaviest, int n)
{
    double total = tags_total(a->tags, a->by);
    printf("%llu keys, %llu hash tags; keys with a tag: %.1f%% of %s\n", (unsigned long long)tags_keys(a->tags),
           (unsigned long long)tags_count(a->tags), total > 0 ? tags_tagged(a->tags, a->by) * 100 / total : 0,
           metric_names[a->by]);
    if (a->slots)
        puts("The load of a slot is divided evenly among its keys.");
    if (n == 0 && a->o->slot >= 0)
        printf("\nSlot %d has no heavy tag or key.\n", a->o->slot);
    if (n == 0)
        return;
    printf("\nHeaviest tags and keys (metric: %s), and the number of masters beyond which more do not help:\n",
           metric_names[a->by]);
    printf("  %14s %7s %8s %6s %8s\n", metric_names[a->by], "share", "keys", "slot", "masters");
    for (int i = 0; i < n; i++) {
        const struct tag *t = heaviest[i];
        double w = weight_of(a, t);
        char load[METRIC_TEXT_MAX];
        printf("  %14s %6.2f%% %8.0f %6u %8d  ", metric_format(load, a->by, w), w * 100 / total, t->load.of[BY_KEYS],
               t->slot, masters_useful(w, total));
        putchar(t->is_key ? ' ' : '{');
        print_text(bytes_of(t->text, t->n));
        puts(t->is_key ? "" : "}");
    }
}

static void report_balance(const struct analysis *a)
{
    printf("\nLoad of the busiest master as a multiple of the mean (1.00x is even):\n");
    printf("  %8s %13s %22s %15s %15s\n", "masters", "even ranges", "random (p95)", "rebalanced", "best possible");
    for (int i = 0; i < a->o->masters_n; i++) {
        struct balance b = balance_of(a, a->o->masters[i]);
        printf("  %8d %12.2fx %12.2fx (%5.2fx) %14.2fx %14.2fx\n", b.masters, b.even, b.chance.mean, b.chance.p95,
               b.planned, b.bound);
    }
    printf("  even ranges: the slot ranges that redis-cli --cluster create assigns\n"
           "  random: the same tags placed at random\n"
           "  rebalanced: the result of ouro-slots plan\n"
           "  best possible: a lower bound for any placement of whole slots\n");
}

static void report_json(const struct analysis *a, const struct tag **heaviest, int n)
{
    struct json j = JSON_INIT;
    double total = tags_total(a->tags, a->by);
    json_object(&j, NULL);
    json_str(&j, "by", metric_names[a->by]);
    json_number(&j, "keys", (double)tags_keys(a->tags));
    json_number(&j, "tags", (double)tags_count(a->tags));
    json_number(&j, "total", total);
    json_number(&j, "tagged", tags_tagged(a->tags, a->by));
    json_array(&j, "heaviest");
    for (int i = 0; i < n; i++) {
        double w = weight_of(a, heaviest[i]);
        json_object(&j, NULL);
        json_text(&j, heaviest[i]->is_key ? "key" : "tag", bytes_of(heaviest[i]->text, heaviest[i]->n));
        json_number(&j, "slot", heaviest[i]->slot);
        json_number(&j, "load", w);
        json_number(&j, "share", w / total);
        json_number(&j, "keys", heaviest[i]->load.of[BY_KEYS]);
        json_number(&j, "masters_useful", masters_useful(w, total));
        json_end_object(&j);
    }
    json_end_array(&j);
    json_array(&j, "balance");
    for (int i = 0; i < a->o->masters_n; i++) {
        struct balance b = balance_of(a, a->o->masters[i]);
        json_object(&j, NULL);
        json_number(&j, "masters", b.masters);
        json_number(&j, "even_ranges", b.even);
        json_number(&j, "chance_mean", b.chance.mean);
        json_number(&j, "chance_p95", b.chance.p95);
        json_number(&j, "planned", b.planned);
        json_number(&j, "bound", b.bound);
        json_end_object(&j);
    }
    json_end_array(&j);
    if (a->o->map) {
        json_array(&j, "slots");
        for (int s = 0; s < SLOTS; s++)
            json_number(&j, NULL, a->map.loads[s].of[a->by]);
        json_end_array(&j);
    }
    json_end_object(&j);
    json_print(&j, stdout);
}

static int draw(const struct analysis *a)
{
    if (!a->o->svg)
        return 0;
    FILE *f = open_for_writing(a->o->svg);
    if (!f)
        return 1;
    picture_svg(f, &a->map, NULL, a->by, a->o->what);
    return fclose(f) == 0 ? 0 : complain("%s: could not be written", a->o->svg);
}

static int report(struct analysis *a)
{
    int room = (a->o->slot < 0 ? a->o->top : (int)tags_count(a->tags)) + LONERS_KEPT;
    const struct tag **heaviest = mem_alloc((size_t)room * sizeof(*heaviest));
    int n = find_heaviest(a, heaviest, room);
    if (a->map.masters_n == 0)
        slot_map_even(&a->map, a->o->masters[0]);
    if (a->o->json) {
        report_json(a, heaviest, n);
    } else {
        report_tags(a, heaviest, n);
        if (a->o->slot < 0)
            report_balance(a);
        if (a->o->map) {
            putchar('\n');
            picture_text(stdout, &a->map, a->map.owner, a->by, !a->o->no_color && isatty(STDOUT_FILENO));
        }
    }
    mem_free(heaviest);
    return draw(a);
}

int cmd_analyse(const struct options *o)
{
    struct analysis *a = mem_zalloc(sizeof(*a));
    a->o = o;
    a->tags = tags_new();
    a->share = 1;
    slot_map_init(&a->map);
    int code = 1;
    if ((o->live ? read_live(a) : read_file(a)) && choose_metric(a))
        code = report(a);
    slot_map_done(&a->map);
    tags_free(a->tags);
    mem_free(a->slots);
    mem_free(a);
    return code;
}
