/* INFO of a cluster as one standalone master (see merge.h). The result has the sections of the first node, and in each
 * section the fields of all nodes. The row of a field (common/stat.h) says how to merge it. */
#include "server/gateway/merge.h"

#include "common/glob.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/stat.h"
#include "common/text.h"

struct section {
    const struct merge_info *info;
    struct bytes *texts;  /* of each contributing node */
    struct bytes *values; /* of the current field; `p` is NULL if a node lacks it */
    struct bytes *parts;  /* of the current part of a field such as "keys=1,expires=0" */
    size_t n;
    size_t masters, all; /* In the section Stats, `n` is one of these for each field. Otherwise they are 0. */
    double previous; /* the last number written, which a *_human field repeats */
    struct buf *out;
};

static struct bytes cut(struct bytes *text, const char *separator)
{
    const char *end = text->n ? memmem(text->p, text->n, separator, strlen(separator)) : NULL;
    struct bytes head = end ? bytes_of(text->p, (size_t)(end - text->p)) : *text;
    *text = end ? bytes_of(end + strlen(separator), text->n - head.n - strlen(separator)) : bytes_of(NULL, 0);
    return head;
}

/* Returns what follows the name in a line that starts with it, up to `end`. The name includes its terminator. */
static struct bytes find(struct bytes text, struct bytes name, const char *end)
{
    for (size_t at = 0; at < text.n; at++) {
        const char *hit = memmem(text.p + at, text.n - at, name.p, name.n);
        if (!hit)
            break;
        at = (size_t)(hit - text.p);
        if (at == 0 || hit[-1] == '\n')
            return cut(&(struct bytes){ hit + name.n, text.n - at - name.n }, end);
    }
    return bytes_of(NULL, 0);
}

static bool parse_number(struct bytes value, double *ret)
{
    return value.n && num_parse_double(cut(&value, "%"), ret);
}

static double combine(enum stat_merge rule, const struct bytes *values, size_t n)
{
    double sum = 0, min = 0, max = 0, v;
    unsigned found = 0, nonzero = 0;
    for (size_t i = 0; i < n; i++) {
        if (!parse_number(values[i], &v))
            continue;
        min = !found || v < min ? v : min;
        max = !found || v > max ? v : max;
        sum += v;
        found++;
        nonzero += v != 0;
    }
    switch (rule) {
    case STAT_MIN:
        return min;
    case STAT_MAX:
        return max;
    case STAT_MEAN:
        return nonzero ? sum / nonzero : 0;
    case STAT_LIMIT:
        return nonzero == found ? sum : 0; /* One unlimited node makes the total unlimited. */
    default:
        return sum;
    }
}

/* A number keeps the format of `first`, which is one of the values. */
static void put_value(struct section *s, enum stat_merge rule, struct bytes first, const struct bytes *values)
{
    for (size_t i = 0; i < s->n && rule == STAT_WORST; i++)
        if (values[i].n && !bytes_is(values[i], "ok") && !bytes_is(values[i], "none"))
            first = values[i];
    if (!parse_number(first, &s->previous) || rule == STAT_ONE || rule == STAT_WORST || s->n == 1) {
        (void)buf_append(s->out, first);
    } else {
        struct bytes decimals = cut(&first, "%");
        (void)cut(&decimals, ".");
        s->previous = combine(rule, values, s->n);
        (void)buf_printf(s->out, "%.*f%s", (int)decimals.n, s->previous, first.p ? "%" : "");
    }
}

static void put_parts(struct section *s, const struct stat_row *row, struct bytes first)
{
    for (int part = 0; first.n; part += part + 1 < STAT_PARTS && row->merge[part + 1]) {
        struct bytes value = cut(&first, ","), name = cut(&value, "=");
        for (size_t i = 0; i < s->n; i++) {
            s->parts[i] = cut(&s->values[i], ",");
            (void)cut(&s->parts[i], "=");
        }
        (void)buf_printf(s->out, "%.*s%s", (int)name.n, name.p, value.p ? "=" : "");
        put_value(s, row->merge[part], value, s->parts);
        (void)buf_append_str(s->out, first.n ? "," : "");
    }
}

/* The run_id of the cluster is the XOR of its masters', so it changes when one of them restarts. */
static void put_run_id(struct section *s, struct bytes own)
{
    enum { DIGITS = 40 };
    static const char hex[] = "0123456789abcdef";
    const struct merge_info *m = s->info;
    unsigned char digits[DIGITS] = { 0 };
    for (size_t i = m->first_has_no_slots && m->n > 1; i < m->n; i++) {
        struct bytes id = find(merge_text_of(m->replies[i]), BYTES("run_id:"), "\r\n");
        for (size_t k = 0; k < id.n && k < DIGITS; k++)
            digits[k] ^= (id.p[k] <= '9' ? id.p[k] - '0' : id.p[k] - 'a' + 10) & 15;
    }
    for (size_t k = 0; k < DIGITS; k++)
        (void)buf_append_char(s->out, hex[digits[k]]);
    (void)buf_printf(s->out, "\r\ngateway_node_run_id:%.*s", (int)own.n, own.p);
}

static bool is_replaced(const struct merge_info *m, struct bytes name)
{
    if (bytes_is(name, "master_link_status"))
        return m->role || m->lacks_master;
    return m->role && (bytes_is(name, "master_host") || bytes_is(name, "master_port"));
}

/* Only one node counts each of these, usually the client's gateway. The other statistics would count a forwarded
 * request twice. */
static bool counts_clients(struct bytes field)
{
    static const char *const patterns[] = {
        "total_connections_received", "rejected_connections", "evicted_clients",         "pubsub_channels",
        "pubsub_patterns",            "acl_access_denied_*",  "client_*_disconnections", "total_error_replies",
    };
    for (size_t i = 0; i < sizeof(patterns) / sizeof(*patterns); i++)
        if (glob_match(bytes_of_str(patterns[i]), field))
            return true;
    return false;
}

/* Writes a line of one node, unless an earlier node has the same field. */
static void put_field(struct section *s, size_t node, struct bytes line)
{
    struct bytes name = cut(&line, ":");
    if (!line.p || is_replaced(s->info, name))
        return;
    if (s->all > s->masters)
        s->n = counts_clients(name) ? s->all : s->masters;
    for (size_t i = 0; i < s->n; i++) {
        s->values[i] = find(s->texts[i], bytes_of(name.p, name.n + 1), "\r\n");
        if (i < node && s->values[i].p)
            return;
    }
    struct bytes rest = name;
    const struct stat_row *row = stat_find(cut(&rest, "_human"));
    if (!row && s->n > 1) /* A newer node has a field whose rule is unknown here. Any value could be wrong. */
        return;
    enum stat_merge rule = row ? row->merge[0] : STAT_ONE;
    int64_t names = s->all && s->info->count_names ? s->info->count_names(name) : -1;
    char text[TEXT_MEMORY_MAX];
    (void)buf_append(s->out, bytes_of(name.p, name.n + 1));
    if (bytes_is(name, "redis_mode"))
        (void)buf_append_str(s->out, "standalone");
    else if (bytes_is(name, "run_id"))
        put_run_id(s, line);
    else if (bytes_is(name, "role") && s->info->role)
        (void)buf_append_str(s->out, s->info->role);
    else if (bytes_is(name, "role"))
        (void)buf_append_str(s->out, s->info->lacks_master ? "slave\r\nmaster_link_status:down" : "master");
    else if (names >= 0)
        (void)buf_printf(s->out, "%lld", (long long)names);
    else if (rule == STAT_ZERO)
        (void)buf_append_str(s->out, "0");
    else if (bytes_is(name, "tcp_port") && s->info->port)
        (void)buf_printf(s->out, "%d", s->info->port);
    else if (row && row->unit == STAT_HUMAN && rest.p && s->previous >= 0 && s->previous < (double)INT64_MAX)
        (void)buf_append(s->out, bytes_of(text, text_format_memory(text, (uint64_t)s->previous)));
    else if (rule != STAT_ONE && rule != STAT_WORST && memchr(line.p, '=', line.n))
        put_parts(s, row, line);
    else
        put_value(s, rule, line, s->values);
    (void)buf_append_str(s->out, "\r\n");
}

/* Returns INT64_MAX if there are no more lines. */
static int64_t first_database(struct bytes lines)
{
    int64_t db;
    (void)cut(&lines, "db");
    return lines.n && num_parse_i64(cut(&lines, ":"), &db) ? db : INT64_MAX;
}

/* Each node lists its databases in ascending order. */
static void put_databases(struct section *s)
{
    struct bytes *rest = mem_dup(s->texts, s->n * sizeof(*rest));
    for (;;) {
        size_t next = 0;
        for (size_t i = 1; i < s->n; i++)
            if (first_database(rest[i]) < first_database(rest[next]))
                next = i;
        if (!rest[next].n)
            break;
        put_field(s, next, cut(&rest[next], "\r\n"));
    }
    mem_free(rest);
}

static struct bytes replication_id(struct bytes reply)
{
    return find(merge_text_of(reply), BYTES("master_replid:"), "\r\n");
}

/* Offsets mean something only with their ID, so all gateways show the section of the same master. */
static size_t choose_replication(const struct merge_info *m, size_t from)
{
    for (size_t i = from + 1; i < m->n; i++)
        if (bytes_cmp(replication_id(m->replies[i]), replication_id(m->replies[from])) < 0)
            from = i;
    return from;
}

static void add_nodes_without_slots(struct section *s, struct bytes title, bool adds_first)
{
    const struct merge_info *m = s->info;
    s->masters = s->all = s->n;
    if (adds_first)
        s->texts[s->all++] = find(merge_text_of(m->replies[0]), title, "\r\n\r\n");
    for (size_t i = m->n; i < m->n + m->others; i++)
        s->texts[s->all++] = find(merge_text_of(m->replies[i]), title, "\r\n\r\n");
}

static void put_section(struct section *s, struct bytes title)
{
    const struct merge_info *m = s->info;
    bool of_process = bytes_is(title, "# Server") || bytes_is(title, "# TLS");
    bool of_clients = bytes_is(title, "# Clients") || bytes_is(title, "# Gateway") || bytes_is(title, "# Errorstats");
    size_t from = m->first_has_no_slots && m->n > 1 && !of_process && !of_clients;
    s->n = of_process || bytes_is(title, "# Replication") ? 1 : m->n - from + (of_clients ? m->others : 0);
    if (bytes_is(title, "# Replication"))
        from = choose_replication(m, from);
    for (size_t i = 0; i < s->n; i++)
        s->texts[i] = find(merge_text_of(m->replies[from + i]), title, "\r\n\r\n");
    s->masters = s->all = 0;
    if (bytes_is(title, "# Stats"))
        add_nodes_without_slots(s, title, from > 0);
    (void)buf_printf(s->out, "%s%.*s\r\n", s->out->n ? "\r\n" : "", (int)title.n, title.p);
    if (bytes_is(title, "# Keyspace")) {
        put_databases(s);
        return;
    }
    for (size_t i = 0, n = s->n; i < n; i++)
        for (struct bytes lines = s->texts[i]; lines.n;)
            put_field(s, i, cut(&lines, "\r\n"));
}

void merge_info(const struct merge_info *m, struct buf *out)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    const size_t n = m->n + m->others;
    struct bytes *room = mem_alloc(3 * n * sizeof(*room));
    struct section s = { .info = m, .texts = room, .values = room + n, .parts = room + 2 * n, .out = &text };
    for (struct bytes lines = merge_text_of(m->replies[0]); lines.n;) {
        struct bytes line = cut(&lines, "\r\n");
        if (line.n && line.p[0] == '#')
            put_section(&s, line);
    }
    if (m->missing && text.n)
        (void)buf_printf(&text, "\r\n# Incomplete\r\ngateway_missing_shards:%zu\r\n", m->missing);
    merge_put_text(out, m->replies[0], buf_bytes(&text));
    mem_free(room);
    buf_done(&text);
}
