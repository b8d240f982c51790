/* See loading_notice.h. Failures are not logged, because the replication link reports the same ones after the load. */
#include "server/drivers/replication/loading_notice.h"

#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/resp/write.h"
#include "replication/strong.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/peer/peer_link.h"

enum { PERIOD_MS = 500, TIMEOUT_MS = 1500 };

struct loading_notice {
    struct node *node;
    char *host;
    int port;
    char text[STRONG_NOTICE_MAX];
    struct peer_link *link;
    bool answered;
    msec_t sent_at;
};

struct loading_notice *loading_notice_new(struct node *node, struct bytes file)
{
    const char *master = node_options(node)->replication.replicaof;
    const char *space = master ? strrchr(master, ' ') : NULL;
    struct loading_notice n = { .node = node };
    if (!space || !repl_strong_notice(file, n.text).n)
        return NULL;
    n.host = mem_text(master, (size_t)(space - master));
    n.port = (int)strtol(space, NULL, 10);
    return memcpy(mem_alloc(sizeof(n)), &n, sizeof(n));
}

void loading_notice_free(struct loading_notice *n, bool loop_runs)
{
    if (!n)
        return;
    (loop_runs ? peer_link_close : peer_link_free)(n->link);
    mem_free(n->host);
    mem_free(n);
}

static void on_token(void *owner, const struct resp_token *token)
{
    (void)token;
    ((struct loading_notice *)owner)->answered = true;
}

static void on_down(void *owner, int err, size_t unsent)
{
    (void)err;
    (void)unsent;
    ((struct loading_notice *)owner)->link = NULL;
}

void loading_notice_turn(struct loading_notice *n, msec_t now)
{
    static const struct peer_link_events events = { .token = on_token, .down = on_down };
    if (now - n->sent_at < (n->link && !n->answered ? TIMEOUT_MS : PERIOD_MS))
        return;
    peer_link_close(n->link);
    n->link = NULL;
    n->answered = false;
    n->sent_at = now;
    struct bytes argv[] = { BYTES("REPLCONF"), BYTES("capa"), bytes_of_str(n->text) };
    if (peer_link_login(n->node, n->host, n->port, &events, n, &n->link) == 0)
        resp_request(peer_link_writer(n->link), 3, argv);
}
