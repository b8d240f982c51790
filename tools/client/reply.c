/* See reply.h. Nothing here is recursive, so deeply nested replies are harmless. */
#include "tools/client/reply.h"

#include <stdio.h>

#include "common/memory/alloc.h"

static size_t elements_of(const struct resp_token *t)
{
    return strchr("*%~>|", t->kind) ? (size_t)t->n : 0;
}

enum resp_read_status reply_scan(struct reply_scan *scan, struct bytes in)
{
    while (scan->tokens <= scan->announced) {
        if (scan->size == in.n)
            return RESP_READ_MORE;
        struct resp_token t; /* The lines of MONITOR can have any length. */
        enum resp_read_status status = resp_read_own(bytes_of(in.p + scan->size, in.n - scan->size), &t);
        if (status != RESP_READ_TOKEN)
            return status;
        scan->size += t.used;
        scan->tokens++;
        scan->announced += elements_of(&t);
    }
    return RESP_READ_TOKEN;
}

static struct reply node_of(const struct resp_token *t)
{
    if (t->null)
        return (struct reply){ .type = REPLY_NULL };
    if (t->kind == ':')
        return (struct reply){ .type = REPLY_INTEGER, .integer = t->n };
    if (strchr("*%~>|", t->kind))
        return (struct reply){ .type = REPLY_ARRAY };
    char *text = (char *)(uintptr_t)t->text.p;
    text[t->text.n] = '\0'; /* replaces the CR */
    return (struct reply){ .type = strchr("-!", t->kind) ? REPLY_ERROR : REPLY_STRING, .str = text, .len = t->text.n };
}

/* One allocation holds the nodes, the lists of their elements and the text. While an array is being filled, its `len`
 * counts the elements that it still lacks. */
struct reply *reply_parse(struct bytes whole)
{
    struct reply_scan scan = { 0 };
    (void)reply_scan(&scan, whole);
    struct reply *nodes = mem_alloc(scan.tokens * (sizeof(struct reply) + sizeof(struct reply *)) + whole.n);
    struct reply **lists = (struct reply **)(nodes + scan.tokens), *unfilled = NULL;
    struct bytes rest = bytes_of(memcpy((void *)(lists + scan.tokens), whole.p, whole.n), whole.n);
    for (struct reply *node = nodes; node < nodes + scan.tokens; node++) {
        struct resp_token t;
        (void)resp_read_own(rest, &t);
        rest = bytes_of(rest.p + t.used, rest.n - t.used);
        *node = node_of(&t);
        node->parent = unfilled;
        if (unfilled) {
            unfilled->element[unfilled->elements++] = node;
            unfilled->len--;
        }
        if (node->type == REPLY_ARRAY) {
            node->element = lists;
            node->len = elements_of(&t);
            lists += node->len;
            unfilled = node;
        }
        while (unfilled && !unfilled->len)
            unfilled = unfilled->parent;
    }
    return nodes;
}

void reply_free(struct reply *r)
{
    mem_free(r);
}

const struct reply *reply_field(const struct reply *r, const char *name)
{
    for (size_t i = 0; i + 1 < r->elements; i += 2)
        if (r->element[i]->str && strcmp(r->element[i]->str, name) == 0)
            return r->element[i + 1];
    return NULL;
}

const char *reply_text(const struct reply *r, const char *name)
{
    const struct reply *value = reply_field(r, name);
    return value && value->str ? value->str : "";
}

struct fault fault_of_error(const char *address, struct bytes error)
{
    static const struct {
        const char *code;
        enum fault_kind kind;
    } kinds[] = {
        { "NOAUTH", FAULT_DENIED },       { "WRONGPASS", FAULT_DENIED }, { "NOPERM", FAULT_DENIED },
        { "DENIED", FAULT_DENIED },       { "MOVED", FAULT_REDIRECTED }, { "ASK", FAULT_REDIRECTED },
        { "REDIRECT", FAULT_REDIRECTED },
    };
    struct fault fault = { .kind = FAULT_REJECTED, .cause = cause_of(error.p, error.n) };
    for (size_t i = 0; i < error.n && i + 1 < sizeof(fault.code) && error.p[i] != ' '; i++)
        fault.code[i] = error.p[i];
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++)
        if (strcmp(fault.code, kinds[i].code) == 0)
            fault.kind = kinds[i].kind;
    (void)snprintf(fault.text, sizeof(fault.text), "%s: %.*s", address,
                   (int)(error.n < sizeof(fault.text) ? error.n : sizeof(fault.text)), error.p);
    return fault;
}
