/* Parses the command arguments of atomic slot migration, and parses and composes its CLUSTER SYNCSLOTS messages. */
#include "cluster/migration/migration_job.h"

#include "common/memory/alloc.h"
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

bool name_copy(struct bytes text, char ret[CLUSTER_NAME + 1])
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
bool ranges_add(struct range_list *list, struct cluster_range r)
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
        if (!ranges_add(ret, r))
            return refuse_overlap(c, ret, r);
    }
    return ret->n || refuse(c, "ERR No slot ranges specified");
}

static bool take_part(struct words *w, struct parts *p)
{
    if (w->n < 2)
        return false;
    if (words_take(w, "NAME"))
        return !p->name[0] && name_copy(take(w), p->name);
    if (words_take(w, "SOURCE"))
        return !p->node[0] && name_copy(take(w), p->node);
    if (words_take(w, "EPOCH"))
        return num_parse_u64(take(w), &p->epoch) && p->epoch <= EPOCH_MAX;
    if (words_take(w, "TERM"))
        return num_parse_u64(take(w), &p->term);
    if (words_take(w, "CAPA")) {
        p->classic |= bytes_is(take(w), "classic");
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

/* The target keeps the ended IDs even if the job fails. In strong mode they therefore wait for the same commit as
 * PAUSED: otherwise, a successor of this node could recover a transaction that the target refuses as ended. */
void job_send_paused(struct cluster *c, struct job *j)
{
    if (j->ended.n) {
        struct message m = compose(c, j, MIGRATION_SEND, "CAPA", 0);
        add(&m, "ouro-tx");
        m.argv[m.action->argc++] = arena_copy(&c->out->arena, buf_bytes(&j->ended));
    }
    buf_done(&j->ended);
    job_send(c, j, "PAUSED");
}

void job_send_capa(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_SEND, "CAPA", 0);
    add(&m, "ouro");
    if (!j->exports)
        add_pair(&m, "node-id", c->me->name);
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
    add(&m, j->term ? "TERM" : "EPOCH");
    add_number(&m, j->term ? j->term : c->me->config_epoch);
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
    struct message m = compose(c, j, MIGRATION_REPLICATE, "ESTABLISH", j->n_ranges);
    add_pair(&m, "SOURCE", j->peer);
    add_job(&m, j);
    if (j->classic)
        add_pair(&m, "CAPA", "classic");
    j->recorded = true;
}

void job_record_copy_end(struct cluster *c, struct job *j)
{
    struct message m = compose(c, j, MIGRATION_REPLICATE, "SNAPSHOT-EOF", 0);
    add_pair(&m, "NAME", j->name);
}
