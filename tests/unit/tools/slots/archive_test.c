/* Retention and the choice of a second, compared with a model on seeded archives. No server is needed, because neither
 * reads the contents of a base or a log. */
#include "tools/slots/archive/catalog.h"

#include <criterion/criterion.h>
#include <fcntl.h>
#include <ftw.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/crc64.h"

enum { SEEDS = 25, SHARDS = 2, FILES = 16, PER_FILE = 4, POINTS = FILES * PER_FILE, START_S = 1000000 };

static const char *const ranges[SHARDS] = { "0-8191", "8192-16383" };

struct model {
    char path[64];
    unsigned random;
    struct {
        int64_t time_ms;
        bool is_up[SHARDS];
    } points[POINTS];
    struct model_shard {
        char id[REPLID_SIZE], parent[REPLID_SIZE];
        int64_t fork, base, log_first, at;
        bool is_down;
    } shards[SHARDS];
    int histories;
};

static bool chance(struct model *m, int one_in)
{
    return rand_r(&m->random) % one_in == 0;
}

/* A file without `text` has zeros of the right size. */
static void create(const struct model *m, const char *id, struct stored s, const char *text)
{
    char path[PATH_MAX];
    (void)stored_name(m->path, id, &s, false, path);
    for (char *slash = path; (slash = strchr(slash + 1, '/')); *slash = '/') {
        *slash = '\0';
        (void)mkdir(path, 0700);
    }
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    cr_assert(text ? write(fd, text, s.size) == (ssize_t)s.size : ftruncate(fd, (off_t)s.size) == 0);
    (void)close(fd);
}

static void seal_log(struct model *m, struct model_shard *s, int64_t hour)
{
    if (s->at > s->log_first)
        create(m, s->id,
               (struct stored){ STORED_LOG, NULL, s->log_first, s->at, hour, .size = (uint64_t)(s->at - s->log_first) },
               NULL);
    s->log_first = s->at;
}

static void take_base(struct model *m, struct model_shard *s)
{
    create(m, s->id, (struct stored){ STORED_BASE, NULL, s->at, .size = 1, .length = 1 }, NULL);
    s->base = s->at;
    s->parent[0] = '\0';
}

static void begin_history(struct model *m, struct model_shard *s)
{
    (void)snprintf(s->id, sizeof(s->id), "%040d", ++m->histories);
}

/* Outages last for several files. A failover can lose the last writes. */
static void change_shard(struct model *m, struct model_shard *s, int64_t hour)
{
    s->is_down ^= chance(m, s->is_down ? 24 : 40);
    if (s->is_down)
        return;
    if (!s->parent[0] && chance(m, 16)) {
        seal_log(m, s, hour);
        memcpy(s->parent, s->id, sizeof(s->parent));
        begin_history(m, s);
        s->fork = s->log_first = s->at -= s->at > s->base;
    }
    s->at += rand_r(&m->random) % 3;
    if (chance(m, 8))
        take_base(m, s);
}

static void format_point(struct model *m, int number, struct buf *text)
{
    (void)buf_append_str(text, "layout\n");
    for (int i = 0; i < SHARDS; i++) {
        const struct model_shard *s = &m->shards[i];
        m->points[number].is_up[i] = !s->is_down;
        if (s->parent[0])
            (void)buf_printf(text, "fork %s %s %" PRId64 "\n", s->id, s->parent, s->fork);
        if (!s->is_down)
            (void)buf_printf(text, "shard %s n%d a%d slots \"%s\" importing \"\" base %" PRId64 "\n", s->id, i, i,
                             ranges[i], s->base);
    }
    (void)buf_printf(text, "point %" PRId64, m->points[number].time_ms);
    for (const struct model_shard *s = m->shards; s < m->shards + SHARDS; s++)
        if (!s->is_down)
            (void)buf_printf(text, " %" PRId64 ":%" PRId64 ":%" PRId64 ":0", s->at, s->at, s->at);
    (void)buf_append_char(text, ' ');
    (void)buf_printf(text, "%016" PRIx64 "\n", crc64(0, buf_bytes(text)));
}

static void generate(struct model *m, unsigned seed)
{
    *m = (struct model){ "/tmp/ouro-archive-test-XXXXXX", seed };
    cr_assert(mkdtemp(m->path));
    for (int i = 0; i < SHARDS; i++) {
        begin_history(m, &m->shards[i]);
        take_base(m, &m->shards[i]);
    }
    int64_t second = START_S;
    for (int file = 0; file < FILES; file++) {
        struct buf text = BUF_INIT(BUF_UNLIMITED);
        int64_t hour = file / 5, first_second = 0;
        (void)buf_append_str(&text, "ouro-archive 1 test\n");
        for (int number = file * PER_FILE; number < (file + 1) * PER_FILE; number++) {
            second += chance(m, 6) ? 2 + rand_r(&m->random) % 3 : 1;
            first_second = first_second ? first_second : second;
            m->points[number].time_ms = second * 1000 + (chance(m, 3) ? 0 : rand_r(&m->random) % 1000);
            for (int i = 0; i < SHARDS; i++)
                change_shard(m, &m->shards[i], hour);
            format_point(m, number, &text);
        }
        for (int i = 0; i < SHARDS; i++)
            seal_log(m, &m->shards[i], hour);
        create(m, NULL,
               (struct stored){ STORED_POINTS, NULL, file + 1, first_second, hour, crc64(0, buf_bytes(&text)), text.n },
               text.p);
        buf_done(&text);
    }
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *where)
{
    (void)status, (void)type, (void)where;
    return remove(path);
}

static void discard(const struct model *m)
{
    cr_assert_eq(nftw(m->path, remove_entry, 8, FTW_DEPTH | FTW_PHYS), 0);
}

/* The last point before a second restores it, if that is at most two seconds old. The archive ends after its last
 * point. */
static int64_t expected_point(const struct model *m, int64_t second)
{
    int i = POINTS - 1;
    while (i >= 0 && m->points[i].time_ms >= second * 1000)
        i--;
    if (i < 0 || !m->points[i].is_up[0] || !m->points[i].is_up[1])
        return 0;
    int64_t time_ms = m->points[i].time_ms;
    return (i == POINTS - 1 ? second == time_ms / 1000 + 1 : second * 1000 - time_ms <= 2000) ? time_ms : 0;
}

static bool is_listed(const struct timeline *t, int64_t second)
{
    for (const struct period *p = t->periods; p < t->periods + t->n; p++)
        if (!p->cause && p->from <= second && second <= p->to)
            return true;
    return false;
}

Test(slots_archive, each_second_is_listed_and_chosen_as_in_the_model)
{
    for (unsigned seed = 1; seed <= SEEDS / 5; seed++) {
        struct model m;
        struct timeline t;
        generate(&m, seed);
        struct catalog *c = catalog_open(m.path);
        cr_assert(timeline_read(c, &t), "%s", c->error);
        for (int64_t second = START_S; second < m.points[POINTS - 1].time_ms / 1000 + 4; second++) {
            struct choice choice = { c, second * 1000 };
            int64_t expected = expected_point(&m, second);
            cr_assert_eq(choice_search(&choice) ? choice_found(&choice, 0)->time_ms : 0, expected,
                         "seed %u, second %" PRId64, seed, second);
            cr_assert_eq(is_listed(&t, second), expected != 0, "seed %u, second %" PRId64, seed, second);
        }
        catalog_free(c);
        discard(&m);
    }
}

struct survivors {
    const struct model *m;
    bool restores[POINTS][SHARDS];
};

static void note_survivor(void *context, const struct point *p)
{
    struct survivors *s = context;
    int number = 0;
    while (s->m->points[number].time_ms != p->time_ms)
        number++;
    for (const struct shard *shard = p->shards; shard < p->shards + p->n; shard++)
        s->restores[number][strcmp(shard->slots, ranges[0]) != 0] = !shard->flaw;
}

/* Returns the number of files of points that are left. */
static size_t apply_and_check(const struct model *m, int keep, unsigned seed)
{
    struct catalog *c = catalog_open(m->path);
    cr_assert(retention_apply(c, keep), "%s", c->error);
    catalog_free(c);
    c = catalog_open(m->path);
    struct survivors s = { m };
    struct timeline t;
    const struct loss *losses;
    cr_assert(points_read_from(c, 0, note_survivor, &s) && timeline_read(c, &t), "%s", c->error);
    cr_assert(!t.lacks_files && !losses_find(c, &losses), "seed %u, keep %d: files seem to be missing", seed, keep);
    for (int shard = 0; shard < SHARDS; shard++)
        for (int i = POINTS - 1, kept = 0; i >= 0 && kept < keep; kept += m->points[i--].is_up[shard])
            cr_assert_eq(s.restores[i][shard], m->points[i].is_up[shard], "seed %u, keep %d, point %d", seed, keep, i);
    size_t files = c->points.n;
    catalog_free(c);
    return files;
}

Test(slots_archive, retention_keeps_the_newest_seconds_of_each_slot_and_leaves_no_point_without_files)
{
    size_t files = 0;
    for (unsigned seed = 1; seed <= SEEDS; seed++) {
        struct model m;
        generate(&m, seed);
        cr_assert_eq(apply_and_check(&m, POINTS, seed), FILES);
        (void)apply_and_check(&m, 10 + (int)seed, seed);
        size_t left = apply_and_check(&m, 1 + (int)seed % 7, seed);
        cr_assert_eq(apply_and_check(&m, 1 + (int)seed % 7, seed), left, "seed %u", seed);
        files += left;
        discard(&m);
    }
    cr_expect_lt(files, SEEDS * FILES / 2);
}
