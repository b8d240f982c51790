/* Paths into JSON documents, in both syntaxes of docs/reference/json.md. */
#pragma once

#include "server/types/doc.h"

struct arena;

#define DOC_PATH_BYTES_MAX   65536
#define DOC_PATH_NESTING_MAX 32 /* filters and parentheses */

enum doc_step_kind { STEP_NAME, STEP_INDEX, STEP_SLICE, STEP_ALL, STEP_FILTER };

/* One of the names or indexes in a step. */
struct doc_choice {
    struct doc_choice *next;
    struct bytes name; /* normalized, with quotes */
    int64_t index;
};

struct doc_step {
    struct doc_step *next;
    enum doc_step_kind kind;
    bool descends;
    struct doc_choice *choices;
    int64_t from, to, stride; /* of a slice */
    struct doc_test *test;
};

/* It is one name or one index. */
static inline bool doc_step_is_static(const struct doc_step *step)
{
    return step->kind <= STEP_INDEX && !step->descends && !step->choices->next;
}

struct doc_operand {
    struct bytes literal; /* normalized; empty for a path */
    struct doc_step *steps;
    unsigned root; /* 0 for @. The operands that start with $ are numbered from 1. */
};

/* A comparison is a set of the outcomes that pass it. */
enum doc_outcome { DOC_LESS = 1, DOC_EQUAL = 2, DOC_GREATER = 4, DOC_UNORDERED = 8 };
enum doc_test_kind { TEST_ANY, TEST_ALL, TEST_EXISTS, TEST_COMPARISON };

struct doc_test {
    struct doc_test *next;
    enum doc_test_kind kind;
    struct doc_test *parts; /* of TEST_ANY and TEST_ALL */
    unsigned outcomes;
    struct doc_operand left, right;
};

struct doc_path {
    struct doc_step *steps, *last; /* NULL for the root */
    unsigned roots;
    bool is_legacy;
    bool is_static;        /* Each step is one name or one index. */
    bool has_dollar_name;  /* It starts like `$name`, which Valkey reads as `$.name`. */
    bool may_be_valid;     /* after an error: Redis may accept it, because it is beyond a limit or has an expression */
    size_t error_offset;
};

/* Returns NULL, or why the path is invalid. The steps are in the arena, and do not refer to `text`. */
const char *doc_path_parse(struct bytes text, struct arena *, struct doc_path *ret);
