/* Samples for people and for programs. */
#include <stdlib.h>
#include <string.h>

#include "common/json.h"
#include "lag.h"

static void print_bytes(char text[static 24], double v)
{
    static const char *const units[] = { "B", "KB", "MB", "GB", "TB" };
    int u = 0;
    for (; v >= 1024 && u < 4; u++)
        v /= 1024;
    snprintf(text, 24, u ? "%.1f %s" : "%.0f %s", v, units[u]);
}

static void print_rate(char text[static 32], double v)
{
    char bytes[24];
    if (v < 0) {
        snprintf(text, 32, "-");
        return;
    }
    print_bytes(bytes, v);
    snprintf(text, 32, "%s/s", bytes);
}

static void print_age(char text[static 24], int64_t ms)
{
    if (ms < 0)
        snprintf(text, 24, "?");
    else if (ms < 10000)
        snprintf(text, 24, "%lld ms", (long long)ms);
    else
        snprintf(text, 24, "%.1f s", (double)ms / 1000);
}

static const char *colour_of(const struct lag_replica *r)
{
    return r->lag_ms > 5000 || r->leaves_s >= 0 ? "\033[31m" : r->lag_ms > 500 ? "\033[33m" : "\033[32m";
}

static void print_replica(const struct lag_sample *s, const struct lag_replica *r, bool colours, FILE *f)
{
    char age[24], bytes[24], drain[32], leaves[48] = "";
    print_age(age, r->lag_ms);
    print_bytes(bytes, (double)r->lag_bytes);
    print_rate(drain, r->drain);
    if (r->leaves_s >= 0)
        snprintf(leaves, sizeof(leaves), "falls out of the backlog in %.0f s", r->leaves_s);
    else if (r->lag_bytes > s->backlog_size)
        snprintf(leaves, sizeof(leaves), "beyond the backlog");
    fprintf(f, "  %-24s %-12s %s%10s%s %12s %14s  %s\n", r->name, r->state, colours ? colour_of(r) : "", age,
            colours ? "\033[0m" : "", bytes, drain, leaves);
}

/* Calls `each` for every "name=seconds". */
static void each_gone(const struct lag_sample *s, void (*each)(const char *name, double gone_s, void *to), void *to)
{
    char list[sizeof(s->gone)], *rest = list;
    snprintf(list, sizeof(list), "%s", s->gone);
    while (rest && *rest) {
        char *name = strsep(&rest, ","), *gone_s = strrchr(name, '=');
        if (!gone_s)
            return;
        *gone_s++ = '\0';
        each(name, strtod(gone_s, NULL), to);
    }
}

static void print_gone(const char *name, double gone_s, void *f)
{
    fprintf(f, "  %-24s disconnected %.0f s ago\n", name, gone_s);
}

void lag_print_text(const struct lag_sample *s, const char *address, bool colours, FILE *f)
{
    char size[24], rate[32], age[24];
    print_bytes(size, (double)s->backlog_size);
    print_rate(rate, s->produced);
    fprintf(f, "%s  %s  offset %lld  backlog %s  writes %s\n", address, s->role, (long long)s->offset, size, rate);
    if (s->master[0]) {
        print_age(age, s->own_lag_ms);
        fprintf(f, "  replica of %s, link %s, lag %s\n", s->master, s->link, age);
    }
    if (s->replicas_n == 0) {
        fprintf(f, "  no replicas\n");
        each_gone(s, print_gone, f);
        return;
    }
    fprintf(f, "  %-24s %-12s %10s %12s %14s\n", "replica", "state", "lag", "behind", "apply rate");
    for (int i = 0; i < s->replicas_n; i++)
        print_replica(s, &s->replicas[i], colours, f);
    each_gone(s, print_gone, f);
}

/* A negative rate is not known yet. */
static void json_rate(struct json *j, const char *name, double value)
{
    if (value < 0)
        json_null(j, name);
    else
        json_fixed(j, name, value, 1);
}

static void json_replica(struct json *j, const struct lag_replica *r)
{
    json_object(j, NULL);
    json_str(j, "replica", r->name);
    json_str(j, "state", r->state);
    json_int(j, "offset", r->offset);
    json_int(j, "lag_ms", r->lag_ms);
    json_int(j, "lag_bytes", r->lag_bytes);
    json_rate(j, "drain", r->drain);
    json_rate(j, "leaves_backlog_in_s", r->leaves_s);
    json_end_object(j);
}

static void json_gone(const char *name, double gone_s, void *j)
{
    json_object(j, NULL);
    json_str(j, "replica", name);
    json_fixed(j, "gone_s", gone_s, 0);
    json_end_object(j);
}

void lag_print_json(const struct lag_sample *s, FILE *f)
{
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "role", s->role);
    json_int(&j, "offset", s->offset);
    json_int(&j, "backlog_size", s->backlog_size);
    json_str(&j, "master", s->master);
    json_str(&j, "link", s->link);
    json_int(&j, "lag_ms", s->own_lag_ms);
    json_rate(&j, "produced", s->produced);
    json_array(&j, "replicas");
    for (int i = 0; i < s->replicas_n; i++)
        json_replica(&j, &s->replicas[i]);
    json_end_array(&j);
    json_array(&j, "gone");
    each_gone(s, json_gone, &j);
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, f);
}
