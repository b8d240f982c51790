/* Reads the keyword options of a request, as described by a table.
 *
 * A reader keeps one mask, `seen`. The caller starts it with facts about the request, such as which command of a family
 * it is, and each option adds its bits. At each argument, the first row that fits is applied, so an earlier argument's
 * error always takes precedence. Combinations are checked afterward with a second table, of conflicts.
 *
 * In any error text, the first "%s" stands for a word of the request; see `error_word`. */
#pragma once

#include "common/bytes.h"

enum option_type {
    OPTION_IS_ABSENT,
    OPTION_IS_TEXT,
    OPTION_IS_TEXTS,
    OPTION_IS_KEY,
    OPTION_IS_INTEGER,
    OPTION_IS_NUMBER,
    OPTION_IS_RAW,
    OPTION_IS_REST,
};

/* One argument after a keyword. Write it with the macros below. */
struct option_value {
    enum option_type type;
    unsigned field;
    const char *invalid;      /* The error for a malformed number. Integers have a default. */
    const char *out_of_range; /* If this is set, an integer must be from `min` to `max`. */
    int64_t min, max;
};

/* The caller provides room for argc items. */
struct option_texts {
    struct bytes *items;
    int n;
};

/* The position of a whole option in argv. `n` is 0 if the option was not given. */
struct option_span {
    int at, n;
};

/* Gives the offset of a field plus one, so that 0 means none. It does not compile if the field has another type. */
/* NOLINTNEXTLINE(bugprone-macro-parentheses): Types and member names cannot be in parentheses. */
#define OPTION_FIELD(target, field, type) _Generic(((target *)0)->field, type: offsetof(target, field) + 1)

/* Each of these stores its value in a field of `target`, the struct that the reader fills. */
#define OPTION_TEXT(target, field) { OPTION_IS_TEXT, OPTION_FIELD(target, field, struct bytes) }
#define OPTION_TEXTS(target, field) { OPTION_IS_TEXTS, OPTION_FIELD(target, field, struct option_texts) }
#define OPTION_KEY(target, field) { OPTION_IS_KEY, OPTION_FIELD(target, field, struct bytes) }
#define OPTION_INTEGER(target, field, ...) { OPTION_IS_INTEGER, OPTION_FIELD(target, field, int64_t), __VA_ARGS__ }
#define OPTION_NUMBER(target, field, error) { OPTION_IS_NUMBER, OPTION_FIELD(target, field, double), error }
#define OPTION_RAW { OPTION_IS_RAW }   /* an argument that is left to the row's check */
#define OPTION_REST { OPTION_IS_REST } /* all remaining arguments, of which there must be at least one */

#define OPTION_AT_LEAST(least, error) .out_of_range = (error), .min = (least), .max = INT64_MAX
#define OPTION_SPAN(target, field) .span = OPTION_FIELD(target, field, struct option_span)

enum { OPTION_VALUES_MAX = 3 };

struct option_reader;

/* A row fits if `needs` and `unless` allow it, its keyword matches and enough arguments remain for its values. */
struct option_row {
    const char *keyword; /* In uppercase. It can have several words, or none for positional arguments. */
    uint32_t sets;
    struct option_value values[OPTION_VALUES_MAX];
    uint32_t clears; /* the bits of options that this one overrides */
    uint32_t needs;  /* All of these bits must be set. */
    uint32_t unless; /* None of these bits may be set. An option that names its own bit cannot be repeated. */
    struct {
        uint32_t after; /* If any of these bits is set, the option is rejected before its values are read. */
        const char *error;
    } rejected;
    unsigned span; /* OPTION_SPAN */
    bool writes;   /* The option writes its OPTION_KEY, or otherwise the command's first key. */
    /* Runs after the values are stored, and may consume more arguments. To fail, it either returns option_fail() or
     * reports the error itself and returns false. */
    bool (*check)(struct option_reader *);
};

struct option_syntax {
    const struct option_row *rows; /* ended by { NULL } */
    const char *unknown;           /* The error if no row fits. If it is NULL, the options end at that argument. */
};

/* A conflict exists if every bit of `all` is set and no bit of `none` is set. A table ends with { 0 }. */
struct option_conflict {
    uint32_t all, none;
    const char *error;
};

struct option_reader {
    const struct bytes *argv;
    int argc;
    int at; /* the next argument */
    uint32_t seen;
    int values_at;                /* for checks: the first value of the current option */
    const struct option_row *row; /* for checks: the current option */
    void *target;
    void *context;     /* for checks */
    const char *error; /* after a failure, unless a check has reported it */
    int error_word;    /* the argument that "%s" stands for: the unknown word, or otherwise the command's name */
};

static inline bool option_fail(struct option_reader *r, const char *error)
{
    r->error = error;
    return false;
}

bool option_read_rows(struct option_reader *, const struct option_syntax *);

/* Tells without reading the table that no option follows. A syntax without an `unknown` error must therefore have only
 * keywords that begin with a letter. */
static inline bool option_at_end(const struct option_reader *r, const struct option_syntax *syntax)
{
    return r->at >= r->argc || (!syntax->unknown && r->argv[r->at].n && r->argv[r->at].p[0] < 'A');
}

/* Reads options from `at` on, and leaves `at` after the last one. */
static inline bool option_read(struct option_reader *r, const struct option_syntax *syntax)
{
    return option_at_end(r, syntax) || option_read_rows(r, syntax);
}

/* Fails with the error of the first conflict that exists. */
static inline bool option_check(struct option_reader *r, const struct option_conflict *conflicts)
{
    for (; conflicts->error; conflicts++)
        if ((r->seen & (conflicts->all | conflicts->none)) == conflicts->all)
            return option_fail(r, conflicts->error);
    return true;
}

struct option_access {
    int key_at;  /* the last OPTION_KEY, or 0 */
    bool writes; /* An option writes, or an argument is not understood and so might write. */
};

/* Finds what the options from argv[at] on would access. It reads no values, runs no checks and never fails, because
 * ACLs and routing need an answer for invalid requests too. */
struct option_access option_scan(const struct option_syntax *, const struct bytes *argv, int argc, int at);
