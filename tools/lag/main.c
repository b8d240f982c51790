/* ouro-lag HOST:PORT: watches replication from a terminal. */
#include <time.h>
#include <unistd.h>

#include "lag.h"
#include "tools/cli/cli.h"
#include "tools/cli/crash.h"
#include "tools/client/remote.h"

enum { TIMEOUT_S = 10 };

static const char usage[] =
    "Usage: ouro-lag [HOST:PORT] [OPTION]...\n"
    "Shows the replication lag of a server's replicas in time and in bytes, the rate at which each replica applies\n"
    "the stream, and when a slow replica will fall out of the backlog. A Redis master reports no lag in time.\n"
    "\n"
    "Options:\n"
    "      --once                Take two samples, print one report and exit.\n"
    "      --interval MS         Milliseconds between samples (default: 1000).\n"
    "      --json                Print each report as one line of JSON.\n"
    CLI_GENERAL_HELP
    "\n"
    CONNECTION_HELP
    "\n"
    "Exit status: 0 on success, 1 if the server could not be queried, 2 for a usage error.\n";

struct options {
    struct connection_options server;
    char address[280]; /* HOST:PORT, for the output */
    bool once, json;
    int interval_ms;
};

static int fail(const char *text)
{
    fprintf(stderr, "ouro-lag: %s\n", text);
    return 1;
}

static double now(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

/* ---- the command line ---- */

static enum cli_result parse_options(int argc, char **argv, struct options *o)
{
    *o = (struct options){ .interval_ms = 1000 };
    const struct cli_option table[] = {
        { "once", 0, CLI_FLAG, &o->once },
        { "json", 0, CLI_FLAG, &o->json },
        { "interval", 0, CLI_INT, &o->interval_ms, 1, INT32_MAX },
        { 0 },
    };
    const char *address = NULL;
    struct cli cli = { "ouro-lag", table, &o->server, &address, 1 };
    enum cli_result result = cli_parse(&cli, argc, argv);
    if (result != CLI_RUN)
        return result;
    if (address && o->server.address_given)
        return cli_error(&cli, "give the server as HOST:PORT or with -h, -p or -u, not both");
    if (address && !connection_set_address(&o->server, address))
        return cli_error(&cli, "invalid address '%s': expected HOST:PORT", address);
    (void)snprintf(o->address, sizeof(o->address), "%s:%d", o->server.host, o->server.port);
    return CLI_RUN;
}

/* ---- watching ---- */

static void show(const struct options *o, const struct lag_sample *s)
{
    bool terminal = isatty(STDOUT_FILENO);
    if (o->json) {
        lag_print_json(s, stdout);
    } else {
        if (terminal && !o->once)
            fputs("\033[H\033[2J", stdout);
        lag_print_text(s, o->address, terminal, stdout);
    }
    fflush(stdout);
}

static int watch(const struct options *o, struct remote *c)
{
    struct lag_sample samples[2];
    for (int look = 0; !ferror(stdout); look++) {
        struct fault fault;
        struct reply *info = remote_ask(c, &fault, "INFO replication");
        if (!info)
            return fail(fault.text);
        struct lag_sample *s = &samples[look % 2];
        bool has_role = lag_parse(info->str, now(), look ? &samples[(look + 1) % 2] : NULL, s);
        reply_free(info);
        if (!has_role)
            return fail("INFO replication reports no role");
        if (!o->once || look == 1)
            show(o, s);
        if (o->once && look == 1)
            return 0;
        struct timespec rest = { o->interval_ms / 1000, o->interval_ms % 1000 * 1000000L };
        nanosleep(&rest, NULL);
    }
    return 0;
}

int main(int argc, char **argv)
{
    crash_report_install();
    struct options o;
    enum cli_result result = parse_options(argc, argv, &o);
    if (result == CLI_HELP)
        fputs(usage, stdout);
    if (result != CLI_RUN)
        return result == CLI_ERROR ? 2 : 0;
    struct dialer dialer = { &o.server };
    struct remote *c = remote_open(&dialer, o.server.host, o.server.port, TIMEOUT_S);
    int code = watch(&o, c);
    remote_close(c);
    tls_side_free(dialer.side);
    return code;
}
