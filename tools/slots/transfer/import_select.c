/* The keys and databases that --match and --db select, on both sides (see import.h). */
#include <stdlib.h>

#include "common/glob.h"
#include "import.h"

int import_target_db(const struct import *im, int db)
{
    return database_map_find(&im->o->databases, db);
}

int import_source_db(const struct import *im, int db)
{
    const struct database_map *map = &im->o->databases;
    for (int i = 0; i < map->n; i++)
        if (map->to[i] == db)
            return map->from[i];
    return map->n ? -1 : db;
}

bool import_selects(const struct import *im, int db, struct bytes key)
{
    return import_target_db(im, db) >= 0 && (!im->o->match || glob_match(bytes_of_str(im->o->match), key));
}

int import_last_target_db(struct import *im)
{
    int last = im->o->databases.n ? 0 : masters_last_db(im->source);
    for (int i = 0; i < im->o->databases.n; i++)
        last = im->o->databases.to[i] > last ? im->o->databases.to[i] : last;
    return last;
}

uint64_t import_count(struct fleet *f, int db, const char *field)
{
    uint64_t sum = 0;
    char name[16], line[256];
    (void)snprintf(name, sizeof(name), "db%d", db);
    EACH_MASTER(f, m) {
        info_copy(m->info, name, line, sizeof(line));
        const char *at = strstr(line, field);
        sum += at && at[strlen(field)] == '=' ? strtoull(at + strlen(field) + 1, NULL, 10) : 0;
    }
    return sum;
}

uint64_t import_source_keys(struct import *im)
{
    uint64_t keys = 0;
    for (int db = masters_last_db(im->source); db >= 0; db--)
        keys += import_target_db(im, db) >= 0 ? import_count(im->source, db, "keys") : 0;
    return keys;
}

bool import_scan_target(struct import *im, page_visitor *visit, void *context)
{
    int last = masters_last_db(im->target);
    EACH_MASTER(im->target, m) {
        for (int db = 0; db <= last && m->slots; db++)
            if (import_source_db(im, db) >= 0 && !keys_scan(m, db, im->o->match, visit, context))
                return false;
    }
    return true;
}

static bool count_page(void *context, const struct keyset *page)
{
    *(uint64_t *)context += page->n;
    return true;
}

uint64_t import_target_keys(struct import *im)
{
    uint64_t keys = 0;
    if (im->o->match)
        (void)import_scan_target(im, count_page, &keys);
    for (int db = masters_last_db(im->target); db >= 0 && !im->o->match; db--)
        keys += import_source_db(im, db) >= 0 ? import_count(im->target, db, "keys") : 0;
    return keys;
}

struct tally {
    uint64_t keys, enough;
};

static bool tally_page(void *context, const struct keyset *page)
{
    struct tally *t = context;
    t->keys += page->n;
    return t->keys < t->enough;
}

uint64_t import_source_matches(struct import *im, uint64_t enough)
{
    struct tally t = { .enough = enough };
    for (int i = 0; i < im->n; i++)
        for (int db = masters_last_db(im->source); db >= 0; db--)
            if (import_target_db(im, db) >= 0 && !keys_scan(im->shards[i].reader, db, im->o->match, tally_page, &t))
                return t.keys;
    return t.keys;
}

static bool delete_page(void *context, const struct keyset *page)
{
    struct loader *l = context;
    for (size_t i = 0; i < page->n; i++)
        if (!loader_delete(l, page->items[i].db, page->items[i].key))
            return false;
    return sender_drain(l->sender);
}

static bool delete_database(struct import *im, int db)
{
    EACH_MASTER(im->target, m) {
        if (m->slots && !(im->o->match ? keys_scan(m, db, im->o->match, delete_page, &im->loader)
                                       : member_do(m, "SELECT %d", db) && member_do(m, "FLUSHDB ASYNC")))
            return false;
    }
    return true;
}

bool import_delete(struct import *im, int source_db)
{
    if (!sender_drain(im->loader.sender) || !masters_update_info(im->target))
        return false;
    for (int db = masters_last_db(im->target); db >= 0; db--) {
        int from = import_source_db(im, db);
        if (from >= 0 && (source_db == ALL_DATABASES || source_db == from) && !delete_database(im, db))
            return false;
    }
    return masters_update_info(im->target);
}
