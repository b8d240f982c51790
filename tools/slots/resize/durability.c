/* See durability.h. The decision depends only on the layout and on explicit directives, never on the values that a
 * record implies. A run that follows an interrupted one therefore decides the same. */
#include "durability.h"

#include <stdarg.h>
#include <stdlib.h>

#include "cluster/defaults.h"
#include "common/assert.h"
#include "common/memory/alloc.h"
#include "tools/slots/settings/omissions.h"
#include "tools/slots/settings/settings.h"

enum { TEXT_SIZE = 512, FULL_SHARD = 3 };

struct node_facts {
    bool is_known, has_data;
    struct keyset directives;
    struct reply *sources; /* of CLUSTER DEFAULTS */
};

struct facts {
    struct fleet *f;
    const struct seat *seats;
    struct node_facts *nodes; /* by the index of the member */
    int shards, smallest, largest; /* the last two in nodes per shard */
    bool is_new, spans;            /* No slot is assigned; a gateway will span several shards. */
    char why_not[TEXT_SIZE];
};

#define EACH_DATA_NODE(k, i)                                                                                           \
    for (int i = 0; (i) < (k)->f->n; (i)++) /* NOLINT(bugprone-macro-parentheses): it is declared */                   \
        if ((k)->nodes[i].has_data)

/* ---- Facts ---- */

static bool has_value(const struct facts *k, int i, const char *directive, const char *value)
{
    return bytes_is(settings_value(&k->nodes[i].directives, directive), value);
}

static bool has_source(const struct reply *sources, const char *directive, const char *source)
{
    return strcmp(reply_text(sources, directive), source) == 0;
}

/* The operator has chosen the value, now or for an earlier start. */
static bool is_chosen(const struct reply *sources, const char *directive)
{
    return has_source(sources, directive, "explicit") || has_source(sources, directive, "directory");
}

static unsigned record_of(const struct reply *sources)
{
    unsigned record = 0;
    for (struct bytes rest = bytes_of_str(reply_text(sources, "record")); rest.n;)
        record |= defaults_bit(settings_next_rule(&rest));
    return record;
}

static void count_shards(struct facts *k)
{
    for (int i = 0; i < k->f->n; i++) {
        const struct seat *s = &k->seats[i];
        k->nodes[i].has_data = s->role == SEAT_MASTER || (s->master >= 0 && k->seats[s->master].role == SEAT_MASTER);
        if (s->role != SEAT_MASTER)
            continue;
        int size = 1;
        for (int other = 0; other < k->f->n; other++)
            size += other != i && k->seats[other].master == i;
        k->smallest = !k->shards || size < k->smallest ? size : k->smallest;
        k->largest = size > k->largest ? size : k->largest;
        k->shards++;
    }
}

static void read_nodes(struct facts *k)
{
    for (int i = 0; i < k->f->n; i++) {
        struct member *m = k->f->members[i];
        struct node_facts *n = &k->nodes[i];
        if (!m->reachable || !info_find(m->info, "ouro_version"))
            continue;
        bool has_directives = settings_read(m, SETTING_DIRECTIVE, &n->directives);
        k->spans |= has_directives && k->shards > 1 && omissions_has_gateway(m, &n->directives);
        n->sources = has_directives ? member_ask(m, "CLUSTER DEFAULTS") : NULL;
        n->is_known = n->sources != NULL;
    }
}

/* ---- Conditions ---- */

static bool refuse(struct facts *k, const char *format, ...) PRINTF_LIKE(2);
static bool refuse(struct facts *k, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(k->why_not, sizeof(k->why_not), format, args);
    va_end(args);
    return false;
}

static bool all_take_records(struct facts *k)
{
    for (int i = 0; i < k->f->n; i++) {
        const struct member *m = k->f->members[i];
        if (k->nodes[i].is_known)
            continue;
        if (m->reachable && (!info_find(m->info, "ouro_version") || member_replied(m, "ERR")))
            return refuse(k, "%s does not support CLUSTER DEFAULTS or CONFIG GET", m->address);
        return refuse(k, "the settings of a node cannot be read (%s)", m->error);
    }
    return true;
}

static bool have_same(const struct facts *k, int a, int b, const char *directive)
{
    return bytes_eq(settings_value(&k->nodes[a].directives, directive),
                    settings_value(&k->nodes[b].directives, directive));
}

/* Nodes cannot share a nodes.conf, so equal names of that file prove that two containers have their own directories. */
static bool have_own_files(struct facts *k, const char *directive)
{
    for (int a = 0; a < k->f->n; a++)
        for (int b = 0; b < a; b++)
            if (strcmp(k->f->members[a]->host, k->f->members[b]->host) == 0 && have_same(k, a, b, "dir") &&
                have_same(k, a, b, directive) && !have_same(k, a, b, "cluster-config-file"))
                return refuse(k, "%s and %s have the same dir and %s", k->f->members[b]->address,
                              k->f->members[a]->address, directive);
    return true;
}

static bool wants_appendonly(struct facts *k)
{
    bool is_needed = false;
    EACH_DATA_NODE(k, i) {
        bool is_explicit = is_chosen(k->nodes[i].sources, "appendonly");
        if (is_explicit ? !has_value(k, i, "appendonly", "yes") : has_value(k, i, "save", ""))
            return false;
        is_needed |= !is_explicit;
    }
    return is_needed && k->spans && have_own_files(k, "appendfilename");
}

static bool all_append(struct facts *k, unsigned record)
{
    EACH_DATA_NODE(k, i)
        if (is_chosen(k->nodes[i].sources, "appendonly") ? !has_value(k, i, "appendonly", "yes")
                                                         : !(record & DEFAULTS_APPENDONLY))
            return refuse(k, "%s does not have 'appendonly yes'", k->f->members[i]->address);
    return true;
}

static bool none_has_chosen(struct facts *k)
{
    /* This is no option, because the Helm chart also runs the tool of 0.6.0, which would reject it. */
    if (!k->is_new && getenv("OURO_KEEP_MODE"))
        return refuse(k, "OURO_KEEP_MODE is set");
    for (int i = 0; i < k->f->n; i++)
        if (is_chosen(k->nodes[i].sources, "strong"))
            return refuse(k, "%s has 'strong %s'", k->f->members[i]->address,
                          has_value(k, i, "strong", "yes") ? "yes', unlike other nodes. Give all nodes 'strong yes"
                                                           : "no");
    return true;
}

static bool has_suitable_layout(struct facts *k)
{
    if (k->smallest == 1)
        return refuse(k, "a shard has no replica");
    return k->smallest >= FULL_SHARD || k->spans || refuse(k, "a shard has fewer than three nodes");
}

static bool is_no_cache(struct facts *k)
{
    EACH_DATA_NODE(k, i)
        if (!has_value(k, i, "maxmemory-policy", "noeviction") &&
            info_number(k->f->members[i]->info, "cache_databases") == 0)
            return refuse(k, "%s evicts keys, as a cache does", k->f->members[i]->address);
    EACH_DATA_NODE(k, i) /* Strong mode would ignore it. */
        if (k->spans && has_value(k, i, "gateway-consistency", "relaxed"))
            return refuse(k, "%s has 'gateway-consistency relaxed', as a cache does", k->f->members[i]->address);
    return true;
}

static bool has_successor(const struct facts *k, int master)
{
    EACH_DATA_NODE(k, i)
        if (k->seats[i].master == master && !has_value(k, i, "cluster-replica-no-failover", "yes"))
            return true;
    return false;
}

/* The witnesses of a shard are the voters or the nodes of other shards, and only a map can end its stops. */
static bool can_replace_masters(struct facts *k)
{
    int n = k->f->n;
    for (int i = 0; i < n; i++) {
        if (!has_value(k, i, "cluster-ownership-map", "yes"))
            return refuse(k, "%s has 'cluster-ownership-map no'", k->f->members[i]->address);
        if (k->seats[i].role == SEAT_MASTER && !has_successor(k, i))
            return refuse(k, "no replica of %s may take over", k->f->members[i]->address);
    }
    ASSERT(n > 0);
    struct seat *planned = mem_dup(k->seats, (size_t)n * sizeof(*planned));
    for (int i = 0; i < n; i++)
        planned[i].consent = member_consent(k->f->members[i]);
    struct placement_node *nodes = spread_outcome(planned, n);
    bool lacks_voters = placement_lacks_voters(nodes, n);
    mem_free(nodes);
    mem_free(planned);
    return !lacks_voters || refuse(k, "it needs three shards, or three nodes with 'cluster-voter yes'");
}

static unsigned decide(struct facts *k, unsigned record)
{
    if (wants_appendonly(k))
        record |= DEFAULTS_APPENDONLY;
    if (k->spans && k->largest == 1 && all_append(k, record))
        record |= DEFAULTS_SYNC_TRANSACTIONS;
    if (none_has_chosen(k) && has_suitable_layout(k) && is_no_cache(k) && all_append(k, record) &&
        can_replace_masters(k) && have_own_files(k, "strong-config-file"))
        record |= DEFAULTS_STRONG;
    return record;
}

/* ---- Announcing ---- */

/* The nodes have no links to each other yet, so this is the round trip from here to the most distant of a few. */
static double round_trip_ms(const struct facts *k)
{
    enum { NODES = 9, TRIES = 3 };
    double slowest = 0;
    for (int i = 0; i < k->f->n && i < NODES; i++) {
        double best = 0;
        for (int attempt = 0; attempt < TRIES; attempt++) {
            double began = progress_now();
            (void)member_try(k->f->members[i], "PING");
            double took = progress_now() - began;
            best = !attempt || took < best ? took : best;
        }
        slowest = best > slowest ? best : slowest;
    }
    return slowest * 1000;
}

static void announce_default(const struct facts *k, const char *text, const char *directive)
{
    struct buf options = BUF_INIT(BUF_UNLIMITED);
    connection_append_options(&options, &k->f->o->server);
    progress_step("Turn on %s. To turn it off, run: ouro-slots config %s set %s no%s", text, k->f->members[0]->address,
                  directive, buf_cstr(&options));
    buf_done(&options);
}

static bool all_are_strong(const struct facts *k)
{
    EACH_DATA_NODE(k, i)
        if (!has_value(k, i, "strong", "yes"))
            return false;
    return true;
}

static void announce(const struct facts *k, unsigned added, unsigned record)
{
    char text[TEXT_SIZE];
    if (added & DEFAULTS_APPENDONLY)
        announce_default(k, "appendonly, so that a crash cannot leave a transaction across shards half applied",
                         "appendonly");
    if (added & DEFAULTS_SYNC_TRANSACTIONS)
        announce_default(k, "gateway-sync-transactions, so that a power failure cannot leave a transaction across "
                            "shards half applied. Such transactions wait for the disks", "gateway-sync-transactions");
    if (added & DEFAULTS_STRONG) {
        (void)snprintf(text, sizeof(text),
                       "strong mode, so that a failover loses no acknowledged write. Each write waits for a round trip "
                       "to the replicas (about %.2f ms from here)%s", round_trip_ms(k),
                       k->spans ? ", and transactions across shards wait for the disks" : "");
        announce_default(k, text, "strong");
    } else if (!(record & DEFAULTS_STRONG) && !all_are_strong(k)) {
        progress_step("Strong mode stays off, because %s%s", k->why_not,
                      k->largest > 1 ? ". A failover can lose the last writes" : "");
    }
}

/* ---- The plan ---- */

static struct durability plan(struct facts *k)
{
    struct durability d = { 0 };
    read_nodes(k);
    if (!k->is_new && !k->spans)
        return d;
    if (!all_take_records(k)) {
        announce(k, 0, 0);
        return d;
    }
    unsigned had = 0;
    for (int i = 0; i < k->f->n && !k->is_new; i++)
        had |= member_shard(k->f->members[i])->slots ? record_of(k->nodes[i].sources) : 0;
    d.record = decide(k, had);
    for (int i = 0; i < k->f->n; i++)
        d.changes |= k->is_new ? record_of(k->nodes[i].sources) != d.record : d.record != had;
    announce(k, d.record & ~had, d.record);
    return d;
}

struct durability durability_plan(struct fleet *f, const struct seat *seats)
{
    enum command which = f->o->which;
    struct durability d = { 0 };
    int owners = 0;
    EACH_MEMBER(f, m)
        owners += m->slots || m->claimed;
    if (!f->has_ouro || f->o->cache || (which != COMMAND_CREATE && which != COMMAND_ENSURE && which != COMMAND_ADD))
        return d;
    struct facts k = { .f = f, .seats = seats, .is_new = owners == 0 };
    k.nodes = mem_zalloc((size_t)f->n * sizeof(*k.nodes));
    count_shards(&k);
    if (k.is_new ? k.shards > 0 : owners == 1 && k.shards > 1)
        d = plan(&k);
    for (int i = 0; i < f->n; i++) {
        keyset_clear(&k.nodes[i].directives);
        reply_free(k.nodes[i].sources);
    }
    mem_free(k.nodes);
    return d;
}

/* ---- Acting ---- */

static bool send_record(struct member *m, unsigned record)
{
    struct bytes words[8] = { BYTES("CLUSTER"), BYTES("DEFAULTS"), BYTES("SET") };
    int n = 3;
    for (unsigned bit = 1; bit & DEFAULTS_KNOWN; bit <<= 1)
        if (record & bit)
            words[n++] = bytes_of_str(defaults_word(bit));
    return member_try_words(m, n, words) || member_failed(m);
}

/* A replica in strong mode rejects reads until its master is in that mode too, so the masters come first. */
bool durability_apply(struct fleet *f, struct durability d)
{
    if (!d.changes || f->o->dry_run)
        return true;
    bool has_slots = false;
    for (int replicas = 0; replicas < 2; replicas++)
        EACH_MEMBER(f, m) {
            has_slots |= m->slots > 0;
            if (m->replica == replicas && !send_record(m, d.record))
                return false;
        }
    EACH_MEMBER(f, m)
        if (has_slots && d.record & DEFAULTS_STRONG && m->replica && !fleet_wait_for_replica(m))
            return false;
    return true;
}

bool durability_has_no_mode(struct member *m)
{
    struct reply *sources = info_find(m->info, "ouro_version") ? member_ask(m, "CLUSTER DEFAULTS") : NULL;
    bool has_none = sources && has_source(sources, "strong", "builtin");
    reply_free(sources);
    return has_none;
}

bool durability_is_inherited(struct member *joining, struct member *source, struct bytes directive)
{
    static const char *const names[] = { "strong", "strong-resume-after", "gateway-sync-transactions", "appendonly" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        if (!bytes_is(directive, names[i]) || !info_find(joining->info, "ouro_version"))
            continue;
        struct reply *own = member_ask(joining, "CLUSTER DEFAULTS");
        struct reply *theirs = own ? member_ask(source, "CLUSTER DEFAULTS") : NULL;
        bool is_inherited = theirs && !is_chosen(own, names[i]) && !is_chosen(theirs, names[i]);
        reply_free(own);
        reply_free(theirs);
        return is_inherited;
    }
    return false;
}
