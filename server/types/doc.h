/* JSON documents. A document is stored as its normalized text. Large ones also get indexes (doc_index.h).
 *
 * Normalized text has no whitespace and no repeated member names, and each string and number has one spelling. Equal
 * names and equal scalars therefore have equal bytes. The exception is a number that has kept its digits (doc_digits).
 * Only doc_parse and doc_from_cbor accept other input; every other function trusts its text. */
#pragma once

#include "common/buf.h"

#define DOC_DEPTH_MAX 256                /* levels of containers in a document */
#define DOC_BYTES_MAX ((size_t)1 << 31u) /* Offsets have 32 bits. */

extern const char doc_too_large[]; /* the error for a doc_text that has failed */

/* ---- output ---- */

/* A buffer that remembers whether it has run out of room, so that its writer needs to check only once. */
struct doc_text {
    struct buf buf;
    bool failed;
};
#define DOC_TEXT(max_bytes) ((struct doc_text){ .buf = BUF_INIT(max_bytes) })

void doc_put(struct doc_text *, struct bytes);
void doc_put_char(struct doc_text *, char);
void doc_put_i64(struct doc_text *, int64_t);
void doc_put_double(struct doc_text *, double);      /* It must be finite. */
void doc_put_string(struct doc_text *, struct bytes); /* adds quotes and escapes */

/* ---- input ---- */

/* Valkey stores numbers with any number of digits. This says which of them keep their text if a double would change
 * their value. */
enum doc_digits {
    DOC_KEEP_NONE,
    DOC_KEEP_LONG, /* those with more digits than a double needs, and those that would become zero */
    DOC_KEEP_ALL,
};

struct doc_parsing {
    unsigned depth_max; /* at most DOC_DEPTH_MAX */
    bool any_bytes;     /* Strings need not be UTF-8, as in Valkey's documents. */
    enum doc_digits digits;
    /* results */
    bool has_kept_digits;
    unsigned depth;
    size_t offset; /* of an error */
};

/* These append normalized text. They return NULL, or the reason why the input is invalid. */
const char *doc_parse(struct bytes json, struct doc_parsing *, struct doc_text *out);
const char *doc_from_cbor(struct bytes cbor, struct doc_text *out);
/* Consumes a literal of a path from the start of `rest`. A string may have single quotes and control characters. */
const char *doc_parse_literal(struct bytes *rest, struct doc_text *out);
bool doc_is_utf8(struct bytes);

/* ---- scanning ---- */

/* A value within a text. */
struct doc_node {
    uint32_t name;       /* the offset of a member's name; otherwise equal to `start` */
    uint32_t start, end; /* `end` is 0 while it is unknown. */
    uint32_t depth;      /* the number of containers around it */
};

static inline struct doc_node doc_root(struct bytes text)
{
    return (struct doc_node){ .end = (uint32_t)text.n };
}

static inline struct bytes doc_value(struct bytes text, struct doc_node node)
{
    return bytes_of(text.p + node.start, node.end - node.start);
}

static inline struct bytes doc_name(struct bytes text, struct doc_node member) /* with its quotes */
{
    return bytes_of(text.p + member.name, member.start - 1 - member.name);
}

/* The first byte of a value tells its type. */
static inline bool doc_is_container(char first)
{
    return first == '{' || first == '[';
}

static inline bool doc_is_number(char first)
{
    return first == '-' || (first >= '0' && first <= '9');
}

uint32_t doc_skip(struct bytes text, uint32_t start); /* returns the end of the value */
/* Advances `child`, which begins zeroed, to the next child of a container. Returns false after the last one. */
bool doc_next(struct bytes text, struct doc_node parent, struct doc_node *child);
/* The same without scanning the child. The caller must set its end before it advances again. */
bool doc_enter(struct bytes text, struct doc_node parent, struct doc_node *child);
int64_t doc_count(struct bytes container);

bool doc_is_integer(struct bytes number); /* from -2^63 to 2^64-1 */
double doc_double(struct bytes number);
char doc_string_next(const char **p); /* decodes one byte of a string's contents, and advances */
size_t doc_string_length(struct bytes string);
bool doc_equal(struct bytes a, struct bytes b); /* The order of members does not matter, but 1 differs from 1.0. */

struct doc_nodes {
    struct doc_node *v;
    size_t n, cap;
};
bool doc_nodes_push(struct doc_nodes *, struct doc_node); /* false without memory */
void doc_nodes_done(struct doc_nodes *);

/* Finds members by name in constant time. It borrows the text and the members. */
struct doc_names {
    struct bytes text;
    const struct doc_node *members;
    size_t n, mask;
    uint32_t *slots;
};
bool doc_names_init(struct doc_names *, struct bytes text, const struct doc_node *members, size_t n);
size_t doc_names_find(const struct doc_names *, struct bytes name); /* the first such member, or `n` */
void doc_names_done(struct doc_names *);
