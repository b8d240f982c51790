/* Finds the Sentinels of a master, from the messages with which they announce themselves (see preflight.h). */
#include <stdlib.h>

#include "preflight.h"

enum { LISTEN_S = 7 }; /* Each Sentinel publishes every two seconds. */

static void add_sentinel(struct keyset *found, const char *host, int port, const char *master_name)
{
    char address[300];
    (void)snprintf(address, sizeof(address), "%s:%d", host, port);
    settings_put(found, bytes_of_str(address), bytes_of_str(master_name));
}

/* The message is "HOST,PORT,RUN ID,EPOCH,MASTER NAME,...". */
static void take_hello(struct keyset *found, const struct reply *message)
{
    char host[256], port[8], name[256];
    const char *text = message->elements == 3 ? message->element[2]->str : NULL;
    if (text && sscanf(text, "%255[^,],%7[0-9],%*40[0-9a-f],%*[0-9],%255[^,]", host, port, name) == 3)
        add_sentinel(found, host, (int)strtol(port, NULL, 10), name);
}

static void listen_for_hellos(struct member *master, size_t expected, struct keyset *found)
{
    struct remote *c = member_connect(master);
    if (!c)
        return;
    c->timeout = LISTEN_S;
    remote_send(c, "SUBSCRIBE __sentinel__:hello");
    for (double end = progress_now() + LISTEN_S; found->n < expected && progress_now() < end;) {
        struct reply *message = progress_interrupted() ? NULL : remote_reply(c, NULL);
        if (!message)
            break;
        take_hello(found, message);
        reply_free(message);
    }
    remote_close(c);
}

void sentinels_find(struct fleet *f, struct keyset *ret)
{
    if (f->sentinels) {
        EACH_MEMBER(f->sentinels, s)
            add_sentinel(ret, s->host, s->port, f->master_name);
        return;
    }
    struct member *master = f->owner[0];
    long long subscribers = member_sentinels(master);
    size_t expected = subscribers > 0 ? (size_t)subscribers : 0;
    if (subscribers < 0)
        progress_warn("cannot tell whether Sentinels monitor the master: %s", master->error);
    if (expected)
        listen_for_hellos(master, expected, ret);
    if (ret->n < expected)
        (void)fleet_fail(f, "%zu Sentinels monitor %s, but only %zu have announced themselves. Run this command with "
                            "the address of a Sentinel", expected, master->address, ret->n);
}
