/* SCAN inside a transaction, which has locked all slots. The cursors are the same as elsewhere on the gateway port.
 *
 * OP_SCAN gets the cursor and the limits of struct gateway_scan, or nothing at first. It replies with an error, or with
 * the slot at which the whole scan ends, followed by the output of gateway_scan_run.
 *
 * COUNT is a hint, and every call costs a round trip. So each SCAN that continues the previous one examines twice as
 * many keys. The shard also limits the matches, because scripts pass a page to unpack, which fails at 8,000 values.
 * Older shards ignore the growth. */
#include "cluster/cluster.h"
#include "common/num.h"
#include "common/sizes.h"
#include "server/base/parts.h"
#include "server/drivers/cluster/cluster.h"
#include "server/gateway/classes/upcalls.h"
#include "server/gateway/program/interpreter.h"

enum {
    RANGES_MAX = 64, /* per call */
    COUNT_DEFAULT = 10,
    GROWN_COUNT_MAX = 10000,
    GROWN_MATCHES_MAX = 1000,
};

static uint64_t slot_of(uint64_t cursor)
{
    return cursor >> GATEWAY_CURSOR_SLOT_SHIFT;
}

void scan_own_range(struct call *c, struct bytes data)
{
    const struct cluster *machine = cluster_driver_machine(node_cluster(c->node));
    struct decoder d = { .rest = data };
    struct gateway_scan scan;
    if (command_routing(c->cmd) != ROUTING_CURSOR || !gateway_scan_parse(c, &scan))
        return;
    if (data.n) {
        scan.cursor = decode_number(&d, UINT64_MAX);
        scan.count = decode_number(&d, INT64_MAX);
    }
    if (d.rest.n) {
        scan.grown_count = decode_number(&d, GROWN_COUNT_MAX);
        scan.matches = decode_number(&d, GROWN_MATCHES_MAX);
    }
    reply_int(c, scan.end_slot);
    uint64_t end = slot_of(scan.cursor);
    while (end < scan.end_slot && cluster_owner(machine, (unsigned)end) == cluster_myself(machine))
        end++;
    if (end > slot_of(scan.cursor)) {
        scan.end_slot = (unsigned)end;
        gateway_scan_run(c, &scan);
        return;
    }
    reply_int(c, (int64_t)scan.count);
    reply_array(c, 2);
    reply_bulk(c, arena_printf(c->arena, "%llu", (unsigned long long)scan.cursor));
    reply_array(c, 0);
}

struct page {
    uint64_t end_slot, count, cursor;
    int64_t keys_n;
    struct bytes keys;
};

static struct page page_of(struct bytes reply)
{
    struct page page = { .end_slot = (uint64_t)token_take(&reply).n };
    page.count = (uint64_t)token_take(&reply).n;
    (void)token_take(&reply);
    if (!num_parse_u64(token_take(&reply).text, &page.cursor) || page.end_slot > KEY_SLOTS)
        page.end_slot = 0;
    page.keys_n = token_take(&reply).n;
    page.keys = reply;
    return page;
}

static void merge_pages(const struct result *result, struct buf *out)
{
    char text[NUM_I64_MAX];
    struct page last = page_of(result->parts[result->n - 1]);
    int64_t keys_n = 0;
    for (int i = 0; i < result->n; i++)
        keys_n += page_of(result->parts[i]).keys_n;
    token_put(out, '*', 2);
    token_put_bulk(out, bytes_of(text, num_format_u64(text, gateway_cursor_to_client(last.cursor, last.end_slot))));
    token_put(out, '*', keys_n);
    for (int i = 0; i < result->n; i++)
        (void)buf_append(out, page_of(result->parts[i]).keys);
}

static struct bytes ask_owner(struct run *r, const struct instruction *in, struct gateway_scan scan)
{
    struct bytes reply;
    struct buf data = BUF_INIT(BUF_UNLIMITED);
    encode_number(&data, scan.cursor);
    encode_number(&data, scan.count);
    if (scan.grown_count) {
        encode_number(&data, scan.grown_count);
        encode_number(&data, scan.matches);
    }
    run_queue(r, run_shard_of(r, (unsigned)slot_of(scan.cursor)), OP_SCAN, in->argc, in->argv, buf_bytes(&data),
              &reply);
    buf_done(&data);
    run_flush(r);
    return reply;
}

/* The shard reports invalid options. */
static uint64_t requested_count(const struct instruction *in)
{
    int64_t count = COUNT_DEFAULT;
    for (int i = 2; i + 1 < in->argc; i += 2)
        if (bytes_is(in->argv[i], "count") && (!num_parse_i64(in->argv[i + 1], &count) || count < 1))
            return 1;
    return (uint64_t)count;
}

/* `grown_count` is 0 in the result unless the request continues the run's previous SCAN. */
static struct gateway_scan plan_scan(struct run *r, const struct instruction *in)
{
    struct gateway_scan scan = { .count = requested_count(in), .matches = GROWN_MATCHES_MAX };
    uint64_t cursor;
    if (r->version >= 2 && r->scan_cursor && num_parse_u64(in->argv[1], &cursor) && cursor == r->scan_cursor &&
        scan.count < GROWN_COUNT_MAX) {
        scan.cursor = gateway_cursor_from_client(cursor);
        scan.grown_count = least(2 * r->scan_count, GROWN_COUNT_MAX);
    }
    r->scan_count = least(scan.grown_count > scan.count ? scan.grown_count : scan.count, GROWN_COUNT_MAX);
    return scan;
}

struct result *interpret_scan(struct run *r, const struct instruction *in)
{
    struct result *result = result_new(r, in, RANGES_MAX);
    struct gateway_scan scan = plan_scan(r, in);
    result->parts[0] = scan.grown_count ? ask_owner(r, in, scan) : run_ask(r, RUN_COORDINATOR, OP_SCAN, in);
    result->merge = token_is_error(result->parts[0]) ? NULL : merge_pages;
    for (result->n = 1;; result->n++) {
        struct page page = page_of(result->parts[result->n - 1]);
        r->scan_cursor = gateway_cursor_to_client(page.cursor, page.end_slot);
        scan.matches = excess(scan.matches, (size_t)page.keys_n);
        if (result->n == RANGES_MAX || !page.count || !r->scan_cursor || (scan.grown_count && !scan.matches))
            return result;
        scan.cursor = page.cursor;
        scan.count = scan.grown_count ? 1 : page.count;
        scan.grown_count = scan.grown_count ? least(page.count, GROWN_COUNT_MAX) : 0;
        result->parts[result->n] = ask_owner(r, in, scan);
    }
}
