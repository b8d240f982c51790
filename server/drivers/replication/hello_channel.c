/* See hello_channel.h. */
#include "server/drivers/replication/hello_channel.h"

#include <stdio.h>

#include "common/witness.h"
#include "replication/strong.h"
#include "sentinel/sentinel.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/clients/pubsub.h"
#include "server/clients/wait.h"
#include "server/drivers/replication/replication.h"
#include "server/io.h"

enum { PATH_SIZE = 32 };

/* The name of a Sentinel's connection contains the start of its ID, which stays the same when it restarts. */
static void report(const struct client *client, const struct witness_line *line)
{
    struct bytes host = conn_name_host(client_peer_name(client));
    struct repl_event e = {
        .kind = line->kind == WITNESS_HERE ? REPL_WITNESS_HEARD : REPL_WITNESS_ANSWER,
        .witness = { .id = line->witness,
                     .name = client->name ? bytes_of_str(client->name) : host,
                     .host = host,
                     .local = bytes_eq(host, conn_name_host(client_local_name(client))),
                     .winner = line->first,
                     .loser = line->second },
    };
    replication_tell(node_replication(client->node), &e);
}

/* A notice can stop this server, so the permission to publish is not enough. */
static bool may_change_role(const struct call *c)
{
    const struct bytes argv[] = { BYTES("slaveof"), BYTES("no"), BYTES("one") };
    const struct command_entry *cmd = command_find_original(argv[0]);
    int at;
    return cmd && acl_check(c->client->user, db_id(c->db), cmd, 3, argv, &at) == ACL_ALLOWED;
}

static const char *watched_path(struct node *node, char path[PATH_SIZE])
{
    (void)snprintf(path, PATH_SIZE, "watched-%d.ouro", node_options(node)->net.port);
    return path;
}

/* Only Ouro Sentinels subscribe to that channel, and only they can prolong a hold. A failure leaves the server as
 * unprotected as one that has lost its directory. */
static void remember_sentinel(const struct call *c)
{
    char path[PATH_SIZE];
    struct io_spot *spot;
    struct repl_view v;
    repl_view(replication_machine(node_replication(c->node)), replication_now(node_replication(c->node)), &v);
    if (v.replicas && pubsub_subscribers(node_pubsub(c->node), PUBSUB_CHANNEL, BYTES(SENTINEL_SHUTDOWN)) &&
        replication_is_sentinel(c->client) && may_change_role(c) &&
        io_file_kind(watched_path(c->node, path)) != IO_FILE_REGULAR && io_spot_open(path, &spot) == 0)
        io_spot_close(spot);
}

bool hello_channel_was_watched(struct node *node)
{
    char path[PATH_SIZE];
    return io_unlink(watched_path(node, path)) == 0;
}

bool hello_channel_take(struct call *c)
{
    struct witness_line line;
    struct repl_event notice;
    if (node_cluster(c->node) || !bytes_eq(c->argv[1], BYTES(SENTINEL_HELLO)))
        return false;
    if (repl_notice_parse(c->argv[2], &notice)) {
        if (call_may_block(c) && may_change_role(c))
            replication_tell(node_replication(c->node), &notice);
        return true;
    }
    if (!witness_line_parse(c->argv[2], &line)) {
        remember_sentinel(c);
        return false;
    }
    if (repl_strong_state(replication_machine(node_replication(c->node))) == STRONG_OFF)
        return false;
    /* A step of the machine may append to the stream, which must not happen inside a transaction or a script. */
    if (line.kind != WITNESS_ASK && call_may_block(c))
        report(c->client, &line);
    return true;
}

void hello_channel_ask(struct node *node, const struct repl_action *a)
{
    char text[WITNESS_LINE_MAX];
    struct witness_line question = { WITNESS_ASK, a->ask.witness, a->ask.own, a->ask.other };
    size_t n = witness_line_format(&question, text);
    (void)pubsub_publish(node_pubsub(node), BYTES(SENTINEL_HELLO), bytes_of(text, n), false);
}
