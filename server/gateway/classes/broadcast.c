/* Commands that run on every master or on every node, outside of transactions.
 *
 * Reads of the keyspace need every slot, so they wait for a failover. Changes report the nodes that they missed. The
 * other commands describe the nodes themselves, and leave out those that are down. */
#include "server/gateway/classes/fanout.h"

#include "common/glob.h"
#include "common/memory/alloc.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/gateway/merge.h"

static bool is_named(const struct command_entry *cmd, const char *full_name)
{
    return strcmp(cmd->full_name, full_name) == 0;
}

/* Such a reply describes this node, with the totals of all masters. */
static bool adds_totals(const struct command_entry *cmd)
{
    return command_is(cmd, "info") || is_named(cmd, "config|get");
}

/* A node that misses SCRIPT LOAD fetches the script when it needs it. */
static bool needs_every_reply(const struct command_entry *cmd)
{
    if (command_routing(cmd) == ROUTING_ALL_SHARDS)
        return cmd->row->merge != MERGE_ANY && !command_is(cmd, "info");
    return (cmd->row->merge == MERGE_FIRST && !is_named(cmd, "script|load")) || is_named(cmd, "acl|deluser");
}

static bool has_failed(const struct fanout_part *p)
{
    return token_is_error(buf_bytes(&p->reply));
}

/* Returns false if there is nothing to explain, because the command has failed everywhere or nowhere. */
static bool explain_partial_failure(struct node *node, const struct fanout_part *parts, size_t n, struct buf *out)
{
    size_t failed = 0;
    for (const struct fanout_part *p = parts; p < parts + n; p++)
        failed += has_failed(p);
    if (failed == 0 || failed == n)
        return false;
    for (const struct fanout_part *p = parts; p < parts + n; p++) {
        if (!has_failed(p))
            continue;
        struct bytes error = token_peek(buf_bytes(&p->reply)).text;
        struct cluster_node_view v = classes_view(node, p->node);
        if (out->n == 0)
            (void)buf_printf(out, "-%.*s (failed on", (int)error.n, error.p);
        (void)buf_printf(out, " %s:%d", v.ip, v.port ? v.port : v.tls_port);
    }
    (void)buf_append_str(out, "; the other nodes have run the command)\r\n");
    return true;
}

static void merge_parts(const struct wait *w, const struct fanout_part *parts, size_t n, struct buf *out)
{
    struct node *node = w->client->node;
    struct bytes *replies = mem_alloc(n * sizeof(*replies));
    size_t used = 0, start = 0;
    bool any = merge_rule(w->cmd, w->request->argc, w->request->argv) == MERGE_ANY;
    if (command_is(w->cmd, "randomkey"))
        clock_random(&start, sizeof(start));
    for (size_t i = 0; i < n; i++) {
        const struct fanout_part *p = &parts[(start % n + i) % n];
        bool optional = i > 0 && !needs_every_reply(w->cmd) && !(any && p->replied);
        if (!(optional && has_failed(p)))
            replies[used++] = buf_bytes(&p->reply);
        if (start && !token_peek(replies[i]).null)
            break;
    }
    if (adds_totals(w->cmd) && !has_failed(parts)) {
        const struct merge_info all = { replies, used, !parts[0].has_slots, n - used,
                                        node_options(node)->gateway.port };
        (command_is(w->cmd, "info") ? merge_info : merge_config)(&all, out);
    } else {
        merge_replies(w->cmd, w->request->argc, w->request->argv, replies, used, out);
    }
    mem_free(replies);
}

static struct maxmemory_total total_maxmemory(const struct fanout_part *parts, size_t n)
{
    struct maxmemory_total total = { 0 };
    for (const struct fanout_part *p = parts; p < parts + n; p++) {
        if (!p->has_slots || has_failed(p))
            continue;
        total.bytes = merge_add_maxmemory(total.bytes, buf_bytes(&p->reply));
        total.masters++;
        int64_t limit = total.bytes < 0 ? INT64_MAX : merge_add_maxmemory(0, buf_bytes(&p->reply));
        total.largest = limit > total.largest ? limit : total.largest;
    }
    return total;
}

static void on_done(struct client *c, const struct fanout_part *parts, size_t n)
{
    struct wait *w = c->wait;
    usec_t took = clock_monotonic_us() - ((struct fanout_wait *)w)->began;
    if ((w->cmd->row->flags & CMD_READ) || command_is(w->cmd, "debug") || command_is(w->cmd, "save"))
        c->blocked_ns = took < UINT32_MAX / 1000 ? (uint32_t)took * 1000 : UINT32_MAX; /* SLOWLOG omits the parts. */
    if (n == 0) {
        wait_fail(w, "CLUSTERDOWN Not all hash slots are served");
        return;
    }
    if (is_named(w->cmd, "config|get"))
        class_state(c)->reported[class_state(c)->reported[0].bytes > 0] = total_maxmemory(parts, n);
    struct buf reply = BUF_INIT(BUF_UNLIMITED);
    bool explains = needs_every_reply(w->cmd) && merge_rule(w->cmd, w->request->argc, w->request->argv) != MERGE_ANY;
    if (!explains || !explain_partial_failure(c->node, parts, n, &reply))
        merge_parts(w, parts, n, &reply);
    classes_reply(w, buf_bytes(&reply));
    buf_done(&reply);
}

static bool identifies_node(const char *directive)
{
    static const char *const patterns[] = {
        "port", "*-port", "bind*", "*-bind", "unixsocket", "*-announce-*", "availability-zone", "dir", "dbfilename",
    };
    for (size_t i = 0; i < sizeof(patterns) / sizeof(*patterns); i++)
        if (glob_match(bytes_of_str(patterns[i]), bytes_of_str(directive)))
            return true;
    return false;
}

static bool rejects_directives(struct call *c)
{
    for (int i = 2; i + 1 < c->argc; i += 2) {
        const struct config_row *row = config_find(node_config(c->node), c->argv[i]);
        if (!row || (row->flags & CONFIG_IMMUTABLE) || !identifies_node(row->name))
            continue;
        resp_errorf(c->w,
                    "ERR CONFIG SET failed (possibly related to argument '%s') - it identifies one node, so set "
                    "it on that node's normal port",
                    row->name);
        return true;
    }
    return false;
}

/* The command's own handler, which knows where the passwords are, does not run on this call. */
static void hide_secrets(struct call *c)
{
    bool config = is_named(c->cmd, "config|set"), acl = c->cmd->parent && command_is(c->cmd->parent, "acl");
    for (int i = 2; i < c->argc && (config || acl); i++) {
        const struct config_row *row = config && i % 2 ? config_find(node_config(c->node), c->argv[i - 1]) : NULL;
        if (acl || (row && (row->flags & CONFIG_SENSITIVE)))
            call_redact(c, i);
    }
}

static struct kept *shown_request(const struct call *c)
{
    struct kept *shown = kept_new(c->argc, c->argv, NULL);
    for (int i = 0; i < c->argc; i++)
        if (i >= 64 || (c->redacted >> i & 1))
            shown->argv[i] = BYTES("(redacted)");
    return shown;
}

static bool masters_and_this_node(struct client *c, const struct cluster_node_view *v)
{
    return v->slots || (v->flags & CLUSTER_NODE_MYSELF);
}

/* Returns the index of the value if this CONFIG SET gives maxmemory as CONFIG GET reports it, without a unit, or 0. */
static int find_plain_maxmemory(int argc, const struct bytes *argv, int64_t *ret_bytes)
{
    for (int i = 3; i < argc; i += 2)
        if (bytes_is(argv[i - 1], "maxmemory") && num_parse_i64(argv[i], ret_bytes) && *ret_bytes > 0)
            return i;
    return 0;
}

/* Runs the CONFIG SET with this value at index `at`, or without that directive if the value is 0. */
static void set_on_all(struct fanout_wait *w, int at, int64_t bytes)
{
    struct client *c = w->wait.client;
    int argc = w->wait.request->argc;
    struct bytes *argv = mem_dup(w->wait.request->argv, (size_t)argc * sizeof(*argv));
    char text[NUM_I64_MAX];
    argv[at] = bytes_of(text, num_format_i64(text, bytes));
    if (!bytes) {
        memmove(&argv[at - 1], &argv[at + 1], (size_t)(argc - at - 1) * sizeof(*argv));
        argc -= 2;
    }
    fanout_free(w->fanout);
    w->fanout = fanout_start(c, &(struct fanout_request){ argc, argv, NOTE_RUN, .done = on_done,
                                                          .timeout_ms = node_options(c->node)->gateway.timeout_ms });
    mem_free(argv);
}

/* CONFIG SET maxmemory sets each node's limit, so writing back the total from CONFIG GET would multiply it. Equal
 * shares of unequal limits could make the larger nodes evict keys. */
static void on_limits(struct client *c, const struct fanout_part *parts, size_t n)
{
    struct fanout_wait *w = (struct fanout_wait *)c->wait;
    for (const struct fanout_part *p = parts; p < parts + n; p++) {
        if (p->has_slots && has_failed(p)) {
            wait_fail(&w->wait, "CLUSTERDOWN A master did not reply. To set maxmemory on the others, add a unit");
            return;
        }
    }
    int64_t bytes = 0;
    int at = find_plain_maxmemory(w->wait.request->argc, w->wait.request->argv, &bytes);
    struct maxmemory_total current = total_maxmemory(parts, n), meant = current;
    for (int i = 0; i < 2 && bytes != meant.bytes; i++)
        meant = class_state(c)->reported[i];
    if (bytes != meant.bytes || meant.masters == 1)
        set_on_all(w, at, bytes);
    else if (bytes == current.bytes && w->wait.request->argc == 4)
        classes_reply(&w->wait, BYTES("+OK\r\n"));
    else if (bytes == current.bytes)
        set_on_all(w, at, 0);
    else if (meant.largest == bytes / meant.masters)
        set_on_all(w, at, meant.largest);
    else
        wait_fail(&w->wait, "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - this value is an "
                            "earlier total of all masters. Give the limit for each node and add a unit, such as mb");
}

void broadcast_begin(struct call *c)
{
    static const struct wait_kind for_nodes = {
        .size = sizeof(struct fanout_wait), .retries = true, .survives_eof = true, .release = fanout_wait_release
    };
    hide_secrets(c);
    if (is_named(c->cmd, "config|set") && rejects_directives(c))
        return;
    struct fanout_request r = {
        .argc = c->argc,
        .argv = c->argv,
        .note = c->cmd->row->flags & CMD_READ ? NOTE_RUN_WITH_SLOTS : NOTE_RUN,
        .includes = command_routing(c->cmd) == ROUTING_ALL_SHARDS ? fanout_masters : NULL,
        .timeout_ms = node_options(c->node)->gateway.timeout_ms,
        .done = on_done,
    };
    /* Client libraries send these when they connect, which must work while a shard is frozen. */
    if (adds_totals(c->cmd) || is_named(c->cmd, "script|load") || is_named(c->cmd, "script|exists"))
        r.timeout_ms = PATIENCE_MS;
    if (adds_totals(c->cmd))
        r.includes = masters_and_this_node;
    const struct bytes get[] = { BYTES("CONFIG"), BYTES("GET"), BYTES("maxmemory") };
    if (is_named(c->cmd, "config|set") && find_plain_maxmemory(c->argc, c->argv, &(int64_t){ 0 }))
        r = (struct fanout_request){
            3, get, NOTE_RUN, GATEWAY_UNCHECKED, masters_and_this_node, .timeout_ms = r.timeout_ms, .done = on_limits
        };
    struct fanout_wait *w = wait_in_call(c, &for_nodes);
    w->wait.shown = c->redacted ? shown_request(c) : NULL;
    w->began = clock_monotonic_us();
    w->fanout = fanout_start(c->client, &r);
}
