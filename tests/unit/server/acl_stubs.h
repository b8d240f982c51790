/* Configuration without a node: ACL_STUBS defines the functions that the rows of the `user` line call. */
#pragma once

#include "server/clients/acl.h"

#define ACL_STUBS                                                                                  \
    const char *acl_check_words(int n, const struct bytes *words)                                  \
    {                                                                                              \
        return n > 0 && bytes_is(words[0], "nonsense") ? "Syntax error" : NULL;                    \
    }                                                                                              \
    void acl_state_lines(struct node *node, struct config *config, const struct config_row *row)   \
    {                                                                                              \
        (void)node;                                                                                \
        config_rewrite_line(config, row, BYTES("default on nopass"), false);                       \
    }
