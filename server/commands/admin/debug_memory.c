/* DEBUG's subcommands about memory: the allocator's settings, what strings and clients take, a leak on request. */
#include "server/commands/admin/debug_cmd.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/memory/relocate.h"
#include "common/memory/blob.h"
#include "server/clients/client_evict.h"
#include "server/base/options.h"
#include "server/base/parts.h"

/* MALLCTL key [value], for the integers and the strings of jemalloc. */
void debug_mallctl(struct call *c)
{
    struct buf out = BUF_INIT(4096);
    char *key = (char *)arena_printf(c->arena, "%.*s", (int)c->argv[2].n, c->argv[2].p).p;
    char *value = c->argc > 3 ? (char *)arena_printf(c->arena, "%.*s", (int)c->argv[3].n, c->argv[3].p).p : NULL;
    bool text = arg_is(c, 1, "mallctl-str");
    int64_t number = 0;
    int r = text ? mem_ctl_string(key, value, &out) : mem_ctl_number(key, value, &number);
    if (r < 0)
        resp_errorf(c->w, "ERR %s", strerror(-r));
    else if (text)
        reply_bulk(c, out.n ? buf_bytes(&out) : BYTES(""));
    else
        reply_int(c, number);
    buf_done(&out);
}

/* SDSLEN key: in Redis' words. A key is a part of its entry, as is a short string: neither has room left nor, for the
 * string, memory of its own. */
void debug_sdslen(struct call *c)
{
    struct entry *e = ks_find(c->db, c->argv[2], KS_ASIDE);
    if (!e) {
        reply_error(c, err_no_key);
        return;
    }
    if (entry_type(e) != TYPE_STRING || entry_encoding(e) == ENC_INT) {
        reply_error(c, "ERR Not an sds encoded string.");
        return;
    }
    const struct blob *b = entry_blob(e);
    size_t value = b ? blob_allocated(b) : 0;
    char text[256];
    snprintf(text, sizeof(text),
             "key_sds_len:%zu, key_sds_avail:0, key_zmalloc: %zu, val_sds_len:%zu, val_sds_avail:%zu, val_zmalloc: %zu",
             entry_key(e).n, entry_memory(e, 0) - value, entry_string_len(e), b ? b->cap - b->n : 0, value);
    resp_simple_str(c->w, text);
}

/* COMPACT steps: lets tests interleave commands with a round that moves everything. */
void debug_compact(struct call *c)
{
    int64_t steps;
    if (!arg_i64(c, 2, &steps))
        return;
    bool over = false;
    relocate_set_scope(RELOCATE_EVERYTHING);
    for (; steps > 0 && !over; steps--)
        over = ks_defrag_step(c->ks, clock_monotonic_us, 0);
    relocate_set_scope(RELOCATE_SLABS);
    reply_int(c, over);
}

/* LEAK string: memory that nothing will free. It stays reachable, so that checkers of leaks see only those not asked
 * for. */
void debug_leak(struct call *c)
{
    static struct leak {
        struct leak *before;
        char text[];
    } *last;
    struct leak *leak = mem_try_alloc(sizeof(*leak) + c->argv[2].n);
    if (!leak) {
        reply_error(c, err_no_memory);
        return;
    }
    leak->before = last;
    memcpy(leak->text, c->argv[2].p, c->argv[2].n);
    last = leak;
    reply_ok(c);
}

/* CLIENT-EVICTION: how many clients of which size there are that maxmemory-clients may close. */
void debug_client_eviction(struct call *c)
{
    if (node_options(c->node)->client.maxmemory_clients == 0) {
        reply_error(c, "ERR maxmemory-clients is disabled.");
        return;
    }
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    clients_evict_describe(node_clients(c->node), &text);
    resp_verbatim(c->w, "txt", buf_bytes(&text));
    buf_done(&text);
}
