/* Prints the result of `ouro-slots status` (see status.h). */
#include <ctype.h>
#include <math.h>
#include <stdlib.h>
#include <unistd.h>

#include "common/text.h"
#include "status.h"

enum { BAR = 8 };

static void print_loud(const struct status *s, const char *color, const char *text, int width)
{
    bool colored = isatty(STDOUT_FILENO) && !s->fleet->o->no_color && !getenv("NO_COLOR");
    if (colored)
        printf("\033[%sm", color);
    for (; *text; text++, width--)
        (void)putchar(toupper((unsigned char)*text));
    printf("%s%*s", colored ? "\033[0m" : "", width > 0 ? width : 0, "");
}

static const char *topology(const struct status *s)
{
    if (!s->fleet->group)
        return "cluster";
    return s->fleet->sentinels || s->rows_n > 1 ? "group" : "server";
}

/* "OK" alone does not say this, because a risk that the deployment is too small to avoid is only a warning. */
static void print_safety(const struct status *s)
{
    const struct status_place *first = NULL;
    int unsafe = 0;
    bool zones = false;
    for (int i = 0; i < s->places_n; i++) {
        zones |= s->places[i].zone;
        if (s->places[i].danger != PLACEMENT_SAFE && unsafe++ == 0)
            first = &s->places[i];
    }
    if (first)
        printf("; not safe to lose %s %s", first->zone ? "zone" : "host", first->name);
    else if (s->places_n && s->health == HEALTH_OK)
        printf("; safe to lose any one host%s", zones ? " or zone" : "");
    if (unsafe > 1)
        printf(" and %d more", unsafe - 1);
}

static int count_voters(const struct status *s)
{
    int n = 0;
    EACH_MEMBER(s->fleet, m)
        n += !s->fleet->group && member_votes(m);
    return n;
}

static void print_headline(const struct status *s)
{
    static const char *const colors[] = { "1;32", "1;30;43", "1;37;41" };
    char text[32];
    (void)snprintf(text, sizeof(text), "%s %s", topology(s), health_state_names[s->health]);
    print_loud(s, colors[s->health], text, 0);
    int unreachable = 0;
    EACH_MEMBER(s->fleet, m)
        unreachable += !m->reachable;
    printf(s->fleet->group ? ": %d master%s" : ": %d shard%s", PLURAL(s->shards));
    if (s->strong_shards)
        printf(" (%d in strong mode)", s->strong_shards);
    printf(", %d node%s", PLURAL(s->rows_n));
    if (count_voters(s) > s->shards)
        printf(", %d voters", count_voters(s));
    if (unreachable)
        printf(", %d unreachable", unreachable);
    if (s->unavailable_slots && !s->fleet->group)
        printf(", %d of %d slots unavailable", s->unavailable_slots, SLOTS);
    if (s->read_only_slots && !s->fleet->group)
        printf(", %d of %d slots reject writes", s->read_only_slots, SLOTS);
    if (s->fleet->sentinels)
        printf(", %d Sentinel%s", PLURAL(s->fleet->sentinels->n));
    print_safety(s);
    printf("\n\n");
}

static void print_figures(const struct status_row *row)
{
    const struct member *m = row->node;
    char text[METRIC_TEXT_MAX];
    printf(" %10.0f %8.0f  ", info_keys(m->info), info_number(m->info, "instantaneous_ops_per_sec"));
    if (isnan(row->busy)) {
        printf("%*s", BAR + 5, "-");
    } else {
        print_bar(row->busy, BAR, stdout);
        printf(" %3.0f%%", 100 * row->busy);
    }
    double used = info_number(m->info, "used_memory"), limit = info_number(m->info, "maxmemory");
    printf("  ");
    limit = limit > 0 ? limit : info_number(m->info, "total_system_memory");
    print_bar(limit > 0 ? used / limit : 0, BAR, stdout);
    printf(" %8s", metric_format(text, BY_MEMORY, used));
    if (!isnan(row->lag_ms))
        printf("  %.0f ms", row->lag_ms);
    else if (!isnan(row->lag_bytes))
        printf("  %s", metric_format(text, BY_MEMORY, row->lag_bytes));
}

static void print_table(const struct status *s)
{
    int width = 0;
    EACH_MEMBER(s->fleet, m)
        width = (int)strlen(m->address) > width ? (int)strlen(m->address) : width;
    printf("%-*s %-8s %-7s %-12s %5s %10s %8s  %-13s  %-17s  %s\n", width + 2, "NODE", "ID", "ROLE", "STATE", "SLOTS",
           "KEYS", "OPS/S", "CPU", "MEMORY", "LAG");
    for (int i = 0; i < s->rows_n; i++) {
        const struct status_row *row = &s->rows[i];
        const struct member *m = row->node;
        printf("%s%-*s %-8.8s %-7s ", m->replica ? "  " : "", width + 2 * !m->replica, m->address,
               s->fleet->group ? "-" : m->id, member_role(m));
        if (strcmp(row->state, "ok") == 0)
            printf("%-12s", row->state);
        else
            print_loud(s, "1;31", row->state, 12);
        if (s->fleet->group)
            printf(" %5s", "-");
        else if (m->has_seat)
            printf(" %5s", "votes");
        else
            printf(m->replica ? " %5.0d" : " %5d", m->slots);
        if (m->reachable)
            print_figures(row);
        printf("\n");
    }
}

/* A plan that several failures share is printed once, after the last of the most serious ones. */
static bool prints_fix(const struct status *s, const struct status_note *n)
{
    for (const struct status_note *other = s->notes; n->names_node && other < s->notes + s->notes_n; other++) {
        bool same_kind = strcmp(other->kind, n->kind) == 0;
        if (strcmp(other->fix, n->fix) == 0 && (same_kind ? other > n : strcmp(other->kind, "outage") == 0))
            return false;
    }
    return n->fix[0];
}

static void print_notes(const struct status *s, const char *kind, bool loud)
{
    for (int i = 0; i < s->notes_n; i++) {
        const struct status_note *n = &s->notes[i];
        if (strcmp(n->kind, kind) != 0)
            continue;
        if (loud)
            print_loud(s, "1;31", kind, 10);
        else
            printf("%-10s", kind);
        if (!n->names_node)
            printf("%s%s%s", n->id, !n->id[0] ? "" : n->node[0] ? " on " : ": ", n->node);
        if (n->nodes > 1)
            printf(" and %d more", n->nodes - 1);
        printf("%s%s\n", n->node[0] && !n->names_node ? ": " : "", n->text);
        if (prints_fix(s, n))
            printf("%10sFix: %s\n", "", n->fix);
    }
}

/* Names are quoted as in redis-cli. */
static void print_keys(const struct status_keys *keys, bool hot)
{
    for (const struct status_key *k = keys->top; k < keys->top + keys->n; k++) {
        char amount[METRIC_TEXT_MAX];
        struct buf name = BUF_INIT(BUF_UNLIMITED);
        text_quote(&name, bytes_of(k->name, k->name_n));
        printf("%-10s%s%s in database %lld of %s: %s%s\n", hot ? "hot key" : "large key", buf_cstr(&name),
               k->truncated ? "..." : "", k->db, k->node->address,
               metric_format(amount, hot ? BY_OPS : BY_MEMORY, (double)k->amount), hot ? "/s" : "");
        buf_done(&name);
    }
}

/* What the backups cover on every master. The ages are those of the servers, so this host's clock does not matter. */
struct coverage {
    int64_t oldest, newest, age, gap_seconds; /* `newest` is 0 if no master has a report. */
};

static struct coverage backup_coverage(const struct status *s)
{
    struct coverage c = { 0 };
    EACH_MEMBER(s->fleet, m) {
        if (!m->reachable || !m->slots || !(info_number(m->info, "backup_newest_time") > 0))
            continue;
        int64_t age = (int64_t)info_number(m->info, "backup_age_seconds");
        if (!c.newest || age > c.age)
            c = (struct coverage){ (int64_t)info_number(m->info, "backup_oldest_time"),
                                   (int64_t)info_number(m->info, "backup_newest_time"), age,
                                   (int64_t)info_number(m->info, "backup_gap_seconds") };
    }
    return c;
}

static void print_coverage(const struct coverage *c)
{
    char text[TIME_TEXT_SIZE];
    printf("%-10sThe last backup is from %s (%lld s old).", "backup", time_text(c->newest, text), (long long)c->age);
    if (c->oldest < c->newest)
        printf(" The archive begins at %s, and lacks %lld s of the last day.", time_text(c->oldest, text),
               (long long)c->gap_seconds);
    printf("\n");
}

static const char *const discovery_ports[] = { "discovery_port", "discovery_tls_port" };
static const char *const replica_ports[] = { "gateway_replica_port", "gateway_replica_tls_port" };

/* Lists the addresses at which the nodes have one of these two ports. Returns false if none has. */
static bool print_ports(const struct status *s, const char *label, const char *const fields[static 2])
{
    int listed = 0;
    for (int i = 0; i < s->rows_n; i++) {
        const struct member *m = s->rows[i].node;
        for (int is_tls = 0; is_tls < 2; is_tls++) {
            int port = (int)info_number(m->info, fields[is_tls]);
            if (port)
                printf("%-*s%s:%d%s", listed ? 2 : 10, listed ? "," : label, m->host, port, is_tls ? " (TLS)" : "");
            listed += port != 0;
        }
    }
    return listed > 0;
}

static void print_client_ports(const struct status *s)
{
    char name[257] = "";
    for (int i = 0; i < s->rows_n && !name[0]; i++)
        info_copy(s->rows[i].node->info, "discovery_name", name, sizeof(name));
    if (print_ports(s, "discovery", discovery_ports))
        printf(" (Sentinel clients ask for %s)\n", printable(name));
    if (print_ports(s, "reads", replica_ports))
        printf(" (replica ports)\n");
}

void status_print_text(const struct status *s)
{
    static const char *const kinds[] = { "outage", "problem", "error", "migration", "warning", "note" };
    print_headline(s);
    print_table(s);
    print_client_ports(s);
    struct coverage backup = backup_coverage(s);
    if (backup.newest || s->notes_n || s->hot.n || s->large.n || s->scanning)
        printf("\n");
    for (size_t i = 0; i < sizeof(kinds) / sizeof(*kinds); i++)
        print_notes(s, kinds[i], i < 3);
    if (backup.newest)
        print_coverage(&backup);
    print_keys(&s->hot, true);
    print_keys(&s->large, false);
    if (s->scanning)
        printf("%-10sThe search for large keys continues in the background; run status again to see them.\n", "note");
}

static void json_client_ports(struct json *j, const struct member *m)
{
    static const char *const texts[] = { "discovery_status", "discovery_name" };
    const char *const ports[] = { discovery_ports[0], discovery_ports[1], replica_ports[0], replica_ports[1] };
    for (size_t i = 0; i < sizeof(ports) / sizeof(*ports); i++)
        if (info_number(m->info, ports[i]) > 0)
            json_int(j, ports[i], (int)info_number(m->info, ports[i]));
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        char text[257];
        info_copy(m->info, texts[i], text, sizeof(text));
        if (text[0])
            json_str(j, texts[i], text);
    }
}

static void json_row(struct json *j, const struct status_row *row)
{
    static const char *const fields[][2] = {
        { "used_memory", "used_memory" },
        { "maxmemory", "maxmemory" },
        { "ops_per_second", "instantaneous_ops_per_sec" },
    };
    const struct member *m = row->node;
    json_object(j, NULL);
    json_str(j, "id", m->id);
    json_str(j, "address", m->address);
    json_str(j, "zone", m->zone);
    json_str(j, "role", member_role(m));
    json_bool(j, "voter", !m->fleet->group && member_votes(m));
    if (m->master)
        json_str(j, "master", m->master->id);
    json_str(j, "state", row->state);
    char strong[16];
    info_copy(m->info, "strong_state", strong, sizeof(strong));
    if (strong[0])
        json_str(j, "strong_state", strong);
    json_client_ports(j, m);
    json_int(j, "slots", m->slots);
    json_number(j, "keys", m->reachable ? info_keys(m->info) : NAN);
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++)
        json_number(j, fields[i][0], m->reachable ? info_number(m->info, fields[i][1]) : NAN);
    json_number(j, "busy", row->busy);
    json_number(j, "lag_ms", row->lag_ms);
    json_number(j, "lag_bytes", row->lag_bytes);
    json_end_object(j);
}

static void json_keys(struct json *j, const char *name, const struct status_keys *keys, const char *unit)
{
    json_array(j, name);
    for (const struct status_key *k = keys->top; k < keys->top + keys->n; k++) {
        json_object(j, NULL);
        json_text(j, "key", bytes_of(k->name, k->name_n));
        json_bool(j, "truncated", k->truncated);
        json_int(j, "db", k->db);
        json_str(j, "node", k->node->address);
        json_int(j, unit, k->amount);
        json_end_object(j);
    }
    json_end_array(j);
}

static void json_sentinels(struct json *j, struct fleet *sentinels)
{
    json_array(j, "sentinels");
    EACH_MEMBER(sentinels, m) {
        json_object(j, NULL);
        json_str(j, "address", m->address);
        json_str(j, "state", m->reachable ? "ok" : "unreachable");
        json_end_object(j);
    }
    json_end_array(j);
}

void status_print_json(const struct status *s)
{
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "result", health_state_names[s->health]);
    json_int(&j, "shards", s->shards);
    json_int(&j, "voters", count_voters(s));
    json_int(&j, "unavailable_slots", s->unavailable_slots);
    json_int(&j, "read_only_slots", s->read_only_slots);
    json_str(&j, "topology", topology(s));
    struct coverage backup = backup_coverage(s);
    json_object(&j, "backup");
    json_int(&j, "oldest", backup.oldest);
    json_int(&j, "newest", backup.newest);
    json_number(&j, "age_seconds", backup.newest ? (double)backup.age : NAN);
    json_int(&j, "gap_seconds", backup.gap_seconds);
    json_end_object(&j);
    json_keys(&j, "hot_keys", &s->hot, "requests_per_second");
    json_keys(&j, "large_keys", &s->large, "bytes");
    json_bool(&j, "large_keys_complete", !s->scanning);
    if (s->fleet->sentinels)
        json_sentinels(&j, s->fleet->sentinels);
    json_array(&j, "nodes");
    for (int i = 0; i < s->rows_n; i++)
        json_row(&j, &s->rows[i]);
    json_end_array(&j);
    json_array(&j, "places");
    for (int i = 0; i < s->places_n; i++) {
        json_object(&j, NULL);
        json_str(&j, "kind", s->places[i].zone ? "zone" : "host");
        json_str(&j, "name", s->places[i].name);
        json_str(&j, "loss", placement_danger_name(s->places[i].danger));
        json_end_object(&j);
    }
    json_end_array(&j);
    json_array(&j, "findings");
    for (int i = 0; i < s->notes_n; i++) {
        const struct status_note *n = &s->notes[i];
        json_object(&j, NULL);
        json_str(&j, "kind", n->kind);
        json_str(&j, "check", n->id);
        json_str(&j, "node", n->node);
        json_int(&j, "nodes", n->nodes);
        json_str(&j, "message", n->text);
        json_str(&j, "fix", n->fix);
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
}
