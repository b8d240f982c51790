/* Formats the numbers, findings and commands of DOCTOR (see doctor_facts.h). */
#include "server/observe/doctor_facts.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "server/base/options.h"

enum doctor_state doctor_unknown(struct doctor_words *w, const char *why)
{
    snprintf(w->say, sizeof(w->say), "%s", why);
    w->fix[0] = '\0';
    return DOCTOR_UNKNOWN;
}

enum doctor_state doctor_too_early(struct doctor_words *w, const char *why)
{
    w->early = true;
    return doctor_unknown(w, why);
}

enum doctor_state doctor_found(struct doctor_words *w, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(w->say, sizeof(w->say), format, args);
    va_end(args);
    return DOCTOR_FOUND;
}

void doctor_fix(struct doctor_words *w, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int n = vsnprintf(w->fix, sizeof(w->fix), format, args);
    va_end(args);
    if (n < 0 || (size_t)n >= sizeof(w->fix)) /* a truncated command might do something else */
        snprintf(w->fix, sizeof(w->fix), "see this check in the manual; the command is too long to show");
}

struct doctor_argument doctor_quote(const char *text, const char *placeholder)
{
    enum { LONGEST = 120 }; /* three paths fit into one doctor_argument */
    struct doctor_argument a;
    bool needs_quotes = !text[0], quotable = strlen(text) <= LONGEST;
    for (const unsigned char *p = (const unsigned char *)text; *p; p++) {
        needs_quotes |= !(((*p | 0x20) >= 'a' && (*p | 0x20) <= 'z') || strchr("0123456789_-./:@+", *p));
        quotable = quotable && *p >= ' ' && *p != 0x7f && *p != '\'' && *p != '\\';
    }
    snprintf(a.s, sizeof(a.s), needs_quotes && quotable ? "'%s'" : "%s", quotable ? text : placeholder);
    return a;
}

bool doctor_tools_use_tls(const struct options *o)
{
    return o->tls.port && (o->net.port == 0 || o->tls.cluster);
}

static void add_option(struct doctor_argument *to, const char *name, const char *path)
{
    size_t n = strlen(to->s);
    if (path && path[0])
        snprintf(to->s + n, sizeof(to->s) - n, " %s %.122s", name, doctor_quote(path, "PATH").s);
}

struct doctor_argument doctor_tool_options(const struct options *o)
{
    const struct tls_config *t = &o->tls;
    if (!doctor_tools_use_tls(o))
        return (struct doctor_argument){ "" };
    struct doctor_argument a = { " --tls" };
    bool has_ca_file = t->ca_cert_file && t->ca_cert_file[0];
    bool has_client_pair = t->client_cert_file && t->client_cert_file[0];
    add_option(&a, has_ca_file ? "--cacert" : "--cacertdir", has_ca_file ? t->ca_cert_file : t->ca_cert_dir);
    if (t->auth_clients == TLS_AUTH_YES) {
        add_option(&a, "--cert", has_client_pair ? t->client_cert_file : t->cert_file);
        add_option(&a, "--key", has_client_pair ? t->client_key_file : t->key_file);
    }
    return a;
}

struct doctor_text doctor_size(double bytes)
{
    static const char *const units[] = { "bytes", "KB", "MB", "GB", "TB", "PB" };
    struct doctor_text t;
    size_t u = 0;
    for (; bytes >= 1024 && u < 5; u++)
        bytes /= 1024;
    snprintf(t.s, sizeof(t.s), u && bytes < 99.95 ? "%.1f %s" : "%.0f %s", bytes, units[u]);
    return t;
}

struct doctor_text doctor_count(double n)
{
    struct doctor_text t;
    if (n >= 1e9)
        snprintf(t.s, sizeof(t.s), "%.1f G", n / 1e9);
    else if (n >= 1e6)
        snprintf(t.s, sizeof(t.s), "%.1f M", n / 1e6);
    else if (n >= 1000)
        snprintf(t.s, sizeof(t.s), "%d,%03d", (int)n / 1000, (int)n % 1000);
    else
        snprintf(t.s, sizeof(t.s), "%.0f", n);
    return t;
}

struct doctor_text doctor_time(double s)
{
    struct doctor_text t;
    if (s < 1)
        snprintf(t.s, sizeof(t.s), "%.0f ms", s * 1000);
    else if (s < 10)
        snprintf(t.s, sizeof(t.s), "%.1f s", s);
    else if (s < 120)
        snprintf(t.s, sizeof(t.s), "%.0f s", s);
    else if (s < 7200)
        snprintf(t.s, sizeof(t.s), "%.0f min", s / 60);
    else if (s < 172800)
        snprintf(t.s, sizeof(t.s), "%.0f h", s / 3600);
    else
        snprintf(t.s, sizeof(t.s), "%.0f days", fmin(s / 86400, 1e9));
    return t;
}

struct doctor_text doctor_limit(double bytes)
{
    struct doctor_text t;
    const double mb = 1024 * 1024, gb = 1024 * mb;
    if (bytes >= 10 * gb)
        snprintf(t.s, sizeof(t.s), "%.0fgb", floor(bytes / gb));
    else if (bytes >= 10 * mb)
        snprintf(t.s, sizeof(t.s), "%.0fmb", floor(bytes / mb));
    else if (bytes >= mb)
        snprintf(t.s, sizeof(t.s), "%.0fkb", floor(bytes / 1024));
    else
        snprintf(t.s, sizeof(t.s), "%.0f", floor(bytes));
    return t;
}
