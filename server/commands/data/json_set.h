/* Setting one path, which JSON.SET and JSON.MERGE (json_set.c) share with JSON.MSET (json_mset.c). */
#pragma once

#include "server/commands/data/json_cmd.h"

enum json_condition { JSON_ALWAYS, JSON_IF_MISSING, JSON_IF_PRESENT };
enum json_outcome { JSON_FAILED, JSON_SKIPPED, JSON_CHANGED }; /* JSON_FAILED has sent an error reply. */

struct json_setting {
    struct json_budget *budget;
    enum json_condition condition;
    bool merges, is_rounded;
    bool is_one_of_several;

    /* json_plan_setting sets the rest. */
    struct doc_path path;
    struct doc_text value;
    size_t value_bytes;
    struct doc_parsing facts; /* of the value */
    struct doc_query query;
    struct doc_editing editing;
    bool changed, removes_ttl;
};

/* Plans the change for the path and the value in `arguments`. `e` is the key, and `newer` is a text that takes the
 * place of its document, or empty. Whatever the outcome, the caller must call json_setting_done. */
enum json_outcome json_plan_setting(struct json_setting *, const struct bytes *arguments, struct entry *e,
                                    struct bytes newer);
void json_setting_done(struct json_setting *, struct entry *e); /* `e` is the key now */

void cmd_json_mset(struct call *);
