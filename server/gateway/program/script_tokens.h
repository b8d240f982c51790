/* Splits a Lua 5.1 script into tokens. The script must compile, because errors are not detected. */
#pragma once

#include "common/buf.h"

struct script_tokens {
    struct bytes current; /* empty at the end */
    struct bytes rest;
};

struct script_tokens script_tokens_of(struct bytes source); /* skips the line with the flags */
struct bytes script_token_take(struct script_tokens *);
bool script_token_skip(struct script_tokens *, const char *words); /* takes the token if it is one of the words */

bool script_token_in(struct bytes token, const char *words); /* The words are separated by spaces. */
bool script_token_is_name(struct bytes token);               /* or a keyword */
bool script_token_is_string(struct bytes token);

/* Copies the source, and gives each redis.call or redis.pcall that is certainly a whole statement a first argument
 * SCRIPT_STATEMENT_MARK, because Lua cannot tell a C function that its result is unused. Line numbers stay the same. */
void script_mark_statements(struct bytes source, struct buf *ret_marked);
