/* CLIENT KILL and CLIENT LIST. Their options: client_filter.h. */
#include "common/num.h"
#include "common/work.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/client.h"
#include "server/commands/admin/client_cmd.h"
#include "server/commands/admin/client_filter.h"
#include "server/drivers/replication/replication.h"
#include "server/gateway/classes/classes.h"

static msec_t now_ms(struct call *c)
{
    return io_now_monotonic(node_io(c->node)) / 1000;
}

/* A client that ends after its output is still there: KILL drops the output, LIST shows the flag c. */
static bool is_closed(const struct client *client)
{
    return client->flags & CLIENT_CLOSE_ASAP;
}

static bool is_caller(const struct call *c, const struct client *client)
{
    return client == c->client || client->id == gateway_origin(c->client);
}

struct choice {
    struct call *c;
    const struct client_filter *filter;
    size_t ids_seen;
    struct list_node *last;
};

/* If the filter names IDs, only those clients are examined. */
static struct client *next_candidate(struct choice *ch)
{
    struct clients *all = node_clients(ch->c->node);
    const struct client_ids *ids = &ch->filter->ids[0];
    if (!ids->set) {
        struct list_node *head = &clients_list(all)->head;
        ch->last = client_filter_skip(ch->filter, (ch->last ? ch->last : head)->next, head);
        return ch->last == head ? NULL : LIST_ITEM(ch->last, struct client, all);
    }
    while (ch->ids_seen < ids->n) {
        size_t i = ch->ids_seen++;
        struct client *client = i && ids->v[i] == ids->v[i - 1] ? NULL : client_by_id(all, ids->v[i]);
        if (client)
            return client;
    }
    return NULL;
}

/* Returns NULL after the last client that matches the filter. */
static struct client *next_chosen(struct choice *ch)
{
    msec_t now = now_ms(ch->c);
    for (struct client *client; (client = next_candidate(ch));) {
        work_count(1);
        if (!is_closed(client) && !(is_caller(ch->c, client) && ch->filter->skip_me) &&
            gateway_shows_client(ch->c->client, client, ch->filter->ids[0].set) &&
            client_filter_chooses(ch->filter, client, now))
            return client;
    }
    return NULL;
}

/* A Sentinel disconnects the clients of a former master to make them look for the new one. That would only abort the
 * requests of a client that follows redirects. */
static bool is_spared(const struct call *c, const struct client *client)
{
    return (client->capabilities & CAPABLE_OF_REDIRECT) && !(client->flags & (CLIENT_PUBSUB | CLIENT_READONLY)) &&
           replication_is_sentinel(c->client) && replication_is_replica(node_replication(c->node));
}

void cmd_client_kill(struct call *c)
{
    struct client_filter f = { .skip_me = true };
    bool old_form = c->argc == 3;
    if (old_form) {
        f.by[FILTER_ADDR][false].text = c->argv[2];
        f.given[false] = 1u << FILTER_ADDR;
        f.skip_me = false;
    } else if (!client_filter_parse(c, 2, &f)) {
        return;
    }
    int64_t killed = 0;
    struct client *me = NULL;
    struct choice choice = { .c = c, .filter = &f };
    for (struct client *client; (client = next_chosen(&choice));) {
        if (is_spared(c, client))
            continue;
        if (is_caller(c, client))
            me = client;
        else
            client_close(client);
        killed++;
    }
    if (!old_form)
        reply_int(c, killed);
    else if (killed)
        reply_ok(c);
    else
        reply_error(c, "ERR No such client");
    if (me)
        client_close_after_reply(me);
}

static void list_line(struct client *client, struct buf *out)
{
    client_describe(client, out);
    buf_append_char(out, '\n');
}

/* LIST ID id ...: the clients in the order of the ids. Returns where the ids end. */
static int list_ids(struct call *c, struct buf *out)
{
    int i = 3;
    for (int64_t id; i < c->argc && num_parse_i64(c->argv[i], &id); i++) {
        struct client *client = client_by_id(node_clients(c->node), (uint64_t)id);
        if (client && !is_closed(client) && gateway_shows_client(c->client, client, true))
            list_line(client, out);
    }
    return i;
}

/* False after an error reply. */
static bool list_chosen(struct call *c, struct buf *out)
{
    struct client_filter f = { 0 };
    if (!client_filter_parse(c, 2, &f))
        return false;
    struct choice choice = { .c = c, .filter = &f };
    for (struct client *client; (client = next_chosen(&choice));)
        list_line(client, out);
    return true;
}

void cmd_client_list(struct call *c)
{
    struct buf out = BUF_INIT(BUF_UNLIMITED);
    int end = c->argc >= 4 && arg_is(c, 2, "id") ? list_ids(c, &out) : 2;
    bool listed = end == c->argc && end > 2;
    if (end > 2 && !listed && (end == 3 || !client_filter_is_option(c, end))) {
        reply_error(c, "ERR Invalid client ID");
    } else if (!listed) {
        buf_clear(&out);
        listed = list_chosen(c, &out);
    }
    if (listed)
        resp_verbatim(c->w, "txt", buf_bytes(&out));
    buf_done(&out);
}
