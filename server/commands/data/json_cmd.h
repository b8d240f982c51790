/* What the files of the JSON commands share. docs/reference/json.md describes the commands. */
#pragma once

#include "server/base/call.h"
#include "server/types/doc_query.h"

#define JSON_READS  (CMD_JSON | CMD_READ)
#define JSON_WRITES (CMD_JSON | CMD_WRITE)
#define JSON_GROWS  (JSON_WRITES | CMD_DENY_OOM)

/* Applications match the beginnings of these errors. */
#define JSON_NO_KEY  "ERR could not perform this operation on a key that doesn't exist"
#define JSON_NO_PATH "ERR Path does not exist"

/* A path in the document of one key. */
struct json_target {
    struct call *c;
    struct doc_path path;
    struct entry *entry; /* NULL if the key is missing */
    struct doc_query query;
};

/* Each path of JSON.GET and JSON.MSET scans its document again, so all of them together have a limit too. */
struct json_budget {
    int64_t work_done;
    size_t input_bytes; /* of the documents, each counted once, and of the values */
};

/* Adds the work of one path. Returns an error if the command has exceeded the limit, or NULL. */
const char *json_charge(const struct call *, struct json_budget *, int64_t work);

/* The functions that return bool have sent an error reply if they return false. */

bool json_parse_path(struct call *, struct bytes text, struct doc_path *ret);
bool json_parse_value(struct call *, struct bytes text, struct doc_text *out, unsigned *ret_depth);
bool json_find_key(struct call *, struct bytes key, struct entry **ret_entry);
bool json_check(struct call *, const struct doc_query *); /* sends the query's error, if it has one */
void json_begin_query(const struct call *, struct doc_query *, struct bytes text);
/* Evaluates the path in argv[path_at] on the key. If that argument is missing or `path_at` is 0, it is the legacy
 * root. Whatever the result, the caller must end the query. */
bool json_open(struct json_target *, struct call *, int path_at);

struct bytes json_text_of(const struct entry *);
struct doc_text json_new_document(const struct call *, size_t old_size); /* has the size limit of a changed document */
/* Returns false if the request comes from a server on which it may have had another result. */
bool json_has_same_meaning(struct call *, const struct doc_query *);
/* Prepares the matches for doc_edit, and notes nested ones as a difference from those dialects. */
bool json_sort(struct doc_query *, unsigned dialects);
bool json_fits_depth(struct doc_query *, size_t match, unsigned levels); /* fails the query, and sends no reply */
/* Stores the text as the document in argv[1], and announces the change. */
bool json_store(struct json_target *, const struct doc_text *, const char *event);
