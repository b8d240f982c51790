/* The command line of ouro-bench. */
#include "tools/bench/options.h"

#include <stdio.h>

#include "tools/bench/workload.h"
#include "tools/cli/cli.h"

#define DEFAULT_DURATION 10.0        /* seconds */
#define DEFAULT_COUNT_DURATION 120.0 /* seconds: the bound where requests are counted */
#define DEFAULT_WARMUP 0.5           /* seconds */
#define DEFAULT_LOAD_PIPELINE 32

/* clang-format off: lines as they are printed */
static const char help_head[] =
    "Usage: ouro-bench [OPTION]...\n"
    "Sends load to a RESP server and reports throughput, latency and server CPU time per request.\n"
    "\n"
    "Load options:\n"
    "  -c, --connections N       Number of connections (default: 50).\n"
    "  -P, --pipeline N          Requests in flight per connection (default: 1, or 32 with --load).\n"
    "      --mix LIST            Commands and their weights, such as get:90,set:10 (default: get).\n"
    "      --command TEXT        A custom command, quoted as in redis-cli. May be repeated. It can use the\n"
    "                            placeholders __key__, __field__, __value__ and __score__.\n"
    "      --in-order            Send the --command options in order, as for MULTI. --pipeline counts the sequences.\n"
    "      --load                Write every key once, in order, and stop. Uses SET, --mix or --command.\n"
    "      --idle                Only hold the connections open, to measure memory per connection.\n"
    "  -r, --keyspace N          Number of keys (default: 100000).\n"
    "      --key-size BYTES      Length of a key, including its prefix (default: 16).\n"
    "      --key-prefix TEXT     Prefix of the keys (default: key:).\n"
    "      --fields N            Number of values for __field__ and __score__ (default: the number of keys).\n"
    "      --dist KIND           Key distribution: uniform (default), sequential, zipf (exponent 0.99) or\n"
    "                            zipf:EXPONENT.\n"
    "  -d, --value-size N|A-B    Size of a value in bytes, fixed or uniformly distributed (default: 8).\n"
    "      --ttl SECONDS         Send SET with this expiration time.\n"
    "      --wait REPLICAS       Add WAIT REPLICAS 0 to the end of each pipeline. It counts as a request.\n"
    "      --rate N              Send N requests per second however fast the server replies (open loop).\n"
    "                            Latency is measured from the time at which a request was due.\n"
    "      --poisson             With --rate, use exponentially distributed intervals.\n"
    "      --spin                With --rate, poll instead of sleeping between requests.\n"
    "      --seed N              Seed for the choice of keys and commands (default: 1).\n"
    "      --engine KIND         I/O backend: auto (default), io_uring or epoll.\n"
    "\n"
    "Duration options:\n"
    "  -t, --duration SECONDS    Length of the run (default: 10). With --requests or --load it is a time\n"
    "                            limit (default: 120).\n"
    "  -n, --requests N          Stop after N requests.\n"
    "      --warmup SECONDS      Time before measuring starts (default: 0.5, or 0 with --requests or --load).\n"
    "\n"
    "Output options:\n"
    "      --json                Print one JSON object instead of text.\n"
    "      --svg FILE            Write a chart of the latency distribution.\n"
    "      --plot, --no-plot     Show or omit the chart in the text (default: show it on a terminal).\n"
    CLI_GENERAL_HELP
    "\n";

static const char help_tail[] =
    CONNECTION_HELP
    "  -s, --socket PATH         Connect to a Unix socket instead of a port.\n"
    "      --db N                Database to select (default: 0).\n"
    "      --resp3               Use RESP3.\n"
    "      --pid PID             Server process to measure (default: ask the server if it is local).\n"
    "\n"
    "Exit status: 0 on success, 1 if the run could not start, 2 after error replies or lost connections,\n"
    "3 if --requests was not reached in time.\n"
    "\n"
    "Commands for --mix:";
/* clang-format on */

static void print_help(void)
{
    fputs(help_head, stdout);
    fputs(help_tail, stdout);
    int column = 80;
    for (uint32_t i = 0; builtin_at(i); i++) {
        int n = (int)strlen(builtin_at(i)->name) + 1;
        if (column + n > 78)
            column = printf("\n ") - 1;
        column += n;
        printf(" %s", builtin_at(i)->name);
    }
    putchar('\n');
}

static bool value_bytes(const char *text, uint32_t min, uint32_t *ret)
{
    uint64_t v;
    if (!cli_whole(text, min, OPTIONS_VALUE_MAX, &v))
        return false;
    *ret = (uint32_t)v;
    return true;
}

static bool value_size(void *to, const char *text)
{
    struct options *o = to;
    char first[16];
    const char *dash = strchr(text, '-');
    if (!dash) {
        bool ok = value_bytes(text, 0, &o->value_max);
        o->value_min = o->value_max;
        return ok;
    }
    size_t n = (size_t)(dash - text);
    if (n >= sizeof first)
        return false;
    memcpy(first, text, n);
    first[n] = '\0';
    return value_bytes(first, 0, &o->value_min) &&
           value_bytes(dash + 1, o->value_min, &o->value_max);
}

static bool distribution(void *to, const char *text)
{
    struct options *o = to;
    if (strcmp(text, "uniform") == 0)
        o->dist = DIST_UNIFORM;
    else if (strcmp(text, "sequential") == 0)
        o->dist = DIST_SEQUENTIAL;
    else if (strncmp(text, "zipf", 4) == 0)
        o->dist = DIST_ZIPF;
    else
        return false;
    if (o->dist == DIST_ZIPF && text[4])
        return text[4] == ':' && cli_real(text + 5, 0.01, 10, &o->zipf_exponent);
    return true;
}

static bool engine(void *to, const char *text)
{
    struct options *o = to;
    static const char *const names[] = { "auto", "io_uring", "epoll" };
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        if (strcmp(text, names[i]) == 0) {
            o->engine = (enum engine_kind)i;
            return true;
        }
    }
    return false;
}

static bool add_command(void *to, const char *text)
{
    struct options *o = to;
    if (o->commands_n == OPTIONS_COMMANDS_MAX)
        return false;
    o->commands[o->commands_n++] = text;
    return true;
}

/* Fills in the defaults that depend on other options. Returns an error message, or NULL. */
static const char *complete(struct options *o)
{
    bool counted = o->requests || o->load;
    if (o->load && (o->idle || o->rate > 0))
        return "--load cannot be combined with --idle or --rate";
    if (o->wait_replicas && (o->load || o->rate > 0))
        return "--wait cannot be combined with --load or --rate";
    if (o->in_order && (!o->commands_n || o->mix || o->load || o->rate > 0 || o->wait_replicas))
        return "--in-order needs --command, and cannot be combined with --mix, --load, --rate or --wait";
    if (o->server.user && !o->server.password)
        return "--user needs a password";
    if (o->server.tls && o->socket)
        return "--tls cannot be used with a Unix socket";
    if (o->load)
        o->dist = DIST_SEQUENTIAL;
    if (!o->pipeline)
        o->pipeline = o->load ? DEFAULT_LOAD_PIPELINE : 1;
    o->pipeline += o->wait_replicas > 0;
    o->pipeline *= o->in_order ? o->commands_n : 1;
    if (!o->fields)
        o->fields = o->keyspace;
    if (o->duration < 0)
        o->duration = counted ? DEFAULT_COUNT_DURATION : DEFAULT_DURATION;
    if (o->warmup < 0 || o->load)
        o->warmup = counted || o->idle ? 0 : DEFAULT_WARMUP;
    return NULL;
}

int options_parse(struct options *o, int argc, char **argv)
{
    *o = (struct options){
        .connections = 50,
        .zipf_exponent = 0.99,
        .keyspace = 100000,
        .key_size = 16,
        .key_prefix = "key:",
        .value_min = 8,
        .value_max = 8,
        .duration = -1,
        .warmup = -1,
        .seed = 1,
    };
    const struct cli_option table[] = {
        { "socket", 's', CLI_TEXT, &o->socket },
        { "db", 0, CLI_U32, &o->server.db, 0, 1 << 20 },
        { "resp3", 0, CLI_FLAG, &o->resp3 },
        { "pid", 0, CLI_INT, &o->pid, 1, INT32_MAX },
        { "connections", 'c', CLI_U32, &o->connections, 1, OPTIONS_CONNECTIONS_MAX },
        { "pipeline", 'P', CLI_U32, &o->pipeline, 1, OPTIONS_PIPELINE_MAX },
        { "value-size", 'd', CLI_CUSTOM, o, .parse = value_size },
        { "requests", 'n', CLI_U64, &o->requests, 1, 0x1p50 },
        { "duration", 't', CLI_REAL, &o->duration, 0.01, 86400 },
        { "keyspace", 'r', CLI_U64, &o->keyspace, 1, 1e12 },
        { "key-size", 0, CLI_U32, &o->key_size, 1, 65536 },
        { "key-prefix", 0, CLI_TEXT, &o->key_prefix },
        { "fields", 0, CLI_U64, &o->fields, 1, 1e12 },
        { "dist", 0, CLI_CUSTOM, o, .parse = distribution },
        { "mix", 0, CLI_TEXT, &o->mix },
        { "command", 0, CLI_CUSTOM, o, .parse = add_command },
        { "load", 0, CLI_FLAG, &o->load },
        { "idle", 0, CLI_FLAG, &o->idle },
        { "ttl", 0, CLI_U64, &o->ttl_seconds, 1, 0x1p40 },
        { "wait", 0, CLI_U32, &o->wait_replicas, 1, 1000 },
        { "rate", 0, CLI_REAL, &o->rate, 0.1, 1e8 },
        { "in-order", 0, CLI_FLAG, &o->in_order },
        { "poisson", 0, CLI_FLAG, &o->poisson },
        { "spin", 0, CLI_FLAG, &o->spin },
        { "warmup", 0, CLI_REAL, &o->warmup, 0, 3600 },
        { "engine", 0, CLI_CUSTOM, o, .parse = engine },
        { "seed", 0, CLI_U64, &o->seed, 0, 0x1p64 },
        { "json", 0, CLI_FLAG, &o->json },
        { "svg", 0, CLI_TEXT, &o->svg },
        { "plot", 0, CLI_CHOICE, &o->plot, PLOT_ALWAYS },
        { "no-plot", 0, CLI_CHOICE, &o->plot, PLOT_NEVER },
        { 0 },
    };
    struct cli cli = { .program = "ouro-bench", .options = table, .connection = &o->server };
    enum cli_result result = cli_parse(&cli, argc, argv);
    const char *why = result == CLI_RUN ? complete(o) : NULL;
    if (why)
        result = cli_error(&cli, "%s", why);
    if (result == CLI_HELP)
        print_help();
    return result == CLI_RUN ? -1 : result == CLI_ERROR;
}
