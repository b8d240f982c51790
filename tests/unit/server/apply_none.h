/* Configuration without a node: APPLY_ALL(f) defines the functions of server/config/apply.h; those that
 * may fail call `int f(const char **ret_error)`. */
#pragma once

#include "server/clients/acl.h"
#include "server/config/apply.h"

#define APPLY_ONE(f, name)                                                                         \
    int apply_##name(struct node *node, const char **ret_error)                                    \
    {                                                                                              \
        (void)node;                                                                                \
        return f(ret_error);                                                                       \
    }
#define APPLY_ALL(f)                                                                               \
    APPLY_ONE(f, log)                                                                              \
    APPLY_ONE(f, requirepass)                                                                      \
    APPLY_ONE(f, bind)                                                                             \
    APPLY_ONE(f, port)                                                                             \
    APPLY_ONE(f, history)                                                                          \
    APPLY_ONE(f, http)                                                                             \
    APPLY_ONE(f, tls)                                                                              \
    APPLY_ONE(f, maxclients)                                                                       \
    APPLY_ONE(f, maxmemory)                                                                        \
    APPLY_ONE(f, client_memory)                                                                    \
    APPLY_ONE(f, hz)                                                                               \
    APPLY_ONE(f, title)                                                                            \
    APPLY_ONE(f, oom_score)                                                                        \
    APPLY_ONE(f, crash_log)                                                                        \
    APPLY_ONE(f, watchdog)                                                                         \
    APPLY_ONE(f, slowlog)                                                                          \
    APPLY_ONE(f, version)                                                                          \
    APPLY_ONE(f, tracking)                                                                         \
    APPLY_ONE(f, allocator)                                                                        \
    APPLY_ONE(f, cluster)                                                                          \
    APPLY_ONE(f, appendonly)                                                                       \
    APPLY_ONE(f, saving)                                                                           \
    APPLY_ONE(f, replication)                                                                      \
    const char *acl_check_words(int n, const struct bytes *words)                                  \
    {                                                                                              \
        return n > 0 && bytes_is(words[0], "nonsense") ? "Syntax error" : NULL;                    \
    }                                                                                              \
    void acl_state_lines(struct node *node, struct config *config, const struct config_row *row)   \
    {                                                                                              \
        (void)node;                                                                                \
        config_rewrite_line(config, row, BYTES("default on nopass"), false);                       \
    }
