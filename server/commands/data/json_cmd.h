/* What the files of the JSON commands share. docs/reference/json.md describes the commands. */
#pragma once

#include "server/base/call.h"
#include "server/types/doc_edit.h"

#define JSON_READS  (CMD_JSON | CMD_READ)
#define JSON_WRITES (CMD_JSON | CMD_WRITE)
#define JSON_GROWS  (JSON_WRITES | CMD_DENY_OOM)

/* Applications match the beginnings of these errors. */
#define JSON_NO_KEY  "ERR could not perform this operation on a key that doesn't exist"
#define JSON_NO_PATH "ERR Path does not exist"

/* The time and memory that one command may use, however many keys, paths and matches it has. A command from a master
 * has no limits. */
struct json_budget {
    struct call *c;
    int64_t work_done;
    size_t input_bytes; /* of the documents, each counted once, and of the values */
    size_t room;        /* how much larger than its inputs the results may be, because of maxmemory */
    bool lacks_room;    /* `room` has decided the last limit of json_size_limit */
};

void json_budget_init(struct json_budget *, struct call *);
/* Adds the work of one path. Returns an error if the command has exceeded the limit, or NULL. */
const char *json_charge(struct json_budget *, int64_t work);
/* Returns `limit`, or less if a result that is built from `given` bytes of input would not fit in maxmemory. */
size_t json_size_limit(struct json_budget *, size_t limit, size_t given);
void json_reply_error(const struct json_budget *, const char *error); /* of a query or of json_charge */

/* A path in the document of one key. */
struct json_target {
    struct json_budget budget;
    struct doc_path path;
    struct entry *entry; /* NULL if the key is missing */
    struct doc_query query;
};

/* The functions that return bool have sent an error reply if they return false. */

bool json_parse_path(struct call *, struct bytes text, struct doc_path *ret);
bool json_parse_value(struct call *, struct bytes text, struct doc_text *out, struct doc_parsing *ret_facts);
bool json_find_key(struct call *, struct bytes key, struct entry **ret_entry);

/* Begins a query of the entry's document, or of `text` if `e` is NULL. */
void json_begin_query(const struct json_budget *, struct doc_query *, struct entry *e, struct bytes text);
void json_end_query(const struct call *, struct doc_query *, struct entry *e); /* `e` may be NULL */
/* Sends the query's error, if it has one. That includes a request from a server on which it may have had another
 * result. */
bool json_check(const struct json_budget *, const struct doc_query *);
/* Evaluates the path in argv[path_at] on the key. If that argument is missing or `path_at` is 0, it is the legacy
 * root. Whatever the result, the caller must call json_close, which also accepts a zeroed target. */
bool json_open(struct json_target *, struct call *, int path_at);
void json_close(struct json_target *);

/* ---- writes (json_store.c) ---- */

/* Returns an editing with the size limit of a changed document. `value_bytes` is the size of the command's values. */
struct doc_editing json_begin_editing(struct json_budget *, struct doc_query *, size_t value_bytes);
/* Prepares the matches for doc_edit, and notes nested ones as a difference from those dialects. */
bool json_sort(struct doc_query *, unsigned dialects);
bool json_fits_depth(struct doc_query *, size_t match, unsigned levels); /* fails the query, and sends no reply */
/* Applies the editing to the document in argv[1], which `entry` points to before and after. It announces nothing. */
bool json_store(struct call *, struct entry **entry, struct doc_editing *);
/* Call it after the last doc_apply of a command. Returns the entry, which may have moved. */
struct entry *json_finish_splices(struct call *, struct bytes key, struct entry *);
/* These replicate a result instead of the request, for a query that is special. The second needs a static path. */
void json_replicate_document(struct call *, const struct entry *);
void json_replicate_value(struct call *, struct bytes path, struct bytes value);
