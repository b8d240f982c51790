/* The queries of strong.h, for a node whose strong mode is off. */
#include "replication/inner.h"
#include "replication/strong.h"

enum strong_state repl_strong_state(const struct repl *r)
{
    return STRONG_OFF;
}

const char *strong_state_name(enum strong_state state)
{
    static const char *const names[] = { "off",     "founding", "master", "deposed",  "void",
                                         "outside", "joining",  "member", "candidate" };
    return names[state];
}

const char *repl_strong_refusal(const struct repl *r)
{
    return NULL;
}

struct strong_fence repl_strong_fence(const struct repl *r)
{
    return (struct strong_fence){ .serving = true, .commit = -1 };
}

bool repl_strong_committed(const struct repl *r, int64_t offset)
{
    return false;
}

bool repl_strong_may_promote(const struct repl *r)
{
    return true;
}

bool repl_strong_needs_successor(const struct repl *r)
{
    return false;
}

const char *repl_strong_force_refusal(const struct repl *r, msec_t now)
{
    return "strong mode is off";
}

const char *repl_strong_disable_refusal(const struct repl *r)
{
    return NULL;
}

void repl_strong_view(const struct repl *r, msec_t now, struct strong_view *ret_view)
{
    *ret_view = (struct strong_view){ .timeout_ms = r->config.strong_timeout_ms, .commit = -1 };
}
