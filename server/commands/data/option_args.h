/* Connects the option reader to a call. The checks of rows find the call in the reader's `context`. */
#pragma once

#include "common/option.h"
#include "server/base/call.h"

/* Returns a reader that starts at argv[at] and stores values in `target`. */
static inline struct option_reader arg_reader(struct call *c, int at, uint32_t facts, void *target)
{
    return (struct option_reader){
        .argv = c->argv, .argc = c->argc, .at = at, .seen = facts, .target = target, .context = c
    };
}

/* Replies with the reader's error, unless a check has already replied. Returns false. */
bool reply_option_error(const struct option_reader *);

/* These return false after an error reply. */
static inline bool arg_options(struct option_reader *r, const struct option_syntax *syntax)
{
    return option_read(r, syntax) || reply_option_error(r);
}

static inline bool arg_compatible(struct option_reader *r, const struct option_conflict *conflicts)
{
    return option_check(r, conflicts) || reply_option_error(r);
}
