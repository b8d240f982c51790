/* INFO of a cluster as one standalone master (see merge.h). The result has the sections of the first node, and in each
 * section the fields of all contributing nodes. Three tables decide about a line:
 *
 *   `sections`        which nodes contribute to its section
 *   `special_fields`  the fields that differ from the rest of their section
 *   its row           how their values are combined (common/stat.h)
 *
 * Some clients poll INFO constantly, so each text is read once from start to end as long as the nodes agree on the
 * order of their fields. */
#include "server/gateway/merge.h"

#include "common/assert.h"
#include "common/glob.h"
#include "common/hash.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/stat.h"
#include "common/text.h"

enum scope {
    OF_MASTERS,    /* the masters with slots */
    OF_DATABASES,  /* the same, with lines that start with "dbN:" in ascending order */
    OF_ONE_MASTER, /* the same master on all gateways */
    OF_PROCESS,    /* the first node */
    OF_ALL_NODES,  /* also the nodes without slots, which have clients too */
    OF_USERS,      /* the same, but they report such a section only on demand, because it can be large */
    OF_BOTH,       /* OF_ALL_NODES for the fields with FIELD_OF_CLIENTS, and otherwise OF_MASTERS */
};

/* The other sections are OF_MASTERS. */
static const struct {
    const char *name;
    enum scope scope;
} sections[] = {
    { "Server", OF_PROCESS },     { "TLS", OF_PROCESS },       { "Replication", OF_ONE_MASTER },
    { "Clients", OF_ALL_NODES },  { "Gateway", OF_ALL_NODES }, { "Errorstats", OF_ALL_NODES },
    { "Keyspace", OF_DATABASES }, { "Stats", OF_BOTH },        { "Users", OF_USERS },
    { "Passwords", OF_USERS },
};
enum { SECTIONS = sizeof(sections) / sizeof(*sections) };
STATIC_ASSERT((int)SECTIONS < MERGE_INFO_WORDS_MAX, "merge_info_request has room");

enum field_kind {
    FIELD_PLAIN,
    /* Only one node counts such an event, usually the client's gateway. Adding the other statistics of a node without
     * slots would count a forwarded request twice. */
    FIELD_OF_CLIENTS,
    FIELD_MODE,
    FIELD_RUN_ID,
    FIELD_PORT,
    FIELD_ROLE,
    FIELD_LINK_STATUS,
    FIELD_MASTER_ADDRESS,
};

static const struct {
    const char *pattern;
    enum field_kind kind;
} special_fields[] = {
    { "total_connections_received", FIELD_OF_CLIENTS },
    { "rejected_connections", FIELD_OF_CLIENTS },
    { "evicted_clients", FIELD_OF_CLIENTS },
    { "pubsub_channels", FIELD_OF_CLIENTS },
    { "pubsub_patterns", FIELD_OF_CLIENTS },
    { "acl_access_denied_*", FIELD_OF_CLIENTS },
    { "client_*_disconnections", FIELD_OF_CLIENTS },
    { "total_error_replies", FIELD_OF_CLIENTS },
    { "redis_mode", FIELD_MODE },
    { "run_id", FIELD_RUN_ID },
    { "tcp_port", FIELD_PORT },
    { "role", FIELD_ROLE },
    { "master_link_status", FIELD_LINK_STATUS },
    { "master_host", FIELD_MASTER_ADDRESS },
    { "master_port", FIELD_MASTER_ADDRESS },
};

/* ---- which nodes to ask ---- */

static bool includes_nodes_without_slots(enum scope scope)
{
    return scope == OF_ALL_NODES || scope == OF_USERS || scope == OF_BOTH;
}

static enum scope scope_of(struct bytes section)
{
    for (size_t i = 0; i < SECTIONS; i++)
        if (bytes_is(section, sections[i].name))
            return sections[i].scope;
    return OF_MASTERS;
}

bool merge_info_covers_clients(int argc, const struct bytes *argv)
{
    for (int i = 1; i < argc; i++) {
        if (bytes_is(argv[i], "default") || bytes_is(argv[i], "all") || bytes_is(argv[i], "everything"))
            return true;
        if (includes_nodes_without_slots(scope_of(argv[i])))
            return true;
    }
    return argc == 1;
}

bool merge_info_covers_users(int argc, const struct bytes *argv)
{
    for (int i = 1; i < argc; i++)
        if (bytes_is(argv[i], "all") || bytes_is(argv[i], "everything") || scope_of(argv[i]) == OF_USERS)
            return true;
    return false;
}

int merge_info_request(bool with_users, struct bytes ret_argv[static MERGE_INFO_WORDS_MAX])
{
    int argc = 0;
    ret_argv[argc++] = BYTES("info");
    for (size_t i = 0; i < SECTIONS; i++)
        if (sections[i].scope == OF_USERS ? with_users : includes_nodes_without_slots(sections[i].scope))
            ret_argv[argc++] = bytes_of_str(sections[i].name);
    return argc;
}

/* ---- reading the texts ---- */

/* Consumes the text up to and including the separator, and returns what precedes it. Without a separator, that is the
 * whole text, and text->p becomes NULL. */
static struct bytes cut(struct bytes *text, char separator)
{
    const char *end = text->n ? memchr(text->p, separator, text->n) : NULL;
    struct bytes head = end ? bytes_of(text->p, (size_t)(end - text->p)) : *text;
    *text = end ? bytes_of(end + 1, text->n - head.n - 1) : bytes_of(NULL, 0);
    return head;
}

static struct bytes cut_line(struct bytes *text)
{
    struct bytes line = cut(text, '\n');
    line.n -= line.n && line.p[line.n - 1] == '\r';
    return line;
}

/* Consumes a section and returns its lines. */
static struct bytes cut_section(struct bytes *text, struct bytes *ret_name)
{
    *ret_name = cut_line(text);
    (void)cut(ret_name, ' ');
    struct bytes lines = *text;
    const char *next = text->n ? memchr(text->p, '#', text->n) : NULL;
    while (next && next[-1] != '\n')
        next = memchr(next + 1, '#', (size_t)(text->p + text->n - next - 1));
    *text = next ? bytes_of(next, text->n - (size_t)(next - text->p)) : bytes_of(NULL, 0);
    lines.n -= text->n;
    return lines;
}

/* Returns the value in the next line if that has this field, and consumes the line. */
static struct bytes take_value(struct bytes *lines, struct bytes name)
{
    if (lines->n <= name.n || lines->p[name.n] != ':' || memcmp(lines->p, name.p, name.n) != 0)
        return bytes_of(NULL, 0);
    *lines = bytes_of(lines->p + name.n + 1, lines->n - name.n - 1);
    return cut_line(lines);
}

static struct bytes find_value(struct bytes lines, struct bytes name)
{
    for (; lines.n; (void)cut(&lines, '\n')) {
        struct bytes value = take_value(&lines, name);
        if (value.p)
            return value;
    }
    return bytes_of(NULL, 0);
}

static struct bytes find_section(struct bytes reply, struct bytes name)
{
    for (struct bytes text = merge_text_of(reply), found; text.n;) {
        struct bytes lines = cut_section(&text, &found);
        if (bytes_eq(found, name))
            return lines;
    }
    return bytes_of(NULL, 0);
}

/* ---- the rules of a field ---- */

struct field {
    uint64_t hash; /* of its name; 0 in an unused entry */
    const struct stat_row *row;
    enum field_kind kind;
    bool is_human; /* It repeats the previous field in another format. */
};

static struct field look_up(struct bytes name)
{
    const struct bytes suffix = BYTES("_human");
    struct field f = { .is_human = name.n > suffix.n && memcmp(name.p + name.n - suffix.n, suffix.p, suffix.n) == 0 };
    f.row = stat_find(bytes_of(name.p, name.n - (f.is_human ? suffix.n : 0)));
    for (size_t i = 0; i < sizeof(special_fields) / sizeof(*special_fields); i++)
        if (glob_match(bytes_of_str(special_fields[i].pattern), name))
            f.kind = special_fields[i].kind;
    return f;
}

/* A lookup compares the name with hundreds of patterns, so its result is cached. */
static struct field field_of(struct bytes name)
{
    enum { ENTRIES = 2048 };
    static struct field cache[ENTRIES];
    static unsigned used;
    if (used > ENTRIES * 3 / 4) { /* The names of errors are not limited. */
        memset(cache, 0, sizeof(cache));
        used = 0;
    }
    uint64_t hash = hash_bytes(name) | (uint64_t)1 << 63;
    size_t at = hash % ENTRIES;
    while (cache[at].hash && cache[at].hash != hash)
        at = (at + 1) % ENTRIES;
    if (!cache[at].hash) {
        cache[at] = look_up(name);
        cache[at].hash = hash;
        used++;
    }
    return cache[at];
}

/* ---- values ---- */

struct section {
    const struct merge_info *info;
    enum scope scope;
    struct bytes *texts;  /* of each contributing node */
    struct bytes *rests;  /* their lines that may not have been written yet */
    struct bytes *values; /* of the current field; `p` is NULL if a node lacks it */
    struct bytes *parts;  /* of the current part of a field such as "keys=1,expires=0" */
    size_t masters, all;  /* With OF_BOTH, the first texts are those of masters. Otherwise the numbers are equal. */
    size_t n;             /* one of them, for the current field */
    double previous;      /* the last number written, which a *_human field repeats */
    struct buf *out;
};

static bool parse_number(struct bytes value, double *ret)
{
    int64_t integer;
    if (value.n && num_parse_i64(value, &integer)) {
        *ret = (double)integer;
        return true;
    }
    return value.n && num_parse_double(cut(&value, '%'), ret);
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
    if (!parse_number(first, &s->previous) || rule == STAT_ONE || rule == STAT_WORST) {
        (void)buf_append(s->out, first);
        return;
    }
    double own = s->previous;
    s->previous = combine(rule, values, s->n);
    if (s->previous == own) {
        (void)buf_append(s->out, first);
        return;
    }
    struct bytes decimals = cut(&first, '%');
    (void)cut(&decimals, '.');
    (void)buf_printf(s->out, "%.*f%s", (int)decimals.n, s->previous, first.p ? "%" : "");
}

static void put_parts(struct section *s, const struct stat_row *row, struct bytes first)
{
    for (int part = 0; first.n; part += part + 1 < STAT_PARTS && row->merge[part + 1]) {
        struct bytes value = cut(&first, ','), name = cut(&value, '=');
        for (size_t i = 0; i < s->n; i++) {
            s->parts[i] = cut(&s->values[i], ',');
            (void)cut(&s->parts[i], '=');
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
        struct bytes id = find_value(merge_text_of(m->replies[i]), BYTES("run_id"));
        for (size_t k = 0; k < id.n && k < DIGITS; k++)
            digits[k] ^= (id.p[k] <= '9' ? id.p[k] - '0' : id.p[k] - 'a' + 10) & 15;
    }
    for (size_t k = 0; k < DIGITS; k++)
        (void)buf_append_char(s->out, hex[digits[k]]);
    (void)buf_printf(s->out, "\r\ngateway_node_run_id:%.*s", (int)own.n, own.p);
}

static const char *role_of(const struct merge_info *m)
{
    if (m->role)
        return m->role;
    return m->lacks_master ? "slave\r\nmaster_link_status:down" : "master";
}

static bool is_part_of_role(const struct merge_info *m, enum field_kind kind)
{
    if (kind == FIELD_LINK_STATUS)
        return m->role || m->lacks_master;
    return kind == FIELD_MASTER_ADDRESS && m->role;
}

static void put_merged(struct section *s, struct field f, struct bytes value)
{
    enum stat_merge rule = f.row ? f.row->merge[0] : STAT_ONE;
    char text[TEXT_MEMORY_MAX];
    if (rule == STAT_ZERO)
        (void)buf_append_char(s->out, '0');
    else if (s->n == 1 || !f.row)
        (void)buf_append(s->out, value);
    else if (f.is_human && f.row->unit == STAT_HUMAN && s->previous >= 0 && s->previous < (double)INT64_MAX)
        (void)buf_append(s->out, bytes_of(text, text_format_memory(text, (uint64_t)s->previous)));
    else if (rule != STAT_ONE && rule != STAT_WORST && memchr(value.p, '=', value.n))
        put_parts(s, f.row, value);
    else
        put_value(s, rule, value, s->values);
}

/* ---- lines ---- */

/* Returns false if an earlier node has the field, so that it has been written. */
static bool collect_values(struct section *s, size_t node, struct bytes name)
{
    for (size_t i = 0; i < node; i++) {
        s->values[i] = find_value(s->texts[i], name);
        if (s->values[i].p)
            return false;
    }
    for (size_t i = node + 1; i < s->n; i++) {
        s->values[i] = take_value(&s->rests[i], name);
        if (!s->values[i].p)
            s->values[i] = find_value(s->rests[i], name);
    }
    return true;
}

/* Consumes the next line of a node. */
static void put_field(struct section *s, size_t node)
{
    struct bytes value = cut_line(&s->rests[node]);
    struct bytes name = cut(&value, ':');
    if (!value.p)
        return;
    const struct field f = field_of(name);
    s->n = f.kind == FIELD_OF_CLIENTS ? s->all : s->masters;
    s->values[node] = value;
    for (size_t i = s->n; i < s->all; i++) /* This keeps the texts in step. */
        (void)take_value(&s->rests[i], name);
    if (is_part_of_role(s->info, f.kind) || !collect_values(s, node, name))
        return;
    if (!f.row && s->n > 1) /* A newer node has a field whose rule is unknown here. Any value could be wrong. */
        return;
    int64_t names = s->scope == OF_BOTH && s->info->count_names ? s->info->count_names(name) : -1;
    (void)buf_append(s->out, bytes_of(name.p, name.n + 1));
    if (f.kind == FIELD_MODE)
        (void)buf_append_str(s->out, "standalone");
    else if (f.kind == FIELD_RUN_ID)
        put_run_id(s, value);
    else if (f.kind == FIELD_ROLE)
        (void)buf_append_str(s->out, role_of(s->info));
    else if (f.kind == FIELD_PORT && s->info->port)
        (void)buf_printf(s->out, "%d", s->info->port);
    else if (names >= 0)
        (void)buf_printf(s->out, "%lld", (long long)names);
    else
        put_merged(s, f, value);
    (void)buf_append(s->out, BYTES("\r\n"));
}

/* Returns INT64_MAX if the next line is not that of a database. */
static int64_t first_database(struct bytes lines)
{
    int64_t db;
    (void)cut(&lines, 'b');
    return lines.n && num_parse_i64(cut(&lines, ':'), &db) ? db : INT64_MAX;
}

static void put_databases(struct section *s)
{
    for (;;) {
        size_t next = 0;
        for (size_t i = 1; i < s->masters; i++)
            if (first_database(s->rests[i]) < first_database(s->rests[next]))
                next = i;
        if (first_database(s->rests[next]) == INT64_MAX)
            return;
        put_field(s, next);
    }
}

/* ---- sections ---- */

static struct bytes replication_id(struct bytes reply)
{
    return find_value(merge_text_of(reply), BYTES("master_replid"));
}

/* Offsets mean something only with their ID, so all gateways show the section of the same master. */
static size_t choose_master(const struct merge_info *m, size_t from)
{
    for (size_t i = from + 1; i < m->n; i++)
        if (bytes_cmp(replication_id(m->replies[i]), replication_id(m->replies[from])) < 0)
            from = i;
    return from;
}

/* `unread` has the rest of each reply. Its next section is usually the wanted one. */
static void add_nodes(struct section *s, struct bytes *unread, struct bytes name, size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) {
        struct bytes found = BYTES(""), lines = found;
        while (unread[i].n && !bytes_eq(found, name))
            lines = cut_section(&unread[i], &found);
        s->texts[s->all] = s->rests[s->all] = bytes_eq(found, name) ? lines : find_section(s->info->replies[i], name);
        s->all++;
    }
}

static void choose_nodes(struct section *s, struct bytes *unread, struct bytes name)
{
    const struct merge_info *m = s->info;
    size_t first_master = m->first_has_no_slots && m->n > 1;
    s->scope = scope_of(name);
    s->all = 0;
    if (s->scope == OF_PROCESS) {
        add_nodes(s, unread, name, 0, 1);
    } else if (s->scope == OF_ONE_MASTER) {
        size_t master = choose_master(m, first_master);
        add_nodes(s, unread, name, master, master + 1);
    } else if (s->scope == OF_ALL_NODES || s->scope == OF_USERS) {
        add_nodes(s, unread, name, 0, m->n + m->others);
    } else {
        add_nodes(s, unread, name, first_master, m->n);
    }
    s->masters = s->all;
    if (s->scope == OF_BOTH) {
        add_nodes(s, unread, name, 0, first_master);
        add_nodes(s, unread, name, m->n, m->n + m->others);
    }
}

/* These sections have no special fields and none with STAT_ZERO, so the lines of a single master need no changes. */
static bool is_verbatim(const struct section *s, struct bytes name)
{
    static const char *const names[] = { "Memory", "Persistence", "CPU", "Commandstats", "Latencystats", "Keyspace" };
    for (size_t i = 0; s->all == 1 && i < sizeof(names) / sizeof(*names); i++)
        if (bytes_is(name, names[i]))
            return true;
    return false;
}

static struct bytes without_empty_line(struct bytes lines)
{
    bool has_one = lines.n >= 2 && lines.p[lines.n - 2] == '\r' && (lines.n == 2 || lines.p[lines.n - 3] == '\n');
    return bytes_of(lines.p, lines.n - (has_one ? 2 : 0));
}

static void put_section(struct section *s, struct bytes name)
{
    (void)buf_append(s->out, s->out->n ? BYTES("\r\n# ") : BYTES("# "));
    (void)buf_append(s->out, name);
    (void)buf_append(s->out, BYTES("\r\n"));
    if (is_verbatim(s, name)) {
        (void)buf_append(s->out, without_empty_line(s->texts[0]));
        return;
    }
    if (s->scope == OF_DATABASES)
        put_databases(s);
    for (size_t i = 0; i < s->masters; i++)
        while (s->rests[i].n)
            put_field(s, i);
}

void merge_info(const struct merge_info *m, struct buf *out)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    const size_t n = m->n + m->others;
    struct bytes *unread = mem_alloc(5 * n * sizeof(*unread));
    struct section s = { .info = m, .out = &text, .texts = unread + n, .rests = unread + (2 * n) };
    s.values = unread + (3 * n);
    s.parts = unread + (4 * n);
    for (size_t i = 0; i < n; i++)
        unread[i] = merge_text_of(m->replies[i]);
    (void)buf_reserve(&text, unread[0].n + (unread[0].n / 4));
    for (struct bytes own = unread[0], name; own.n;) {
        (void)cut_section(&own, &name);
        choose_nodes(&s, unread, name);
        put_section(&s, name);
    }
    if (m->missing && text.n)
        (void)buf_printf(&text, "\r\n# Incomplete\r\ngateway_missing_shards:%zu\r\n", m->missing);
    merge_put_text(out, m->replies[0], buf_bytes(&text));
    mem_free(unread);
    buf_done(&text);
}
