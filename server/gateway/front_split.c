/* With gateway-consistency relaxed, the gateway splits MGET, MSET, DEL and similar commands by shard, and runs the
 * parts in parallel without a transaction. A part whose slots move meanwhile is handled by its coordinator like any
 * request.
 */
#include "server/gateway/inner.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/resp/read.h"
#include "server/clients/wait.h"

struct part {
    struct gateway_peer *owner;
    struct buf reply;
    size_t read; /* bytes of the reply */
};

struct split {
    struct wait wait;
    struct part *parts;
    int parts_n, answered;
    int *part_of_key;
    int keys_n;
};

bool front_splits(const struct client *c, const struct command_entry *cmd, int argc)
{
    const struct command *row = cmd->row;
    argc -= command_arguments_after_keys(row);
    return row->routing == ROUTING_SPLIT && row->keys.first == 1 && argc > 1 + row->keys.step &&
           (argc - 1) % row->keys.step == 0 && front_is_relaxed(c);
}

/* Returns the bytes of the next token, or an error if the node has sent too few. */
static struct bytes next_token(struct part *p, struct resp_token *ret_token)
{
    struct bytes rest = bytes_of(p->reply.p + p->read, p->reply.n - p->read);
    *ret_token = (struct resp_token){ 0 };
    if (resp_read_own(rest, ret_token) != RESP_READ_TOKEN)
        return BYTES("-ERR A shard has sent an invalid reply\r\n");
    p->read += ret_token->used;
    return bytes_of(rest.p, ret_token->used);
}

/* Returns false after writing the error of a part. */
static bool write_reply(struct split *s, struct writer *w)
{
    struct resp_token t;
    int64_t sum = 0;
    for (int i = 0; i < s->parts_n; i++) {
        struct bytes head = next_token(&s->parts[i], &t);
        if (head.p[0] == '-') {
            writer_append(w, head);
            return false;
        }
        sum += t.n;
    }
    if (s->wait.cmd->row->merge == MERGE_SUM) {
        resp_int(w, sum);
    } else if (s->wait.cmd->row->merge == MERGE_BY_KEY) {
        resp_array(w, s->keys_n);
        for (int i = 0; i < s->keys_n; i++)
            writer_append(w, next_token(&s->parts[s->part_of_key[i]], &t));
    } else {
        writer_append(w, buf_bytes(&s->parts[0].reply));
    }
    return true;
}

static void on_part(void *ctx, const struct gateway_answer *a)
{
    struct split *s = ctx;
    if (a->reply.n == 0) {
        wait_disconnect(&s->wait, NULL);
        return;
    }
    (void)buf_append(&s->parts[s->answered++].reply, a->reply);
    if (s->answered == s->parts_n)
        wait_finish(&s->wait, !write_reply(s, client_writer(s->wait.client)));
}

static void release(struct wait *w)
{
    struct split *s = (struct split *)w;
    front_cancel_asks(w);
    for (int i = 0; i < s->parts_n; i++)
        buf_done(&s->parts[i].reply);
    mem_free(s->parts);
    mem_free(s->part_of_key);
}

static int part_for(struct split *s, struct gateway_peer *owner)
{
    for (int i = 0; i < s->parts_n; i++)
        if (s->parts[i].owner == owner)
            return i;
    s->parts = mem_realloc(s->parts, (size_t)(s->parts_n + 1) * sizeof(*s->parts));
    s->parts[s->parts_n] = (struct part){ owner, BUF_INIT(BUF_UNLIMITED), 0 };
    return s->parts_n++;
}

void front_split(struct call *c)
{
    static const struct wait_kind kind = { .size = sizeof(struct split), .release = release };
    const int step = c->cmd->row->keys.step, keys_end = c->argc - command_arguments_after_keys(c->cmd->row);
    struct split *s = wait_in_call(c, &kind);
    s->keys_n = (keys_end - 1) / step;
    s->part_of_key = mem_alloc((size_t)s->keys_n * sizeof(*s->part_of_key));
    for (int i = 0; i < s->keys_n; i++)
        s->part_of_key[i] = part_for(s, peer_by_slot(node_gateway(c->node), (int)key_slot(c->argv[1 + (i * step)])));

    struct bytes *argv = arena_array(c->arena, (size_t)c->argc, sizeof(*argv));
    struct gateway_ask ask = { .argv = argv, .done = on_part, .ctx = s };
    ask.flags = front_may_write(c->cmd) ? GATEWAY_WRITES : 0;
    argv[0] = c->argv[0];
    for (int part = 0; part < s->parts_n; part++) {
        ask.argc = 1;
        for (int i = 1; i < c->argc; i++)
            if (i >= keys_end || s->part_of_key[(i - 1) / step] == part)
                argv[ask.argc++] = c->argv[i];
        ask.slot = (int)key_slot(argv[1]);
        gateway_ask(gateway_channel_of(c->client), &ask);
    }
}
