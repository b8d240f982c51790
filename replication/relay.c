/* Passes on the fact that a stream comes from Valkey, whose JSON commands follow other rules than ours.
 *
 * A replica forwards its master's bytes unchanged, so its own replicas must apply the same rules. It tells those that
 * have the capability. While any other replica is attached, it refuses the commands whose rules differ. Once it has
 * accepted a JSON write by Valkey's rules, such a replica can get that write only through a full sync. That also holds
 * for every replica after a promotion, which ends Valkey's stream. */
#include "replication/inner.h"

#define VALKEY_ANSWER " valkey-stream"

static bool relays_valkey(const struct repl *r)
{
    return repl_link_up(r) && repl_master_product(r) == REPL_VALKEY;
}

const char *relay_answer(const struct repl *r, struct replica *p)
{
    p->expects_valkey = (p->capa & CAPA_DIALECT) && relays_valkey(r);
    return p->expects_valkey ? VALKEY_ANSWER : "";
}

void relay_heard_answer(struct repl *r, struct bytes answer)
{
    r->link.master_relays_valkey = memmem(answer.p, answer.n, VALKEY_ANSWER, strlen(VALKEY_ANSWER)) != NULL;
}

bool relay_answer_is_outdated(const struct repl *r, const struct replica *p)
{
    return p->expects_valkey && !relays_valkey(r);
}

static bool follows_valkey(const struct replica *p)
{
    if (p->observer)
        return true; /* Tools copy documents instead of applying JSON commands. */
    if (p->capa & CAPA_OURO)
        return p->expects_valkey;
    return p->version != 0; /* Of the other servers, only Valkey names its version. */
}

bool relay_can_resume(const struct repl *r, const struct replica *p, int64_t position)
{
    return follows_valkey(p) || position >= r->valkey_rules_end;
}

bool repl_try_valkey_rules(struct repl *r, int64_t position)
{
    LIST_EACH(&r->replicas, n)
    {
        if (!follows_valkey(LIST_ITEM(n, struct replica, in_list)))
            return false;
    }
    r->valkey_rules_end = position + 1;
    return true;
}
