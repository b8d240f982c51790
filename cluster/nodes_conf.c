/* nodes.conf, and CLUSTER NODES, which has nearly the same lines:
 *
 *   name ip:port@bus[,hostname[,aux=value]..] flags master|- ping pong epoch connected|disconnected slot slot-slot ..
 *   vars currentEpoch N lastVoteEpoch N [strongShard N strongRoster N]
 *
 * After the slots of ourselves: [slot->-name] for what is leaving, [slot-<-name] for what is coming. */
#include "cluster/machine.h"

#include <inttypes.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/num.h"

/* ---- writing ---- */

static const struct {
    unsigned flag;
    const char *name;
} flag_names[] = {
    { CLUSTER_NODE_MYSELF, "myself" },       { CLUSTER_NODE_MASTER, "master" }, { CLUSTER_NODE_REPLICA, "slave" },
    { CLUSTER_NODE_PFAIL, "fail?" },         { CLUSTER_NODE_FAIL, "fail" },     { CLUSTER_NODE_HANDSHAKE, "handshake" },
    { CLUSTER_NODE_NOADDR, "noaddr" },       { CLUSTER_NODE_NOFAILOVER, "nofailover" },
};
#define FLAG_NAMES (sizeof flag_names / sizeof flag_names[0])

static void write_flags(unsigned flags, struct buf *b)
{
    bool any = false;
    for (size_t i = 0; i < FLAG_NAMES; i++)
        if (flags & flag_names[i].flag) {
            (void)buf_append_str(b, any ? "," : "");
            (void)buf_append_str(b, flag_names[i].name);
            any = true;
        }
    if (!any)
        (void)buf_append_str(b, "noflags");
}

/* A file can have a thousand nodes and thousands of ranges, so these avoid printf. */
static void write_text(const char *prefix, const char *text, struct buf *b)
{
    (void)buf_append_str(b, prefix);
    (void)buf_append_str(b, text);
}

static void write_number(char prefix, uint64_t value, struct buf *b)
{
    char text[32] = { prefix };
    (void)buf_append(b, bytes_of(text, 1 + num_format_u64(text + 1, value)));
}

static void write_time(msec_t wall, struct buf *b)
{
    char text[32] = { ' ' };
    (void)buf_append(b, bytes_of(text, 1 + num_format_i64(text + 1, wall)));
}

static void write_range(unsigned first, unsigned last, struct buf *b)
{
    write_number(' ', first, b);
    if (last != first)
        write_number('-', last, b);
}

/* Where the owner changes: looked up once for all nodes, which are many where there are many ranges. */
struct ranges {
    unsigned n;
    uint16_t first[CLUSTER_SLOTS + 1]; /* and behind the last one CLUSTER_SLOTS */
};

static void find_ranges(const struct cluster *c, struct ranges *r)
{
    enum { RUN = 128 }; /* slots that are compared at once */
    r->n = 0;
    for (unsigned base = 0; base < CLUSTER_SLOTS; base += RUN) {
        if (base && memcmp(&c->owner[base - 1], &c->owner[base], RUN * sizeof *c->owner) == 0)
            continue;
        for (unsigned s = base; s < base + RUN; s++)
            if (s == 0 || c->owner[s] != c->owner[s - 1])
                r->first[r->n++] = (uint16_t)s;
    }
    r->first[r->n] = CLUSTER_SLOTS;
}

static void write_slots(const struct cluster *c, const struct cluster_node *n, const struct ranges *r, struct buf *b)
{
    for (unsigned i = 0, left = n->n_slots; left && i < r->n; i++) {
        unsigned first = r->first[i], behind = r->first[i + 1];
        if (c->owner[first] != n->index)
            continue;
        left -= behind - first;
        write_range(first, behind - 1, b);
    }
}

static msec_t to_wall(const struct cluster *c, msec_t t)
{
    return t ? c->wall - (c->now - t) : 0;
}

/* Of ourselves it is what others tell, to the second; while there is nobody, nothing. */
static msec_t pong_to_show(const struct cluster *c, const struct cluster_node *n)
{
    if (n != c->me)
        return to_wall(c, n->pong_received);
    return c->n_nodes > 1 ? c->wall / 1000 * 1000 : 0;
}

static void write_node(const struct cluster *c, const struct cluster_node *n, const struct ranges *ranges, bool file,
                       bool tls, struct buf *b)
{
    const char *hostname = node_hostname(c, n);
    const char *human = node_human(c, n);
    (void)buf_append_str(b, n->name);
    bool hidden = !file && node_is(n, CLUSTER_NODE_NOADDR); /* the file keeps a lost address for the search */
    write_text(" ", hidden ? "" : n->ip, b);
    write_number(':', file ? n->port : cluster_client_port(c, n, tls), b);
    write_number('@', hidden ? 0 : n->bus_port, b);
    if (hostname[0] || file)
        write_text(",", hostname, b);
    if (file) {
        (void)buf_append_str(b, ",tls-port");
        write_number('=', n->tls_port, b);
        if (human[0])
            write_text(",nodename=", human, b);
        write_text(",shard-id=", n->shard, b);
    }
    (void)buf_append_char(b, ' ');
    write_flags(n->flags, b);
    bool me = n == c->me;
    write_text(" ", n->master ? n->master->name : "-", b);
    write_time(me ? 0 : to_wall(c, n->ping_sent), b);
    write_time(pong_to_show(c, n), b);
    write_number(' ', n->master && n->master->config_epoch ? n->master->config_epoch : n->config_epoch, b);
    write_text(" ", me || (n->to && n->to->up) ? "connected" : "disconnected", b);
    write_slots(c, n, ranges, b);
    if (!me || (n->master && !file)) /* a replica remembers the moves of its master, and has none */
        return;
    for (size_t i = 0; i < c->migrating.n; i++)
        (void)buf_printf(b, " [%u->-%s]", c->migrating.v[i].slot, c->migrating.v[i].node->name);
    for (size_t i = 0; i < c->importing.n; i++)
        (void)buf_printf(b, " [%u-<-%s]", c->importing.v[i].slot, c->importing.v[i].node->name);
}

void cluster_write_node(const struct cluster *c, const struct cluster_node *n, bool tls, struct buf *b)
{
    struct ranges ranges;
    find_ranges(c, &ranges);
    write_node(c, n, &ranges, false, tls, b);
}

void cluster_write_nodes(const struct cluster *c, bool tls, struct buf *b)
{
    struct ranges ranges;
    find_ranges(c, &ranges);
    for (size_t i = 0; i < c->n_nodes; i++) {
        write_node(c, c->nodes[i], &ranges, false, tls, b);
        (void)buf_append_char(b, '\n');
    }
}

void nodes_conf_write(const struct cluster *c, struct buf *b)
{
    struct ranges ranges;
    find_ranges(c, &ranges);
    for (size_t i = 0; i < c->n_nodes; i++)
        if (!node_is(c->nodes[i], CLUSTER_NODE_HANDSHAKE)) {
            write_node(c, c->nodes[i], &ranges, true, false, b);
            (void)buf_append_char(b, '\n');
        }
    (void)buf_printf(b, "vars currentEpoch %" PRIu64 " lastVoteEpoch %" PRIu64, c->current_epoch, c->last_vote_epoch);
    if (c->strong_shard.id)
        (void)buf_printf(b, " strongShard %" PRIu64 " strongRoster %" PRIu64, c->strong_shard.id,
                         c->strong_shard.number);
    (void)buf_append_char(b, '\n');
    ownership_write(c, b);
    cluster_jobs_write(c, b);
    departures_write(c, b);
    outdated_write(c, b);
    defaults_write(c, b);
    for (size_t i = 0; i < c->n_nodes; i++)
        if (c->nodes[i]->awaits_meet)
            (void)buf_printf(b, "vars awaitsMeet %s\n", c->nodes[i]->name);
}

/* ---- reading ---- */

struct reader {
    struct cluster *c;
    struct bytes rest; /* of the line */
    unsigned line;
    bool defined[NODES_MAX]; /* by index: has had its line */
    bool vars;
};

static bool broken(struct reader *r, const char *what, struct bytes at)
{
    buf_clear(&r->c->text);
    (void)buf_printf(&r->c->text, "line %u: %s: \"%.*s\"", r->line, what, (int)(at.n < 60 ? at.n : 60), at.p);
    return false;
}

struct bytes text_cut(struct bytes *rest, char at)
{
    const char *end = rest->n ? memchr(rest->p, at, rest->n) : NULL;
    struct bytes word = bytes_of(rest->p, end ? (size_t)(end - rest->p) : rest->n);
    size_t used = end ? word.n + 1 : word.n;
    *rest = bytes_of(rest->p + used, rest->n - used);
    return word;
}

static bool is_blank(char ch)
{
    return ch == ' ' || ch == '\t';
}

static struct bytes next_word(struct reader *r)
{
    size_t first = 0, end;
    while (first < r->rest.n && is_blank(r->rest.p[first]))
        first++;
    for (end = first; end < r->rest.n && !is_blank(r->rest.p[end]);)
        end++;
    struct bytes word = bytes_of(r->rest.p + first, end - first);
    r->rest = bytes_of(r->rest.p + end, r->rest.n - end);
    return word;
}

/* A node may be named before its own line. NULL: that is no name. */
static struct cluster_node *node_named(struct reader *r, struct bytes name)
{
    if (name.n != CLUSTER_NAME || !wire_name_ok(name.p))
        return NULL;
    struct cluster_node *n = node_find(r->c, name.p);
    return n || r->c->n_nodes >= NODES_MAX ? n : node_add(r->c, name.p, 0);
}

static bool number(struct bytes s, uint64_t max, uint64_t *ret)
{
    uint64_t v;
    while (s.n > 1 && s.p[0] == '0')
        s = bytes_of(s.p + 1, s.n - 1);
    if (!num_parse_u64(s, &v) || v > max)
        return false;
    *ret = v;
    return true;
}

/* A text that others can do without: one that we cannot hold is left out. */
static void read_text(char **field, struct bytes value)
{
    node_set_text(field, value.n < CLUSTER_HOST && wire_text_ok(value) ? value : BYTES(""));
}

/* name=value. Newer servers have attributes that are unknown here: they are passed over. */
static bool read_aux(struct reader *r, struct cluster_node *n, struct bytes aux)
{
    struct bytes value = aux;
    struct bytes name = text_cut(&value, '=');
    uint64_t v;
    if (bytes_eq(name, BYTES("shard-id"))) {
        if (value.n != CLUSTER_NAME || !wire_name_ok(value.p))
            return broken(r, "invalid shard ID", value);
        memcpy(n->shard, value.p, CLUSTER_NAME);
        return true;
    }
    if (bytes_eq(name, BYTES("tls-port"))) {
        if (!number(value, UINT16_MAX, &v))
            return broken(r, "invalid port", value);
        n->tls_port = (uint16_t)v;
    } else if (bytes_eq(name, BYTES("nodename"))) {
        read_text(&n->human, value);
    }
    return true;
}

/* ip:port@bus,hostname,aux=value,... */
static bool read_address(struct reader *r, struct cluster_node *n, struct bytes word)
{
    struct bytes rest = word, address = text_cut(&rest, ',');
    struct bytes bus = address;
    struct bytes host_port = text_cut(&bus, '@');
    size_t colon = host_port.n;
    while (colon > 0 && host_port.p[colon - 1] != ':')
        colon--;
    uint64_t port, bus_port;
    if (colon == 0)
        return broken(r, "address without a port", word);
    struct bytes ip = bytes_of(host_port.p, colon - 1);
    if (!number(bytes_of(host_port.p + colon, host_port.n - colon), UINT16_MAX, &port))
        return broken(r, "invalid port", host_port);
    bus_port = port + 10000;
    if (host_port.n < address.n && !number(bus, UINT16_MAX, &bus_port))
        return broken(r, "invalid bus port", address);
    memset(n->ip, 0, CLUSTER_IP);
    if (ip.n < CLUSTER_IP && wire_text_ok(ip)) /* else the node tells us when it reaches us */
        memcpy(n->ip, ip.p, ip.n);
    n->port = (uint16_t)port;
    n->bus_port = (uint16_t)bus_port;
    if (address.n == word.n)
        return true;
    read_text(&n->hostname, text_cut(&rest, ','));
    while (rest.n)
        if (!read_aux(r, n, text_cut(&rest, ',')))
            return false;
    return true;
}

static bool read_flags(struct reader *r, struct cluster_node *n, struct bytes word)
{
    struct bytes rest = word;
    unsigned flags = 0;
    bool unknown = false;
    while (rest.n) {
        struct bytes name = text_cut(&rest, ',');
        size_t i = 0;
        while (i < FLAG_NAMES && !bytes_eq(name, bytes_of_str(flag_names[i].name)))
            i++;
        if (i < FLAG_NAMES)
            flags |= flag_names[i].flag;
        else
            unknown = !bytes_eq(name, BYTES("noflags"));
    }
    if (unknown && !(flags & (CLUSTER_NODE_MASTER | CLUSTER_NODE_REPLICA)))
        return broken(r, "node is neither a master nor a replica", word);
    n->flags |= (uint16_t)(flags & ~(CLUSTER_NODE_PFAIL | CLUSTER_NODE_HANDSHAKE));
    if (flags & CLUSTER_NODE_FAIL)
        n->fail_at = r->c->now;
    if (flags & CLUSTER_NODE_PFAIL && !(flags & CLUSTER_NODE_FAIL)) {
        n->flags |= CLUSTER_NODE_PFAIL;
        list_push_back(&r->c->suspects, &n->in_suspects);
    }
    if (!(flags & CLUSTER_NODE_MYSELF))
        return true;
    if (r->c->me)
        return broken(r, "more than one node is \"myself\"", word);
    r->c->me = n;
    return true;
}

static bool read_move(struct reader *r, struct cluster_node *n, struct bytes word)
{
    struct bytes rest = bytes_of(word.p + 1, word.n - 2);
    struct bytes slot = text_cut(&rest, '-');
    uint64_t s;
    if (n != r->c->me || !number(slot, CLUSTER_SLOTS - 1, &s) || rest.n < 3 || (rest.p[0] != '>' && rest.p[0] != '<') ||
        rest.p[1] != '-')
        return broken(r, "invalid migrating or importing slot", word);
    struct cluster_node *other = node_named(r, bytes_of(rest.p + 2, rest.n - 2));
    if (!other)
        return broken(r, "invalid node ID", word);
    move_set(rest.p[0] == '>' ? &r->c->migrating : &r->c->importing, (unsigned)s, other);
    return true;
}

static bool read_slots(struct reader *r, struct cluster_node *n, struct bytes word)
{
    if (word.n > 2 && word.p[0] == '[' && word.p[word.n - 1] == ']')
        return read_move(r, n, word);
    struct bytes last = word, first = text_cut(&last, '-');
    uint64_t a, b;
    if (!number(first, CLUSTER_SLOTS - 1, &a))
        return broken(r, "invalid slot", word);
    b = a;
    if (first.n < word.n && (!number(last, CLUSTER_SLOTS - 1, &b) || b < a))
        return broken(r, "invalid slot range", word);
    for (; a <= b; a++) {
        if (slot_owner(r->c, (unsigned)a))
            return broken(r, "slot is assigned to more than one node", word);
        slot_assign(r->c, (unsigned)a, n);
    }
    return true;
}

static bool read_vars(struct reader *r)
{
    r->vars = true;
    for (struct bytes name = next_word(r); name.n; name = next_word(r)) {
        struct bytes value = next_word(r);
        uint64_t *epoch = bytes_eq(name, BYTES("currentEpoch"))    ? &r->c->current_epoch
                          : bytes_eq(name, BYTES("lastVoteEpoch")) ? &r->c->last_vote_epoch
                                                                   : NULL;
        if (epoch && !number(value, EPOCH_MAX, epoch))
            return broken(r, "invalid epoch", value);
        if ((bytes_eq(name, BYTES("strongShard")) && !num_parse_u64(value, &r->c->strong_shard.id)) ||
            (bytes_eq(name, BYTES("strongRoster")) && !number(value, INT64_MAX, &r->c->strong_shard.number)))
            return broken(r, "invalid shard in strong mode", value);
        if (!ownership_read(r->c, name, value))
            return broken(r, "invalid ownership map", value);
        if (!cluster_jobs_read(r->c, name, value) || !departures_read(r->c, name, value))
            return broken(r, "invalid slot migration", value);
        if (!defaults_read(r->c, name, value))
            return broken(r, "invalid record of defaults", value);
        outdated_read(r->c, name, value);
        if (bytes_is(name, "awaitsMeet") && value.n == CLUSTER_NAME && node_find(r->c, value.p))
            node_find(r->c, value.p)->awaits_meet = true;
    }
    return true;
}

static bool read_node(struct reader *r, struct bytes name)
{
    struct cluster *c = r->c;
    struct cluster_node *n = node_named(r, name);
    if (!n)
        return broken(r, "invalid node ID", name);
    if (r->defined[n->index])
        return broken(r, "duplicate node", name);
    r->defined[n->index] = true;
    struct bytes address = next_word(r);
    if (!read_address(r, n, address) || !read_flags(r, n, next_word(r)))
        return false;
    n->told_shard = n == c->me && memmem(address.p, address.n, ",shard-id=", 10); /* Redis 7.0 saves none */
    struct bytes master = next_word(r), ping = next_word(r), pong = next_word(r), epoch = next_word(r);
    uint64_t v;
    if (!number(ping, INT64_MAX, &v))
        return broken(r, "invalid timestamp", ping);
    if (!number(pong, INT64_MAX, &v))
        return broken(r, "invalid timestamp", pong);
    n->pong_received = v ? c->now : 0;
    n->heard_at = n->answered_at = c->now;
    if (!number(epoch, EPOCH_MAX, &n->config_epoch))
        return broken(r, "invalid epoch", epoch);
    struct bytes link = next_word(r);
    if (!bytes_eq(link, BYTES("connected")) && !bytes_eq(link, BYTES("disconnected")))
        return broken(r, "invalid link state", link);
    if (!bytes_eq(master, BYTES("-"))) {
        struct cluster_node *m = node_named(r, master);
        if (!m || m == n)
            return broken(r, "invalid master ID", master);
        if (!r->defined[m->index]) /* Its random ID would make this node's replicas seem to have changed shards. */
            memcpy(m->shard, n->shard, CLUSTER_NAME);
        node_set_master(c, n, m);
    }
    for (struct bytes word = next_word(r); word.n; word = next_word(r))
        if (!read_slots(r, n, word))
            return false;
    return true;
}

/* An operator who deletes the line of a dead master may leave those of its replicas. */
static void forget_deleted_masters(struct reader *r)
{
    struct cluster *c = r->c;
    for (size_t i = c->n_nodes; i-- > 0;) {
        struct cluster_node *n = c->nodes[i];
        if (r->defined[i] || n == c->me->master || moves_involve(c, n))
            continue;
        r->defined[i] = r->defined[c->n_nodes - 1]; /* The last node fills the gap. */
        node_remove(c, n);
    }
}

static bool check_whole(struct reader *r)
{
    struct cluster *c = r->c;
    struct bytes none = BYTES("");
    if (!c->me)
        return broken(r, "no node has the flag \"myself\"", none);
    forget_deleted_masters(r);
    for (size_t i = 0; i < c->n_nodes; i++) {
        struct cluster_node *n = c->nodes[i];
        if (!r->defined[n->index])
            return broken(r, "reference to an undefined node", bytes_of(n->name, CLUSTER_NAME));
        if (n->n_slots && !node_is(n, CLUSTER_NODE_MASTER))
            return broken(r, "node has slots but is not a master", bytes_of(n->name, CLUSTER_NAME));
        if (n->config_epoch > c->current_epoch)
            c->current_epoch = n->config_epoch;
        if (n->master) /* whose line may have come later */
            memcpy(n->shard, n->master->shard, CLUSTER_NAME);
        /* The file has no flag for a placeholder, so that Redis and Valkey can read it. */
        n->placeholder = node_is(n, CLUSTER_NODE_NOADDR) && !n->bus_port && !n->config_epoch && !n->n_slots &&
                         moves_involve(c, n);
    }
    /* An edit may have lowered the epochs, but an accepted proposal proves a vote in its epoch. */
    uint64_t accepted = c->ownership.accepted.n ? c->ownership.accepted_epoch : 0;
    c->last_vote_epoch = accepted > c->last_vote_epoch ? accepted : c->last_vote_epoch;
    c->current_epoch = accepted > c->current_epoch ? accepted : c->current_epoch;
    return edits_accept(c);
}

/* Editors and generators may omit the last newline. Only a server writes shard IDs, and it ends with a vars line. */
static bool is_truncated(const struct reader *r, struct bytes rest)
{
    return !r->vars && !memchr(rest.p, '\n', rest.n) && memmem(rest.p, rest.n, ",shard-id=", 10);
}

static bool read_lines(struct reader *r, struct bytes text)
{
    while (text.n) {
        if (is_truncated(r, text))
            return broken(r, "the file is truncated in the next line, or lacks its final newline", text);
        r->rest = text_cut(&text, '\n');
        r->line++;
        if (r->rest.n && r->rest.p[r->rest.n - 1] == '\r')
            r->rest.n--;
        struct bytes first = next_word(r);
        if (!first.n || first.p[0] == '#')
            continue;
        if (!(bytes_eq(first, BYTES("vars")) ? read_vars(r) : read_node(r, first)))
            return false;
    }
    return check_whole(r);
}

bool cluster_load(struct cluster *c, struct bytes text, msec_t now, msec_t wall, const char **ret_error)
{
    c->now = now;
    c->wall = wall;
    while (text.n && !text.p[text.n - 1] && memchr(text.p, '\n', text.n)) /* A tool may have padded the file. */
        text.n--;
    bool blank = true;
    for (size_t i = 0; i < text.n; i++)
        blank = blank && (text.p[i] == '\n' || is_blank(text.p[i]) || text.p[i] == '\r');
    if (blank)
        return true; /* a new node */
    struct cluster_node *invented = c->me;
    c->me = NULL;
    node_remove(c, invented);
    struct reader *r = mem_zalloc(sizeof *r);
    r->c = c;
    bool ok = read_lines(r, text);
    mem_free(r);
    if (ok)
        start_from_file(c);
    else
        *ret_error = buf_cstr(&c->text);
    return ok;
}
