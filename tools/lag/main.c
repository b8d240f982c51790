/* ouro-lag HOST:PORT: watches replication from a terminal. */
#include <errno.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include "lag.h"
#include "tools/cli/cli.h"
#include "tools/tls/wire.h"

enum { ANSWER_MAX = 1 << 20 };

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

static int fail(const char *what, const char *why)
{
    fprintf(stderr, "ouro-lag: %s: %s\n", what, why);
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

/* ---- the server ---- */

static int dial(const struct options *o)
{
    struct addrinfo hints = { .ai_socktype = SOCK_STREAM }, *found;
    char port[16];
    (void)snprintf(port, sizeof(port), "%d", o->server.port);
    int r = getaddrinfo(o->server.host, port, &hints, &found);
    if (r != 0) {
        fail(o->address, gai_strerror(r));
        return -1;
    }
    int fd = -1;
    for (struct addrinfo *a = found; a && fd < 0; a = a->ai_next) {
        fd = socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
        if (fd >= 0 && connect(fd, a->ai_addr, a->ai_addrlen) < 0) {
            close(fd);
            fd = -1;
        }
    }
    freeaddrinfo(found);
    if (fd < 0) {
        fail(o->address, strerror(errno));
        return -1;
    }
    struct timeval limit = { .tv_sec = 10 };
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
    return fd;
}

/* The descriptor to speak over: `fd`, or with --tls one that a thread keeps. -1 after a complaint. */
static int secure(const struct options *o, int fd)
{
    struct tls_side *side;
    struct wire w = { .fd = fd };
    struct buf why = BUF_INIT(4096);
    int r = connection_load_tls(&o->server, &side, &why);
    if (r == 0 && side) {
        r = wire_secure(&w, side, o->server.sni, &why);
        if (r == 0)
            r = wire_bridge(&w, &fd);
        tls_side_free(side);
    }
    if (r < 0) {
        fail(o->address, why.n ? buf_cstr(&why) : strerror(-r));
        wire_close(&w);
    }
    buf_done(&why);
    return r < 0 ? -1 : fd;
}

/* A bulk or a line, without its frame, NUL-terminated; NULL after a complaint. */
static char *read_answer(FILE *in, char *answer)
{
    char line[512];
    if (!fgets(line, sizeof(line), in)) {
        fail("no reply", strerror(errno));
        return NULL;
    }
    line[strcspn(line, "\r\n")] = '\0';
    if (line[0] == '-') {
        fail("the server replied", line + 1);
        return NULL;
    }
    if (line[0] != '$')
        return strcpy(answer, line + 1);
    long n = atol(line + 1);
    if (n < 0 || n > ANSWER_MAX - 3 || fread(answer, 1, (size_t)n + 2, in) != (size_t)n + 2) {
        fail("invalid reply", "it is truncated or too large");
        return NULL;
    }
    answer[n] = '\0';
    return answer;
}

static char *ask(int fd, FILE *in, char *answer, int n, const char *const *words)
{
    char request[1024];
    int used = snprintf(request, sizeof(request), "*%d\r\n", n);
    for (int i = 0; i < n && used < (int)sizeof(request); i++)
        used += snprintf(request + used, sizeof(request) - (size_t)used, "$%zu\r\n%s\r\n", strlen(words[i]), words[i]);
    if (used >= (int)sizeof(request) || send(fd, request, (size_t)used, MSG_NOSIGNAL) != used) {
        fail("cannot send the request", used >= (int)sizeof(request) ? "the password is too long" : strerror(errno));
        return NULL;
    }
    return read_answer(in, answer);
}

static bool log_in(const struct options *o, int fd, FILE *in, char *answer)
{
    const char *user = o->server.user, *password = o->server.password;
    const char *words[3] = { "AUTH", user ? user : password, password };
    return !password || ask(fd, in, answer, user ? 3 : 2, words);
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

static int watch(const struct options *o, int fd, FILE *in, char *answer)
{
    static const char *const info[] = { "INFO", "replication" };
    struct lag_sample samples[2];
    for (int look = 0; !ferror(stdout); look++) {
        if (!ask(fd, in, answer, 2, info))
            return 1;
        struct lag_sample *s = &samples[look % 2];
        if (!lag_parse(answer, now(), look ? &samples[(look + 1) % 2] : NULL, s))
            return fail(o->address, "INFO replication reports no role");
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
    struct options o;
    enum cli_result result = parse_options(argc, argv, &o);
    if (result == CLI_HELP)
        fputs(usage, stdout);
    if (result != CLI_RUN)
        return result == CLI_ERROR ? 2 : 0;
    int fd = dial(&o);
    fd = fd < 0 ? fd : secure(&o, fd);
    if (fd < 0)
        return 1;
    FILE *in = fdopen(fd, "r");
    char *answer = malloc(ANSWER_MAX);
    int code = in && answer && log_in(&o, fd, in, answer) ? watch(&o, fd, in, answer) : 1;
    free(answer);
    if (in)
        fclose(in);
    return code;
}
