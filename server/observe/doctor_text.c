/* Numbers and sentences of DOCTOR (see doctor_facts.h). */
#include "server/observe/doctor_facts.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>

enum doctor_state doctor_unknown(struct doctor_words *w, const char *why)
{
    snprintf(w->say, sizeof(w->say), "%s", why);
    w->cure[0] = '\0';
    return DOCTOR_UNKNOWN;
}

enum doctor_state doctor_found(struct doctor_words *w, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(w->say, sizeof(w->say), format, args);
    va_end(args);
    return DOCTOR_FOUND;
}

void doctor_cure(struct doctor_words *w, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(w->cure, sizeof(w->cure), format, args);
    va_end(args);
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
