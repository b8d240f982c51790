/* See move_notes.h. */
#include "server/drivers/migration/move_notes.h"

#include <stdio.h>
#include <string.h>

#include "server/base/events.h"
#include "server/base/parts.h"
#include "server/io.h"

enum { QUIET_MS = 5000 }; /* a tool may spend this long moving keys between two SETSLOT commands */

static msec_t now_of(struct node *n)
{
    return io_now_monotonic(node_io(n)) / 1000;
}

static void end(struct move_notes *m, struct node *n)
{
    const char *way = m->out ? "to" : "from";
    char given_up[32] = "";
    if (m->heard_at && m->given_up)
        snprintf(given_up, sizeof(given_up), ", %d aborted", m->given_up);
    if (m->heard_at && m->moved)
        events_note(node_events(n), EVENT_SLOT_MOVE, "%d slots (%d to %d) %s %s %s%s", m->moved, m->first, m->last,
                    "moved", way, m->peer, given_up);
    else if (m->heard_at)
        events_note(node_events(n), EVENT_SLOT_MOVE, "no slots moved %s %s%s", way, m->peer, given_up);
    *m = (struct move_notes){ 0 };
}

static void begin(struct move_notes *m, struct node *n, const struct cluster *c, const struct cluster_command *cmd)
{
    struct cluster_node_view v;
    char peer[sizeof(m->peer)];
    bool out = cmd->kind == CLUSTER_SETSLOT_MIGRATING;
    const struct cluster_node *node = cluster_find(c, cmd->name);
    if (!node)
        return;
    cluster_view(c, node, &v);
    snprintf(peer, sizeof(peer), "%s:%u", v.ip, cluster_client_port(c, node, false));
    if (!m->heard_at || m->out != out || strcmp(m->peer, peer) != 0) {
        end(m, n);
        m->out = out;
        memcpy(m->peer, peer, sizeof(peer));
        events_note(node_events(n), EVENT_SLOT_MOVE, "slot migration %s %s started", out ? "to" : "from", peer);
    }
    m->heard_at = now_of(n);
}

static void count(struct move_notes *m, const struct cluster *c, int slot, struct bytes owner)
{
    if ((cluster_find(c, owner) == cluster_myself(c)) == m->out)
        return; /* the owner did not change */
    m->first = !m->moved || slot < m->first ? slot : m->first;
    m->last = !m->moved || slot > m->last ? slot : m->last;
    m->moved++;
}

void move_notes_command(struct move_notes *m, struct node *n, const struct cluster *c,
                        const struct cluster_command *cmd)
{
    if (cmd->from_master)
        return;
    if (cmd->kind == CLUSTER_SETSLOT_MIGRATING || cmd->kind == CLUSTER_SETSLOT_IMPORTING) {
        begin(m, n, c, cmd);
    } else if (m->heard_at && (cmd->kind == CLUSTER_SETSLOT_NODE || cmd->kind == CLUSTER_SETSLOT_STABLE)) {
        if (cmd->kind == CLUSTER_SETSLOT_NODE)
            count(m, c, cmd->slot, cmd->name);
        else
            m->given_up++;
        m->heard_at = now_of(n);
    }
}

void move_notes_tick(struct move_notes *m, struct node *n, const struct cluster *c)
{
    if (m->heard_at && now_of(n) - m->heard_at > QUIET_MS && cluster_next_move(c, 0) == CLUSTER_SLOTS)
        end(m, n);
}
