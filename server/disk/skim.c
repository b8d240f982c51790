/* See skim.h. */
#include "server/disk/skim.h"

#include "common/memory/alloc.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/disk/loading.h"
#include "server/persist/rdb_loading.h"
#include "server/request/functions.h"

struct skim {
    struct node *node;
    struct rdb_loading *load;
    struct functions *functions; /* the file's functions, to detect duplicates; or NULL */
};

static bool check_function(void *ctx, struct bytes source, char *reason, size_t reason_max)
{
    struct skim *s = ctx;
    return loading_add_function(s->node, &s->functions, source, reason, reason_max);
}

struct skim *skim_new(struct node *node)
{
    const struct options *o = node_options(node);
    struct skim *s = mem_zalloc(sizeof(*s));
    struct rdb_loading_options lo = {
        .rdb = { .limits = &o->types,
                 .function = check_function,
                 .function_ctx = s,
                 .skip_foreign = o->persist.rdb_skip_unsupported_keys,
                 .onto = true,
                 .skim = true },
    };
    s->node = node;
    s->load = rdb_loading_pushed(node_keyspace(node), &lo);
    return s;
}

void skim_free(struct skim *s)
{
    if (!s)
        return;
    rdb_loading_free(s->load);
    functions_free(s->functions);
    mem_free(s);
}

void skim_add(struct skim *s, struct bytes b)
{
    size_t used;
    if (b.n && rdb_loading_state(s->load) == RDB_LOADING_HUNGRY)
        (void)rdb_loading_push(s->load, b, &used);
}

const struct rdb_load_report *skim_end(struct skim *s)
{
    if (rdb_loading_state(s->load) == RDB_LOADING_HUNGRY)
        (void)rdb_loading_push_end(s->load);
    return rdb_loading_report(s->load);
}
