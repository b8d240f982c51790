/* See string_cmd.h: options of SET, GETEX and MSETEX, and conditions on a value. */
#include "server/commands/data/string_cmd.h"

#include "common/xxh3.h"
#include "server/commands/data/expiry.h"

unsigned string_option_of(struct bytes word)
{
    switch (word.n) {
    case 2:
        if ((word.p[1] | 0x20) != 'x')
            return 0;
        switch (word.p[0] | 0x20) {
        case 'e':
            return OPT_EX;
        case 'p':
            return OPT_PX;
        case 'n':
            return OPT_NX;
        case 'x':
            return OPT_XX;
        }
        return 0;
    case 3:
        return bytes_is(word, "GET") ? OPT_GET : 0;
    case 4:
        if (bytes_is(word, "EXAT"))
            return OPT_EXAT;
        if (bytes_is(word, "IFEQ"))
            return OPT_IFEQ;
        if (bytes_is(word, "IFNE"))
            return OPT_IFNE;
        return bytes_is(word, "PXAT") ? OPT_PXAT : 0;
    case 5:
        if (bytes_is(word, "IFDEQ"))
            return OPT_IFDEQ;
        return bytes_is(word, "IFDNE") ? OPT_IFDNE : 0;
    case 7:
        if (bytes_is(word, "KEEPTTL"))
            return OPT_KEEPTTL;
        return bytes_is(word, "PERSIST") ? OPT_PERSIST : 0;
    default:
        return 0;
    }
}

/* Returns the options that conflict with this one. If an option is repeated, the last one applies. */
static unsigned excluded_by(const struct call *c, unsigned option)
{
    if (option & OPT_LIFE)
        return OPT_LIFE & ~option;
    if (option & OPT_IF)
        return OPT_WHEN; /* a condition cannot be repeated, as in Valkey */
    if ((option & OPT_WHEN) && (c->flags & CALL_FROM_MASTER))
        return OPT_WHEN & ~option & ~(unsigned)OPT_IF; /* Redis 8.4 to 8.8 accept IFEQ x XX */
    if (option & OPT_WHEN)
        return OPT_WHEN & ~option;
    return 0;
}

bool string_options(struct call *c, int from, unsigned allowed, struct string_args *ret_args)
{
    struct string_args a = { 0 };
    for (int i = from; i < c->argc; i++) {
        unsigned option = string_option_of(c->argv[i]) & allowed;
        bool cut = (option & (OPT_TIME | OPT_IF)) && i + 1 == c->argc;
        if (!option || (a.given & excluded_by(c, option)) || cut) {
            reply_syntax_error(c);
            return false;
        }
        a.given |= option;
        if (option & OPT_TIME)
            a.time = ++i;
        if (option & OPT_IF)
            a.operand = ++i;
    }
    *ret_args = a;
    return true;
}

bool string_arg_expire(struct call *c, int i, unsigned option, msec_t *ret_at)
{
    int64_t v;
    if (!arg_i64(c, i, &v))
        return false;
    if (v > 0 && expiry_at(c, v, option & (OPT_EX | OPT_EXAT), option & (OPT_EX | OPT_PX), ret_at))
        return true;
    resp_errorf(c->w, "ERR invalid expire time in '%s' command", c->cmd->full_name);
    return false;
}

static bool is_digest(struct bytes s)
{
    size_t i = 0;
    while (i < s.n && ((s.p[i] >= '0' && s.p[i] <= '9') || ((s.p[i] | 0x20) >= 'a' && (s.p[i] | 0x20) <= 'f')))
        i++;
    return s.n == XXH3_HEX && i == s.n;
}

bool string_compare(struct call *c, const struct entry *e, unsigned option, struct bytes operand, bool *ret_holds)
{
    char scratch[24], hex[XXH3_HEX];
    bool equal = false;
    if (e && (option & (OPT_IFEQ | OPT_IFNE))) {
        equal = bytes_eq(entry_string(e, scratch), operand);
    } else if (e && is_digest(operand)) {
        xxh3_hex(hex, entry_string(e, scratch));
        equal = strncasecmp(hex, operand.p, sizeof hex) == 0;
    } else if (e && !(c->flags & CALL_FROM_MASTER)) { /* a Redis master checks only the length */
        reply_error(c, "ERR must be exactly 16 hexadecimal characters");
        return false;
    }
    *ret_holds = equal == ((option & (OPT_IFEQ | OPT_IFDEQ)) != 0);
    return true;
}
