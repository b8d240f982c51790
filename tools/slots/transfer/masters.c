/* See masters.h. */
#include "masters.h"

#include <stdlib.h>

#include "common/sha.h"

bool masters_serve(struct fleet *f, void *context)
{
    (void)context;
    char reason[STOP_REASON_SIZE];
    for (int s = 0; s < SLOTS; s++)
        if (!f->owner[s])
            return fleet_pending(f, "slot %d has no owner in the cluster of %s", s, f->members[0]->address);
    EACH_MEMBER(f, m) {
        if (!m->slots)
            continue;
        if (!m->reachable)
            return fleet_pending(f, "a master is unreachable: %s", m->error);
        if (member_is_stopped(m, reason))
            return fleet_pending(f, "%s has stopped: %s", m->address, reason);
        if (m->replica || !m->state_ok || info_is(m->info, "loading", "1"))
            return fleet_pending(f, "%s is not serving requests as a master", m->address);
    }
    return true;
}

void masters_send(struct fleet *f, const char *command)
{
    EACH_MASTER(f, m) {
        remote_send(m->c, command);
        remote_flush(m->c);
    }
}

bool masters_succeed(struct fleet *f)
{
    bool ok = true;
    EACH_MASTER(f, m) {
        struct reply *r = member_reply(m);
        if (!r)
            ok = member_failed(m);
        reply_free(r);
    }
    return ok;
}

bool member_add_note(struct member *m, const char *text)
{
    return member_try(m, "SCRIPT LOAD %s", text);
}

bool member_has_note(struct member *m, const char *text)
{
    char sha[2 * SHA1_BYTES];
    sha1_hex(sha, bytes_of_str(text));
    struct reply *r = member_ask(m, "SCRIPT EXISTS %b", sha, sizeof(sha));
    bool known = r && r->elements == 1 && r->element[0]->integer;
    reply_free(r);
    return known;
}

static void add_identifier(struct keyset *set, const char *text)
{
    if (text[strspn(text, "0")])
        (void)keyset_add(set, 0, bytes_of_str(text));
}

void masters_identify(struct fleet *f, struct keyset *set)
{
    char id[NODE_ID_SIZE];
    EACH_MEMBER(f, m) {
        add_identifier(set, f->group ? m->address : m->id);
        info_copy(m->info, "master_replid", id, sizeof(id));
        add_identifier(set, id);
        info_copy(m->info, "master_replid2", id, sizeof(id));
        add_identifier(set, id);
    }
}

bool masters_update_info(struct fleet *f)
{
    EACH_MASTER(f, m) {
        if (!member_update_info(m))
            return false;
    }
    return true;
}

bool masters_are_archived(struct fleet *f)
{
    enum { CURRENT_S = 3 };
    EACH_MASTER(f, m) {
        if (!(info_number(m->info, "backup_oldest_time") < info_number(m->info, "backup_newest_time") &&
              info_number(m->info, "backup_age_seconds") <= CURRENT_S))
            return false;
    }
    return true;
}

uint64_t masters_keys(struct fleet *f)
{
    uint64_t keys = 0;
    EACH_MASTER(f, m) {
        keys += (uint64_t)info_keys(m->info);
    }
    return keys;
}

int masters_last_db(struct fleet *f)
{
    long last = 0;
    EACH_MASTER(f, m) {
        for (const char *at = m->info; (at = strstr(at, "\ndb")); at++) {
            long db = strtol(at + 3, NULL, 10);
            last = db > last ? db : last;
        }
    }
    return (int)last;
}

void claims_parse(const char *nodes, uint8_t ret_claims[SLOTS])
{
    struct node_line line;
    struct slot_word w;
    memset(ret_claims, CLAIM_NONE, SLOTS);
    while (node_line_next(&nodes, &line)) {
        for (const char *at = line.slots; line.myself && !line.replica && node_line_slots(&at, &w);) {
            if (!w.direction)
                memset(ret_claims + w.first, CLAIM_OWNED, (size_t)w.last - (size_t)w.first + 1);
            else if (w.direction == '<' && !ret_claims[w.first])
                ret_claims[w.first] = CLAIM_IMPORTING;
        }
    }
}
