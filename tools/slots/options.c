/* The command line (see options.h). */
#include "options.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "tools/cli/cli.h"

static const char help_all[] =
    "Usage: ouro-slots COMMAND [ARGUMENT]... [OPTION]...\n"
    "Analyzes how load is distributed over hash slots and hash tags, and rebalances a cluster.\n"
    "\n"
    "Commands:\n"
    "  analyze FILE|HOST:PORT    Find the heaviest hash tags and predict the balance on 3, 6 and 12 masters.\n"
    "  plan FILE|HOST:PORT       Compute which slots to move. This changes nothing.\n"
    "  run PLAN                  Move the slots of a plan. A run can be stopped and resumed.\n"
    "  create HOST:PORT...       Create a cluster from empty nodes, or finish an interrupted creation.\n"
    "\n"
    "Run 'ouro-slots COMMAND --help' for the options of a command.\n"
    "\n"
    "Options:\n";

#define INPUT_HELP                                                                                               \
    "      --input FORMAT        auto (default), csv, or plain to take FILE literally: no header, quotes or CSV.\n" \
    "      --decimal-mark CHAR   '.' or ',', for files in which numbers such as 1.200 are ambiguous.\n"

static const char help_analyse[] =
    "Usage: ouro-slots analyze FILE|HOST:PORT [OPTION]...\n"
    "Finds the heaviest hash tags and predicts how evenly the load can be spread. 'analyse' is the same command.\n"
    "\n"
    "FILE has one key per line, optionally followed by its bytes and its operations, separated by tabs. It can also\n"
    "be a CSV file or the output of redis-cli. Use - for standard input. HOST:PORT (or -h, -p, -u) names a server or\n"
    "any node of a cluster. The keys of database 0 are read with SCAN, and a sample is measured with MEMORY USAGE.\n"
    "\n"
    "Keys with the same hash tag always stay on one master. For each heavy tag, the report shows the number of\n"
    "masters beyond which adding masters no longer helps.\n"
    "\n"
    "Options:\n"
    "      --by METRIC           keys, memory, cpu or ops (default: memory if it is known, otherwise keys).\n"
    "      --masters LIST        Numbers of masters to evaluate (default: 3,6,12).\n"
    "      --top N               Number of tags to show (default: 20).\n"
    "      --slot N              Show only the tags and keys of this slot.\n"
    "      --sample N            Number of keys to measure on a server (default: 20000).\n"
    INPUT_HELP
    "      --map                 Print a map of the 16384 slots.\n"
    "      --svg FILE            Write the map as an image.\n"
    "      --no-color            Do not use ANSI colors.\n";

static const char help_plan[] =
    "Usage: ouro-slots plan FILE|HOST:PORT [OPTION]...\n"
    "Computes a balanced placement of slots that needs few moves, and shows the load before and after. It does not\n"
    "change the cluster.\n"
    "\n"
    "HOST:PORT (or -h, -p, -u) names any node of the cluster. The load comes from CLUSTER SLOT-STATS; on nodes\n"
    "without that command, keys are counted and memory is sampled. FILE is a table with one slot per line: slot,\n"
    "owner, keys, bytes, CPU time in microseconds, and operations, separated by spaces or tabs, or as CSV.\n"
    "\n"
    "Options:\n"
    "      --by METRIC           What to balance: memory (default), keys, cpu or ops.\n"
    "      --over SECONDS        Measure cpu and ops over this period instead of using the totals since startup.\n"
    "      --within PERCENT      Stop searching this close to the best possible balance (default: 2).\n"
    "      --sample N            Keys to measure per slot on nodes that do not report memory (default: 5).\n"
    "      --out PLAN            Write the moves to a file for 'ouro-slots run'.\n"
    INPUT_HELP
    "      --map                 Print maps of the slots before and after.\n"
    "      --svg FILE            Write the maps as an image.\n"
    "      --no-color            Do not use ANSI colors.\n";

static const char help_run[] =
    "Usage: ouro-slots run PLAN [OPTION]...\n"
    "Moves the slots of a plan with the same commands as 'redis-cli --cluster reshard'. The cluster keeps serving\n"
    "clients. Ctrl-C stops after the current batch. Progress is recorded in PLAN, so the same command resumes.\n"
    "It connects to the nodes that PLAN lists, unless -h, -p or -u names another node of the cluster.\n"
    "\n"
    "Options:\n"
    "      --keys-per-second N   Limit the rate of migration (default: no limit).\n"
    "      --batch N             Keys per MIGRATE command (default: 100).\n"
    "      --timeout MS          Timeout of a MIGRATE command in milliseconds (default: 60000).\n"
    "      --dry-run             Only show how many slots are left to move.\n";

static const char help_create[] =
    "Usage: ouro-slots create HOST:PORT... [OPTION]...\n"
    "Creates a cluster. The first nodes become masters with equal slot ranges, and the others become their replicas.\n"
    "The command is safe to repeat: it skips completed steps and leaves a complete cluster unchanged. It refuses to\n"
    "assign slots while any node holds keys. The nodes must be given as arguments, not with -h, -p or -u.\n"
    "\n"
    "Options:\n"
    "      --replicas N          Replicas per master (default: 1).\n"
    "      --wait SECONDS        Time limit for all nodes to be reachable and to agree (default: 60).\n";

static const char help_shared[] =
    "      --json                Print JSON, one object per line, instead of text.\n"
    CLI_GENERAL_HELP
    "\n"
    CONNECTION_HELP
    "\n"
    "Exit status: 0 on success, 1 on failure, 2 for a usage error.\n";

static bool parse_masters(void *to, const char *text)
{
    struct options *o = to;
    o->masters_n = 0;
    while (*text && o->masters_n < (int)(sizeof(o->masters) / sizeof(*o->masters))) {
        char *end;
        long n = strtol(text, &end, 10);
        if (end == text || n < 1 || n > MASTERS_MAX || (*end && (*end != ',' || !end[1])))
            return false;
        o->masters[o->masters_n++] = (int)n;
        text = *end ? end + 1 : end;
    }
    return !*text && o->masters_n > 0;
}

static bool parse_metric(void *to, const char *text)
{
    struct options *o = to;
    o->by_given = true;
    return metric_parse(text, &o->by);
}

static bool parse_input(void *to, const char *text)
{
    static const char *const names[] = { [SHEET_AUTO] = "auto", [SHEET_PLAIN] = "plain", [SHEET_CSV] = "csv" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        if (strcmp(text, names[i]) != 0)
            continue;
        *(enum sheet_format *)to = (enum sheet_format)i;
        return true;
    }
    return false;
}

static bool parse_decimal_mark(void *to, const char *text)
{
    *(char *)to = text[0];
    return strcmp(text, ".") == 0 || strcmp(text, ",") == 0;
}

/* Returns NULL if there is no such command. */
static const char *help_of(const char *command)
{
    static const char *const commands[][2] = {
        { "analyse", help_analyse }, { "analyze", help_analyse }, { "plan", help_plan },
        { "run", help_run },         { "create", help_create },
    };
    for (size_t i = 0; command && i < sizeof(commands) / sizeof(*commands); i++)
        if (strcmp(command, commands[i][0]) == 0)
            return commands[i][1];
    return NULL;
}

/* Decides what the command works on. An operand is an address if it looks like one and no such file exists. */
static enum cli_result take_operands(struct options *o, const struct cli *cli)
{
    const char *help = help_of(o->command);
    int n = cli->operands_n - 1;
    bool given = o->server.address_given;
    if (!help)
        return o->command ? cli_error(cli, "unknown command '%s'", o->command) : cli_error(cli, "no command was given");
    if (o->server.db)
        return cli_error(cli, "the URI must not select a database other than 0");
    if (help == help_create) {
        o->nodes_n = n;
        memcpy(o->nodes, cli->operands + 1, (size_t)n * sizeof(*o->nodes));
        return n && !given ? CLI_RUN : cli_error(cli, "'create' needs every node as a HOST:PORT argument");
    }
    if (n > 1)
        return cli_error(cli, "unexpected argument '%s'", cli->operands[2]);
    o->what = cli->operands[1];
    if (help == help_run)
        return n ? CLI_RUN : cli_error(cli, "'run' needs a plan file");
    if (!n && !given)
        return cli_error(cli, "'%s' needs a file, HOST:PORT, or -h, -p or -u", o->command);
    if (n && given)
        return cli_error(cli, "give a file or HOST:PORT, or use -h, -p or -u, not both");
    o->live = given || (access(o->what, F_OK) != 0 && connection_set_address(&o->server, o->what));
    if (given) {
        (void)snprintf(o->address, sizeof(o->address), "%s:%d", o->server.host, o->server.port);
        o->what = o->address;
    }
    return CLI_RUN;
}

int options_parse(int argc, char **argv, struct options *o, int *ret_exit)
{
    *o = (struct options){ .by = BY_MEMORY, .top = 20, .batch = 100, .timeout_ms = 60000,
                           .masters = { 3, 6, 12 }, .masters_n = 3, .replicas = 1, .wait_s = 60, .slot = -1 };
    double within_percent = 2;
    const struct cli_option table[] = {
        { "by", 0, CLI_CUSTOM, o, .parse = parse_metric },
        { "masters", 0, CLI_CUSTOM, o, .parse = parse_masters },
        { "input", 0, CLI_CUSTOM, &o->input.format, .parse = parse_input },
        { "decimal-mark", 0, CLI_CUSTOM, &o->input.decimal_mark, .parse = parse_decimal_mark },
        { "top", 0, CLI_INT, &o->top, 0, 10000 },
        { "slot", 0, CLI_INT, &o->slot, 0, SLOTS - 1 },
        { "sample", 0, CLI_INT, &o->sample, 1, 1e9 },
        { "replicas", 0, CLI_INT, &o->replicas, 0, 100 },
        { "wait", 0, CLI_INT, &o->wait_s, 0, 86400 },
        { "batch", 0, CLI_INT, &o->batch, 1, 100000 },
        { "timeout", 0, CLI_INT, &o->timeout_ms, 1, 1e9 },
        { "over", 0, CLI_REAL, &o->over_s, 0, 86400 },
        { "keys-per-second", 0, CLI_REAL, &o->keys_per_second, 1, 1e9 },
        { "within", 0, CLI_REAL, &within_percent, 0, 100 },
        { "svg", 0, CLI_TEXT, &o->svg },
        { "out", 0, CLI_TEXT, &o->out },
        { "json", 0, CLI_FLAG, &o->json },
        { "map", 0, CLI_FLAG, &o->map },
        { "no-color", 0, CLI_FLAG, &o->no_color },
        { "dry-run", 0, CLI_FLAG, &o->dry_run },
        { 0 },
    };
    const char *operands[1 + NODES_MAX] = { NULL };
    struct cli cli = { "ouro-slots", table, &o->server, operands, 1 + NODES_MAX };
    enum cli_result result = cli_parse(&cli, argc, argv);
    o->command = operands[0];
    o->within = within_percent / 100;
    if (o->server.password && !*o->server.password)
        o->server.password = NULL;
    if (result == CLI_RUN)
        result = take_operands(o, &cli);
    if (result == CLI_HELP)
        printf("%s%s", help_of(o->command) ? help_of(o->command) : help_all, help_shared);
    *ret_exit = result == CLI_ERROR ? 2 : 0;
    return result == CLI_RUN ? 0 : -1;
}
