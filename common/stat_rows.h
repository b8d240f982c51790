/* The rows of a table of statistics (see stat.h). They are statements in a function that has a `struct stat_out *out`,
 * so a row under an `if` appears only sometimes. The value is an integer, a double or a string, and it is evaluated
 * only if it is needed. Units and merge rules are written without STAT_.
 *
 * The linker collects all rows in one section, so stat_find also knows those that do not appear on this node.
 * tools/make-reference reads the rows from the source. Help that no metric needs is not compiled. */
#pragma once

#include "common/stat.h"

#define COUNTER(name, unit, merge, metric, help, value)                                                                \
    STAT_PUT(value, name, metric, help, true, STAT_##unit, { STAT_##merge })
#define GAUGE(name, unit, merge, metric, help, value)                                                                  \
    STAT_PUT(value, name, metric, help, false, STAT_##unit, { STAT_##merge })
/* A field that has no metric. */
#define FIELD(name, unit, merge, help, value) STAT_PUT(value, name, NULL, NULL, false, STAT_##unit, { STAT_##merge })
/* Describes lines of INFO that the table formats itself, with a merge rule for each of their parts. It is true if the
 * table must append them to out->text. */
#define LINES(pattern, help, ...)                                                                                      \
    (STAT_SELECT(pattern, NULL, NULL, false, STAT_TEXT, { __VA_ARGS__ }) && out->to == STAT_TO_INFO)

/* The explicit alignment keeps the compiler from padding the rows, so that the section is an array. */
#define STAT_SELECT(...)                                                                                               \
    ({                                                                                                                 \
        static const struct stat_row row_ __attribute__((section("stat_rows"), used, aligned(8))) = { __VA_ARGS__ };   \
        stat_select(out, &row_);                                                                                       \
    })
#define STAT_PUT(value, ...) (STAT_SELECT(__VA_ARGS__) ? STAT_WRITER(value)(out, value) : (void)0)
/* clang-format off */
#define STAT_WRITER(value) _Generic(value, char *: stat_put_text, const char *: stat_put_text,                         \
    double: stat_put_double, unsigned long: stat_put_u64, unsigned long long: stat_put_u64, default: stat_put_i64)
/* clang-format on */

bool stat_select(struct stat_out *, const struct stat_row *);
void stat_put_text(struct stat_out *, const char *);
void stat_put_double(struct stat_out *, double);
void stat_put_u64(struct stat_out *, uint64_t);
void stat_put_i64(struct stat_out *, int64_t);
