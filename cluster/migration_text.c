/* The texts of atomic slot migration: the arguments of commands, the messages, and the lines in nodes.conf. */
#include "cluster/migration_job.h"

#include "common/alloc.h"
#include "common/num.h"

/* ---- parsing commands ---- */

static struct bytes take(struct words *w)
{
    w->n--;
    return *w->v++;
}

bool words_take(struct words *w, const char *word)
{
    if (!w->n || !bytes_is(w->v[0], word))
        return false;
    (void)take(w);
    return true;
}

static bool copy_name(struct bytes text, char ret[CLUSTER_NAME + 1])
{
    if (text.n != CLUSTER_NAME || !wire_name_ok(text.p))
        return false;
    memcpy(ret, text.p, CLUSTER_NAME);
    ret[CLUSTER_NAME] = '\0';
    return true;
}

static bool refuse(struct cluster *c, const char *error)
{
    reply_error(c, "%s", error);
    return false;
}

static bool check_owner(struct cluster *c, struct cluster_range r, struct range_list *list)
{
    for (int s = r.first; s <= r.last; s++) {
        struct cluster_node *owner = slot_owner(c, (unsigned)s);
        if (!owner) {
            reply_error(c, "ERR Slot %d has no node served.", s);
            return false;
        }
        if (list->owner && list->owner != owner)
            return refuse(c, "ERR Requested slots span multiple shards");
        list->owner = owner;
    }
    return true;
}

/* Returns false if the range overlaps an earlier one. */
static bool add_range(struct range_list *list, struct cluster_range r)
{
    for (int s = r.first; s <= r.last; s++) {
        if (bit_get(list->slots, (unsigned)s))
            return false;
        bit_set(list->slots, (unsigned)s);
    }
    list->v[list->n++] = r;
    return true;
}

static bool refuse_overlap(struct cluster *c, const struct range_list *list, struct cluster_range r)
{
    const struct cluster_range *old = list->v;
    while (old->last < r.first || old->first > r.last)
        old++;
    reply_error(c, "ERR Slot range %d-%d overlaps with previous range %d-%d.", r.first, r.last, old->first, old->last);
    return false;
}

static bool take_range(struct cluster *c, struct words *w, struct cluster_range *ret)
{
    int64_t first, last;
    if (w->n < 2)
        return refuse(c, "ERR No end slot for final slot range");
    if (!num_parse_i64(take(w), &first) || !num_parse_i64(take(w), &last) || first < 0 || first >= CLUSTER_SLOTS ||
        last < 0 || last >= CLUSTER_SLOTS)
        return refuse(c, "ERR Invalid or out of range slot");
    *ret = (struct cluster_range){ (int)first, (int)last };
    if (first > last)
        reply_error(c, "ERR Start slot number %d is greater than end slot number %d.", ret->first, ret->last);
    return first <= last;
}

bool words_take_ranges(struct cluster *c, struct words *w, bool one_owner, struct range_list *ret)
{
    size_t numbers = 0;
    int64_t number;
    while (numbers < w->n && numbers <= 2 * CLUSTER_SLOTS && num_parse_i64(w->v[numbers], &number))
        numbers++;
    size_t count = (numbers + 1) / 2;
    *ret = (struct range_list){ .v = arena_alloc(&c->out->arena, count * sizeof *ret->v) };
    for (size_t i = 0; i < count; i++) {
        struct cluster_range r;
        if (!take_range(c, w, &r) || (one_owner && !check_owner(c, r, ret)))
            return false;
        if (!add_range(ret, r))
            return refuse_overlap(c, ret, r);
    }
    return ret->n || refuse(c, "ERR No slot ranges specified");
}

static bool take_part(struct words *w, struct parts *p)
{
    if (w->n < 2)
        return false;
    if (words_take(w, "NAME"))
        return !p->name[0] && copy_name(take(w), p->name);
    if (words_take(w, "SOURCE") || words_take(w, "TARGET"))
        return !p->node[0] && copy_name(take(w), p->node);
    if (words_take(w, "EPOCH"))
        return num_parse_u64(take(w), &p->epoch) && p->epoch <= EPOCH_MAX;
    if (words_take(w, "CAPA")) {
        struct bytes capability = take(w);
        p->ouro |= bytes_is(capability, "ouro");
        p->classic |= bytes_is(capability, "classic");
        return true;
    }
    struct bytes *text = words_take(w, "STATE") ? &p->state : words_take(w, "MESSAGE") ? &p->message : NULL;
    if (text)
        *text = take(w);
    return text != NULL;
}

bool words_take_parts(struct cluster *c, struct words *w, bool one_owner, struct parts *ret)
{
    *ret = (struct parts){ 0 };
    while (w->n) {
        if (!ret->ranges.n && words_take(w, "SLOTSRANGE")) {
            if (!words_take_ranges(c, w, one_owner, &ret->ranges))
                return false;
        } else if (!take_part(w, ret)) {
            return refuse(c, "ERR syntax error");
        }
    }
    return true;
}

/* ---- composing messages ---- */

struct message {
    struct cluster *c;
    struct migration_action *action;
    struct bytes *argv;
};

static void add(struct message *m, const char *word)
{
    m->argv[m->action->argc++] = arena_copy(&m->c->out->arena, bytes_of_str(word));
}

static void add_number(struct message *m, uint64_t number)
{
    char text[24];
    text[num_format_u64(text, number)] = '\0';
    add(m, text);
}

static void add_pair(struct message *m, const char *key, const char *value)
{
    add(m, key);
    add(m, value);
}

static struct message compose(struct cluster *c, struct job *j, enum migration_action_kind kind, const char *word,
                              size_t ranges)
{
    enum { WORDS_MAX = 16 };
    struct message m = { c, job_act(c, j, kind), NULL };
    m.action->argv = m.argv = arena_alloc(&c->out->arena, (WORDS_MAX + 2 * ranges) * sizeof *m.argv);
    add_pair(&m, "CLUSTER", "SYNCSLOTS");
    add(&m, word);
    return m;
}

static void add_job(struct message *m, const struct job *j)
{
    add_pair(m, "NAME", j->name);
    add(m, "SLOTSRANGE");
    for (size_t i = 0; i < j->n_ranges; i++) {
        add_number(m, (uint64_t)j->ranges[i].first);
        add_number(m, (uint64_t)j->ranges[i].last);
    }
}

void job_send(struct cluster *c, struct job *j, const char *word)
{
    (void)compose(c, j, MIGRATION_SEND, word, 0);
}

void job_send_capa(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_SEND, "CAPA", 0);
    add(&m, "ouro");
}

void job_send_establish(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_SEND, "ESTABLISH", j->n_ranges);
    add_pair(&m, "SOURCE", c->me->name);
    add_job(&m, j);
}

void job_send_grant(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_SEND, "FAILOVER-GRANTED", 0);
    if (!j->ouro)
        return;
    add(&m, "EPOCH");
    add_number(&m, c->me->config_epoch);
}

void job_tell_finish(struct cluster *c, struct job *j, enum migration_action_kind kind, bool success)
{
    struct message m = compose(c, j, kind, "FINISH", 0);
    add_pair(&m, "STATE", success ? "SUCCESS" : "FAILED");
    add_pair(&m, "NAME", j->name);
    if (!success && j->message[0])
        add_pair(&m, "MESSAGE", j->message);
    if (success && kind == MIGRATION_REPLICATE) {
        add(&m, "EPOCH");
        add_number(&m, c->current_epoch);
    }
}

void job_record(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_REPLICATE, j->exports ? "EXPORT" : "ESTABLISH", j->n_ranges);
    add_pair(&m, j->exports ? "TARGET" : "SOURCE", j->peer);
    add_job(&m, j);
    if (j->exports && j->ouro)
        add_pair(&m, "CAPA", "ouro");
    if (j->classic)
        add_pair(&m, "CAPA", "classic");
    j->recorded = true;
}

/* ---- nodes.conf ----
 *
 *   vars migration <flags>,<name>,<peer>,<peer's shard or nothing>,<first>-<last>[,<first>-<last>...]
 *   vars unclaimed <first>-<last>[,<first>-<last>...]
 *
 * The flags are e (export) or i (import), o (the peer is an Ouro node), c (classic) and d (decided). Redis, Valkey and
 * earlier Ouro releases skip variables that they do not know. */

/* Other imports need no record, because a master deletes its keys of foreign slots when it starts. It keeps them in a
 * slot that SETSLOT IMPORTING has opened. */
static bool survives_restart(const struct job *j)
{
    return j->exports ? j->recorded : j->classic;
}

static void write_unclaimed(const struct cluster *c, struct buf *b)
{
    if (!bits_overlap(c->unclaimed, c->unclaimed))
        return;
    const char *before = "vars unclaimed ";
    for (unsigned s = 0; s < CLUSTER_SLOTS; s++) {
        unsigned first = s;
        while (s < CLUSTER_SLOTS && bit_get(c->unclaimed, s))
            s++;
        if (s == first)
            continue;
        (void)buf_printf(b, "%s%u-%u", before, first, s - 1);
        before = ",";
    }
    (void)buf_append_char(b, '\n');
}

void cluster_jobs_write(const struct cluster *c, struct buf *b)
{
    write_unclaimed(c, b);
    EACH_JOB(c, j)
    {
        if (!survives_restart(j))
            continue;
        (void)buf_printf(b, "vars migration %c%s%s%s,%s,%s,%s", j->exports ? 'e' : 'i', j->ouro ? "o" : "",
                         j->classic ? "c" : "", j->exports && j->decided ? "d" : "", j->name, j->peer, j->peer_shard);
        for (size_t i = 0; i < j->n_ranges; i++)
            (void)buf_printf(b, ",%d-%d", j->ranges[i].first, j->ranges[i].last);
        (void)buf_append_char(b, '\n');
    }
}

static bool read_ranges(struct bytes text, struct range_list *list)
{
    while (text.n) {
        struct bytes last = text_cut(&text, ','), first = text_cut(&last, '-');
        uint64_t a, b;
        if (!num_parse_u64(first, &a) || !num_parse_u64(last, &b) || a > b || b >= CLUSTER_SLOTS ||
            !add_range(list, (struct cluster_range){ (int)a, (int)b }))
            return false;
    }
    return list->n > 0;
}

bool cluster_unclaimed_read(struct cluster *c, struct bytes value)
{
    struct range_list list = { .v = mem_alloc((value.n / 3 + 1) * sizeof *list.v) };
    bool ok = read_ranges(value, &list);
    for (unsigned s = 0; ok && s < CLUSTER_SLOTS; s++)
        if (bit_get(list.slots, s) && slot_owner(c, s) != c->me)
            bit_set(c->unclaimed, s);
    mem_free(list.v);
    return ok;
}

static bool has_flag(struct bytes flags, char flag)
{
    return flags.n && memchr(flags.p, flag, flags.n);
}

bool cluster_jobs_read(struct cluster *c, struct bytes value)
{
    char name[CLUSTER_NAME + 1], peer[CLUSTER_NAME + 1];
    struct bytes flags = text_cut(&value, ',');
    if (has_flag(flags, 'e') == has_flag(flags, 'i') || !copy_name(text_cut(&value, ','), name) ||
        !copy_name(text_cut(&value, ','), peer))
        return false;
    struct bytes shard = text_cut(&value, ',');
    struct range_list list = { .v = mem_alloc((value.n / 3 + 1) * sizeof *list.v) };
    bool ok = read_ranges(value, &list) && !bits_overlap(list.slots, c->migrations.busy);
    if (ok) {
        struct job *j = job_new(c, MIGRATION_STATE_ON_MASTER, has_flag(flags, 'e'), name, peer, &list);
        (void)copy_name(shard, j->peer_shard);
        j->ouro = has_flag(flags, 'o');
        j->classic = has_flag(flags, 'c');
        j->decided = j->exports && has_flag(flags, 'd');
    }
    mem_free(list.v);
    return ok;
}
