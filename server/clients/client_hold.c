/* The input of waiting clients (wait.h): the stash of requests that were already parsed, and the list of clients to
 * resume after the next run. request/client_input.c runs that input. */
#include "common/memory/alloc.h"
#include "server/clients/clients.h"
#include "server/base/parts.h"

void client_look_later(struct client *c)
{
    struct list *later = clients_later(node_clients(c->node));
    if (c->in_later)
        return;
    c->in_later = true;
    list_push_back(later, &c->later);
}

void client_pause_input(struct client *c, bool pause)
{
    if (pause == c->input_paused || !c->conn)
        return;
    c->input_paused = pause;
    conn_pause_input(c->conn, pause);
}

void client_set_behind(struct client *c, bool behind)
{
    if (behind != c->behind && c->conn)
        conn_set_behind(c->conn, behind);
    c->behind = behind;
}

bool client_awaits_commit(const struct client *c)
{
    return c->conn && conn_awaits_commit(c->conn);
}

void client_stash(struct client *c, struct kept *k)
{
    struct kept **at = c->flags & CLIENT_STASHING ? &c->stash_mark->next : &c->stash_first;
    k->next = *at;
    *at = k;
    c->stash_memory += k->memory;
    c->stash_mark = k;
    if (c->gathered)
        c->flags |= CLIENT_STASHING;
    else
        c->flags &= ~(unsigned)CLIENT_STASHING; /* it was the last of the queue */
}

struct kept *client_unstash(struct client *c)
{
    struct kept *k = c->stash_first;
    if (!k)
        return NULL;
    c->stash_first = k->next;
    k->next = NULL;
    c->stash_memory -= k->memory;
    return k;
}

void client_drop_input(struct client *c)
{
    if (c->in_later)
        list_remove(&c->later);
    c->in_later = false;
    struct kept *k;
    while ((k = client_unstash(c)))
        kept_free(k);
    buf_done(&c->query);
    resp_parser_done(&c->parser);
}
