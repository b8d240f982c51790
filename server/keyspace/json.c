/* See json.h. */
#include "server/keyspace/json.h"

#include "server/keyspace/inner.h"
#include "server/types/doc_index.h"

struct doc_large *entry_large_json(const struct entry *e)
{
    return head_form(e) == FORM_LARGE_JSON ? pointer_at(value_at(e)) : NULL;
}

struct blob *entry_json_blob(const struct entry *e)
{
    struct doc_large *large = entry_large_json(e);
    return large ? doc_store_close(&large->store) : entry_blob(e);
}

struct doc_large *ks_json_open(struct db *db, struct entry *e, bool may_allocate)
{
    if (!entry_has_pointer(e) || db->ks->scans_json)
        return NULL;
    struct blob *text = entry_blob(e);
    if (!text)
        return entry_large_json(e);
    if (text->n < DOC_INDEXED_MIN || !may_allocate)
        return NULL;
    struct doc_large *large = doc_large_new(text);
    large->counted_bytes = blob_allocated(text);
    memcpy(value_at(e), (const void *)&large, sizeof(struct doc_large *));
    head_set_form(e, FORM_LARGE_JSON);
    return large;
}

void ks_json_recount(struct db *db, struct entry *e)
{
    struct doc_large *large = entry_large_json(e);
    if (!large || large->counted_bytes == doc_large_memory(large))
        return;
    struct table *table = db_locate(db, e).table;
    db_weigh(db, table, e, -1);
    large->counted_bytes = doc_large_memory(large);
    db_weigh(db, table, e, 1);
}

void ks_set_json_index(struct keyspace *ks, bool on)
{
    ks->scans_json = !on;
}
