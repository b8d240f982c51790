/* See progress.h. */
#include "progress.h"

#include <errno.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include "commands.h"
#include "common/clock.h"

enum { TEXT_MAX = 1024, BAR_WIDTH = 20, WARNINGS_MAX = 32, COUNTS_MAX = 8 };

static struct {
    bool json, events, dry_run, terminal, bar_visible, muted;
    double shown_at, done, total;
    char warnings[WARNINGS_MAX][TEXT_MAX];
    int warnings_n, counts_n;
    const char *count_names[COUNTS_MAX];
    double counts[COUNTS_MAX];
} out;

static volatile sig_atomic_t interrupted;
static const char *volatile doomed_file;

#define FORMAT_INTO(text, format)                                                                                      \
    do {                                                                                                               \
        va_list args;                                                                                                  \
        va_start(args, format);                                                                                        \
        (void)vsnprintf(text, sizeof(text), format, args);                                                             \
        va_end(args);                                                                                                  \
        printable(text);                                                                                               \
    } while (0)

static void on_signal(int number)
{
    (void)number;
    int saved = errno;
    interrupted = 1;
    if (doomed_file)
        (void)unlink(doomed_file);
    errno = saved;
}

void progress_delete_on_interrupt(const char *path)
{
    doomed_file = path;
}

void progress_start(const struct options *o, bool json_events)
{
    out.json = o->json;
    out.events = json_events;
    out.dry_run = o->dry_run;
    out.terminal = isatty(STDOUT_FILENO) && !o->json;
    out.shown_at = progress_now();
    struct sigaction act = { .sa_handler = on_signal, .sa_flags = (int)(SA_RESTART | SA_RESETHAND) }, hangup;
    (void)sigaction(SIGINT, &act, NULL);
    (void)sigaction(SIGTERM, &act, NULL);
    if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler != SIG_IGN) /* nohup stays in effect. */
        (void)sigaction(SIGHUP, &act, NULL);
}

bool progress_interrupted(void)
{
    return interrupted;
}

double progress_now(void)
{
    return (double)clock_monotonic_us() / 1e6;
}

void progress_sleep(double seconds)
{
    double end = progress_now() + seconds;
    while (seconds > 0 && !interrupted) {
        (void)usleep((useconds_t)((seconds < 0.1 ? seconds : 0.1) * 1e6));
        seconds = end - progress_now();
    }
}

char *printable(char *text)
{
    for (unsigned char *p = (unsigned char *)text; *p; p++) {
        if (*p == 0xc2 && p[1] >= 0x80 && p[1] < 0xa0) /* a C1 control character in UTF-8 */
            p[0] = p[1] = '?';
        if (*p < ' ' || *p == 0x7f)
            *p = '?';
    }
    return text;
}

void print_bar(double share, int width, FILE *f)
{
    for (int i = 0; i < width; i++)
        (void)fputs(share * width >= i + 0.5 ? "█" : "░", f);
}

void progress_clear(void)
{
    if (out.bar_visible)
        (void)fputs("\r\033[K", stdout);
    out.bar_visible = false;
    (void)fflush(stdout);
}

static void print_event(const char *event, const char *text, bool counts)
{
    if (!out.events)
        return;
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "event", event);
    json_str(&j, "message", text);
    if (counts) {
        json_number(&j, "done", out.done);
        json_number(&j, "total", out.total);
    }
    json_end_object(&j);
    json_print(&j, stdout);
}

void progress_mute(bool muted)
{
    out.muted = muted;
}

void progress_step(const char *format, ...)
{
    if (out.muted)
        return;
    char text[TEXT_MAX];
    FORMAT_INTO(text, format);
    progress_clear();
    if (out.json)
        print_event("step", text, false);
    else
        (void)puts(text);
    (void)fflush(stdout);
}

void progress_warn(const char *format, ...)
{
    if (out.muted)
        return;
    char text[TEXT_MAX];
    FORMAT_INTO(text, format);
    progress_clear();
    (void)complain("warning: %s", text);
    if (out.warnings_n < WARNINGS_MAX)
        memcpy(out.warnings[out.warnings_n++], text, sizeof(text));
}

void progress_bar(double done, double total, const char *format, ...)
{
    out.done = done;
    out.total = total;
    if (progress_now() - out.shown_at < (out.terminal ? 0.1 : 2))
        return;
    out.shown_at = progress_now();
    char text[TEXT_MAX];
    FORMAT_INTO(text, format);
    double share = total > 0 ? done / total : 0;
    if (out.json) {
        print_event("progress", text, true);
    } else if (out.terminal) {
        struct winsize size = { 0 };
        (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &size);
        int room = (size.ws_col ? size.ws_col : 80) - BAR_WIDTH - 8;
        (void)fputc('\r', stdout);
        print_bar(share, BAR_WIDTH, stdout);
        printf(" %3.0f%%  %.*s\033[K", 100 * share, room > 0 ? room : 0, text);
        out.bar_visible = true;
    } else {
        printf("%3.0f%%  %s\n", 100 * share, text);
    }
    (void)fflush(stdout);
}

void progress_waiting(const char *reason)
{
    progress_bar(out.done, out.total, "waiting: %s", reason);
}

void progress_count(const char *name, double value)
{
    if (out.counts_n == COUNTS_MAX)
        return;
    out.count_names[out.counts_n] = name;
    out.counts[out.counts_n++] = value;
}

void progress_result(struct json *j, const char *result)
{
    json_object(j, NULL);
    json_str(j, "result", result);
    for (int i = 0; i < out.counts_n; i++)
        json_number(j, out.count_names[i], out.counts[i]);
    json_array(j, "warnings");
    for (int i = 0; i < out.warnings_n; i++)
        json_str(j, NULL, out.warnings[i]);
    json_end_array(j);
}

int progress_finish(const char *error, const char *format, ...)
{
    char text[TEXT_MAX];
    FORMAT_INTO(text, format);
    if (error || out.dry_run)
        (void)snprintf(text, sizeof(text), "%s", error ? error : "This was a dry run. Nothing was changed.");
    printable(text);
    progress_clear();
    if (out.json) {
        struct json j = JSON_INIT;
        progress_result(&j, error ? (interrupted ? "stopped" : "failed") : out.dry_run ? "dry-run" : "done");
        json_str(&j, "message", text);
        json_end_object(&j);
        json_print(&j, stdout);
    } else if (!error) {
        (void)puts(text);
    }
    return error ? complain("%s", text) : 0;
}
