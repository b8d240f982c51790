/* The merge rules (see merge.h). Each rule consumes `in`, which is a copy of the array of replies. */
#include "server/gateway/merge.h"

#include <stdlib.h>

#include "common/crc64.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/sha.h"
#include "common/text.h"
#include "server/gateway/tokens.h"

struct merging {
    int argc;
    const struct bytes *argv;
    struct bytes *in;
    size_t n;
    struct buf *out;
};

struct bytes merge_text_of(struct bytes reply)
{
    struct resp_token t = token_peek(reply);
    size_t skip = strlen("txt:");
    return t.kind == '=' && t.text.n >= skip ? bytes_of(t.text.p + skip, t.text.n - skip) : t.text;
}

void merge_put_text(struct buf *out, struct bytes like_reply, struct bytes text)
{
    if (token_peek(like_reply).kind != '=') {
        token_put_bulk(out, text);
        return;
    }
    (void)buf_printf(out, "=%zu\r\ntxt:", text.n + strlen("txt:"));
    (void)buf_append(out, text);
    (void)buf_append_str(out, "\r\n");
}

/* ---- general rules ---- */

static void merge_first(struct merging *m)
{
    (void)buf_append(m->out, m->in[0]);
}

/* If all nodes fail, NOTBUSY is the least informative error: another node may have said UNKILLABLE. */
static void merge_any(struct merging *m)
{
    struct bytes best = m->in[0];
    for (size_t i = 1; i < m->n && token_is_error(best); i++)
        if (!token_is_error(m->in[i]) || memmem(best.p, best.n, "-NOTBUSY", strlen("-NOTBUSY")))
            best = m->in[i];
    (void)buf_append(m->out, best);
}

static void merge_integers(struct merging *m, enum command_merge rule)
{
    while (m->in[0].n) {
        const char *start = m->in[0].p;
        struct resp_token t = token_take(&m->in[0]);
        for (size_t i = 1; i < m->n; i++) {
            int64_t other = token_take(&m->in[i]).n;
            if (rule == MERGE_SUM)
                t.n = (int64_t)((uint64_t)t.n + (uint64_t)other);
            else if (rule == MERGE_MIN ? other < t.n : other > t.n)
                t.n = other;
        }
        if (t.kind == ':')
            token_put(m->out, ':', t.n);
        else
            (void)buf_append(m->out, bytes_of(start, t.used));
    }
}

static void merge_concat(struct merging *m)
{
    if (token_peek(m->in[0]).kind == '*') {
        uint64_t total = 0;
        for (size_t i = 0; i < m->n; i++)
            total += (uint64_t)token_take(&m->in[i]).n;
        token_put(m->out, '*', (int64_t)total);
        for (size_t i = 0; i < m->n; i++)
            (void)buf_append(m->out, m->in[i]);
        return;
    }
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < m->n; i++)
        (void)buf_append(&text, merge_text_of(m->in[i]));
    merge_put_text(m->out, m->in[0], buf_bytes(&text));
    buf_done(&text);
}

static int by_bytes(const void *a, const void *b)
{
    return bytes_cmp(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void merge_union(struct merging *m)
{
    struct buf list = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < m->n; i++) {
        for ((void)token_take(&m->in[i]); m->in[i].n;) {
            struct bytes element = token_take(&m->in[i]).text;
            (void)buf_append(&list, bytes_of(&element, sizeof(element)));
        }
    }
    struct bytes *all = (void *)list.p;
    size_t n = list.n / sizeof(*all), distinct = 0;
    if (n)
        qsort(all, n, sizeof(*all), by_bytes);
    for (size_t i = 0; i < n; i++)
        if (distinct == 0 || !bytes_eq(all[i], all[distinct - 1]))
            all[distinct++] = all[i];
    token_put(m->out, '*', (int64_t)distinct);
    for (size_t i = 0; i < distinct; i++)
        token_put_bulk(m->out, all[i]);
    buf_done(&list);
}

/* ---- rules for single commands ---- */

/* The replies are the only source of randomness, because a recovered transaction must choose the same key. */
static void merge_random_key(struct merging *m)
{
    size_t found = 0;
    uint64_t random = 0;
    for (size_t i = 0; i < m->n; i++) {
        random = crc64(random, m->in[i]);
        if (!token_peek(m->in[i]).null)
            m->in[found++] = m->in[i];
    }
    (void)buf_append(m->out, m->in[found ? random % found : 0]);
}

/* The time is the second element of an entry of SLOWLOG, and the last one of an entry of ACL LOG. A session
 * puts a more precise time before the entry. */
static int64_t log_entry_time(struct bytes entry)
{
    if (token_peek(entry).kind == ':')
        return token_peek(entry).n;
    int64_t elements = token_take(&entry).n;
    for (int64_t skip = token_peek(entry).kind == ':' ? 1 : elements - 1; skip > 0 && entry.n; skip--)
        (void)token_take_value(&entry);
    return token_peek(entry).n;
}

/* Each log has its newest entry first. */
static void merge_logs(struct merging *m)
{
    int64_t wanted = 10, total = 0;
    if (m->argc > 2 && !num_parse_i64(m->argv[2], &wanted)) { /* ACL LOG RESET */
        merge_first(m);
        return;
    }
    struct buf entries = BUF_INIT(BUF_UNLIMITED);
    for (size_t i = 0; i < m->n; i++)
        (void)token_take(&m->in[i]);
    for (; total != wanted; total++) {
        struct bytes *newest = NULL;
        for (size_t i = 0; i < m->n; i++)
            if (m->in[i].n && (!newest || log_entry_time(m->in[i]) > log_entry_time(*newest)))
                newest = &m->in[i];
        if (!newest)
            break;
        if (token_peek(*newest).kind == ':')
            (void)token_take(newest);
        (void)buf_append(&entries, token_take_value(newest));
    }
    token_put(m->out, '*', total);
    (void)buf_append(m->out, buf_bytes(&entries));
    buf_done(&entries);
}

/* Sessions list their patterns, while the steps of a transaction only count them. */
static void merge_pattern_count(struct merging *m)
{
    if (token_peek(m->in[0]).kind == ':') {
        merge_integers(m, MERGE_SUM);
        return;
    }
    struct buf patterns = BUF_INIT(BUF_UNLIMITED);
    merge_union(&(struct merging){ .in = m->in, .n = m->n, .out = &patterns });
    token_put(m->out, ':', token_peek(buf_bytes(&patterns)).n);
    buf_done(&patterns);
}

/* Prefers a node on which a function is running, which is the value of the first field. */
static void merge_function_stats(struct merging *m)
{
    for (size_t i = 1; i < m->n; i++) {
        struct bytes fields = m->in[i];
        (void)token_take(&fields);
        (void)token_take(&fields);
        if (!token_peek(fields).null)
            m->in[0] = m->in[i];
    }
    merge_first(m);
}

/* The digest of a missing key is all zeros, so the greatest digest is that of the key's owner. */
static void merge_value_digests(struct merging *m)
{
    while (m->in[0].n) {
        struct bytes greatest = BYTES("");
        for (size_t i = 0; i < m->n; i++) {
            const char *start = m->in[i].p;
            struct bytes token = bytes_of(start, token_take(&m->in[i]).used);
            greatest = bytes_cmp(token, greatest) > 0 ? token : greatest;
        }
        (void)buf_append(m->out, greatest);
    }
}

/* Each node lists its databases: null if one is empty, and otherwise the XOR of its keys' digests. */
static void merge_digests(struct merging *m)
{
    unsigned char total[SHA1_BYTES] = { 0 };
    for (size_t i = 0; i < m->n; i++)
        (void)token_take(&m->in[i]);
    for (uint32_t db = 0; m->in[0].n; db++) {
        const char number[] = { (char)(db >> 24), (char)(db >> 16), (char)(db >> 8), (char)db };
        for (size_t i = 0, parts = 0; i < m->n; i++) {
            struct bytes part = token_take(&m->in[i]).text;
            if (part.n != SHA1_BYTES)
                continue;
            if (parts++ == 0)
                digest_mix(total, bytes_of(number, sizeof(number)));
            for (size_t k = 0; k < SHA1_BYTES; k++)
                total[k] ^= (unsigned char)part.p[k];
        }
    }
    char text[2 * SHA1_BYTES];
    text_hex(text, total, sizeof(total));
    (void)buf_printf(m->out, "+%.*s\r\n", (int)sizeof(text), text);
}

static void merge_custom(const struct command_entry *cmd, struct merging *m)
{
    if (command_is(cmd, "info"))
        merge_info(&(struct merge_info){ .replies = m->in, .n = m->n }, m->out);
    else if (command_is(cmd, "randomkey"))
        merge_random_key(m);
    else if (command_is(cmd, "debug"))
        (bytes_is(m->argv[1], "digest") ? merge_digests : merge_value_digests)(m);
    else if (command_is(cmd->parent, "function"))
        merge_function_stats(m);
    else if (command_is(cmd->parent, "pubsub"))
        merge_pattern_count(m);
    else
        merge_logs(m);
}

/* ---- choosing the rule ---- */

static enum command_merge rule_of_debug(struct bytes subcommand)
{
    static const struct {
        const char *name;
        enum command_merge rule;
    } rules[] = {
        { "digest", MERGE_CUSTOM },
        { "digest-value", MERGE_CUSTOM },
        { "htstats-key", MERGE_ANY },
        { "listpack", MERGE_ANY },
        { "object", MERGE_ANY },
        { "quicklist", MERGE_ANY },
        { "sdslen", MERGE_ANY },
        { "compact", MERGE_MIN },
        { "loadaof", MERGE_FIRST },
        { "pause-cron", MERGE_FIRST },
        { "populate", MERGE_FIRST },
        { "reload", MERGE_FIRST },
        { "set-active-expire", MERGE_FIRST },
        { "set-disable-deny-scripts", MERGE_FIRST },
        { "set-skip-checksum-validation", MERGE_FIRST },
    };
    for (size_t i = 0; i < sizeof(rules) / sizeof(*rules); i++)
        if (bytes_is(subcommand, rules[i].name))
            return rules[i].rule;
    return MERGE_NONE;
}

enum command_merge merge_rule(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    if (command_is(cmd, "debug"))
        return rule_of_debug(argv[1]);
    if (strcmp(cmd->full_name, "client|kill") == 0)
        return argc == 3 ? MERGE_ANY : MERGE_SUM;
    return cmd->row->merge;
}

void merge_replies(const struct command_entry *cmd, int argc, const struct bytes *argv, const struct bytes *replies,
                   size_t n, struct buf *out)
{
    enum command_merge rule = merge_rule(cmd, argc, argv);
    for (size_t i = 0; i < n && rule != MERGE_ANY; i++) {
        if (token_is_error(replies[i])) {
            (void)buf_append(out, replies[i]);
            return;
        }
    }
    struct merging m = { argc, argv, mem_dup(replies, n * sizeof(*replies)), n, out };
    switch (rule) {
    case MERGE_NONE:
    case MERGE_BY_KEY:
    case MERGE_FIRST:
        merge_first(&m);
        break;
    case MERGE_ANY:
        merge_any(&m);
        break;
    case MERGE_SUM:
    case MERGE_MIN:
    case MERGE_MAX:
        merge_integers(&m, rule);
        break;
    case MERGE_CONCAT:
        merge_concat(&m);
        break;
    case MERGE_UNION:
        merge_union(&m);
        break;
    case MERGE_CUSTOM:
        merge_custom(cmd, &m);
        break;
    }
    mem_free(m.in);
}
