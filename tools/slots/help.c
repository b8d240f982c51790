/* The help texts of ouro-slots. */
#include <stdio.h>

#include "options.h"
#include "tools/cli/cli.h"

/* clang-format off */
static const char help_all[] =
    "Usage: ouro-slots COMMAND [ARGUMENT]... [OPTION]...\n"
    "Creates, inspects, resizes, restarts, repairs and rebalances a cluster. CLUSTER is the HOST:PORT of any of its\n"
    "nodes; you can use -h, -p or -u instead. Every command is safe to interrupt and run again.\n"
    "\n"
    "Commands:\n"
    "  demo TOPOLOGY             Run replicas, sentinel or cluster locally, with web pages and a sample load.\n"
    "  create HOST:PORT...       Create a cluster from empty nodes, spread across hosts and zones.\n"
    "  status CLUSTER            Show the shards, replicas, lag, load, migrations and problems.\n"
    "  add CLUSTER HOST:PORT...  Add a shard and rebalance, or add replicas.\n"
    "  remove CLUSTER NODE...    Remove nodes, or drain and remove a shard.\n"
    "  roll CLUSTER --exec CMD   Restart every node, one at a time, without downtime.\n"
    "  fix CLUSTER               Finish or roll back interrupted migrations, and assign slots that have no owner.\n"
    "  analyze FILE|HOST:PORT    Find hot or large hash tags and predict the balance on 3, 6 and 12 masters.\n"
    "  plan FILE|HOST:PORT       Compute which slots to move. This changes nothing.\n"
    "  run PLAN                  Move the slots of a plan.\n"
    "\n"
    "Run 'ouro-slots COMMAND --help' for the options of a command.\n"
    "\n"
    "Options:\n";

#define DRY_RUN_HELP \
    "      --dry-run             Show the steps without changing anything.\n"

#define WAIT_HELP \
    "      --wait SECONDS        Time limit for each step, such as a full sync (default: 600).\n"

#define SETTLE_HELP \
    "      --settle SECONDS      Before a former master stops serving redirects, wait until it has sent none for\n" \
    "                            this long, but at most five times as long (default: 2).\n"

#define BALANCE_HELP \
    "      --by METRIC           What to balance: memory (default), keys, cpu or ops.\n" \
    "      --within PERCENT      Accept masters that are this close to their share (default: 2).\n"

#define MOVE_HELP \
    "      --keys-per-second N   Limit the average rate of migration (default: no limit).\n" \
    "      --key-by-key          Use MIGRATE even if the nodes support atomic slot migration.\n" \
    "      --batch N             Keys per MIGRATE command (default: 100).\n" \
    "      --timeout MS          Timeout of a MIGRATE command in milliseconds (default: 60000).\n"

static const char help_demo[] =
    "Usage: ouro-slots demo replicas|sentinel|cluster [OPTION]...\n"
    "Starts servers on 127.0.0.1 in a temporary directory and sends them about 1,000 requests per second. Ctrl-C\n"
    "stops them and deletes the directory. Each server's web page is on its port + 20.\n"
    "\n"
    "  replicas                  A master and two replicas, on ports 7101 to 7103.\n"
    "  sentinel                  The same on ports 7201 to 7203, with Sentinels on ports 7211 to 7213.\n"
    "  cluster                   Three masters with one replica each, on ports 7001 to 7006.\n"
    "\n"
    "Use -p to choose another first port. The demo uses ports up to that port + 35.\n"
    "\n"
    "Options:\n"
    "      --strong              Use strong mode: no failover loses an acknowledged write, and no read is stale.\n"
    "      --wait SECONDS        Time limit for the servers to start (default: 60).\n"
    DRY_RUN_HELP;

static const char help_create[] =
    "Usage: ouro-slots create HOST:PORT... [OPTION]...\n"
    "Creates a cluster with equal slot ranges. It spreads the masters, and the nodes of each shard, across hosts and\n"
    "availability zones (the directive availability-zone), and warns if the loss of one would stop the cluster. Among\n"
    "equal choices, the first nodes become masters. It leaves a complete cluster unchanged, and it refuses to assign\n"
    "slots while any node holds keys. The nodes must be given as arguments, not with -h, -p or -u.\n"
    "\n"
    "Options:\n"
    "      --replicas N          Replicas per master (default: 1).\n"
    "      --wait SECONDS        Time limit for all nodes to be reachable, and to agree (default: 60).\n"
    DRY_RUN_HELP;

static const char help_status[] =
    "Usage: ouro-slots status CLUSTER [OPTION]...\n"
    "Asks every node and shows the shards, replicas, lag, load, running migrations and DOCTOR findings. The memory\n"
    "bar is relative to maxmemory, or to the host's memory if there is no limit.\n"
    "\n"
    "The exit status is 0 if the cluster is healthy, and 1 if it is down or cannot be reached. It is 3 if the\n"
    "cluster is degraded: a node is unreachable, a replica is disconnected or more than 10 seconds behind, a slot\n"
    "is open, the nodes disagree, or DOCTOR reports an error.\n"
    "\n"
    "Options:\n"
    "      --no-color            Do not use ANSI colors.\n";

static const char help_add[] =
    "Usage: ouro-slots add CLUSTER HOST:PORT... [OPTION]...\n"
    "Adds empty nodes to a cluster. By default they form one new shard with one master. Once its replicas are in\n"
    "sync, the shard receives its share of the load, as far as its maxmemory allows.\n"
    "\n"
    "Options:\n"
    "      --replicas N          Form as many shards as possible, with N replicas each.\n"
    "      --replica-of NODE     Add the nodes as replicas to the shard of NODE (HOST:PORT or ID), and move no slots.\n"
    "                            With 'auto', they join the shards that have the fewest replicas.\n"
    BALANCE_HELP
    MOVE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_remove[] =
    "Usage: ouro-slots remove CLUSTER NODE... [OPTION]...\n"
    "Removes nodes from a cluster. NODE is HOST:PORT, or at least 8 characters of a node ID. A master hands over to\n"
    "one of its replicas. If no replica remains, its slots move to the other masters, provided that the data fits\n"
    "within their maxmemory. The removed nodes are reset, which deletes their data, and they keep running.\n"
    "\n"
    "Options:\n"
    "      --shard               Remove the whole shard of each NODE: its master and all replicas.\n"
    BALANCE_HELP
    MOVE_HELP
    SETTLE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_roll[] =
    "Usage: ouro-slots roll CLUSTER --exec CMD [OPTION]...\n"
    "Restarts every node, one at a time. In each shard the replicas come first. The master then hands over to a\n"
    "replica, restarts, and takes its role back. A node is restarted only while the whole cluster is healthy.\n"
    "\n"
    "/bin/sh runs CMD on this host with the node in the environment variables OURO_HOST, OURO_PORT and OURO_ID. CMD\n"
    "must restart the node and return. For example:\n"
    "  --exec 'ssh \"$OURO_HOST\" sudo systemctl restart \"ouro-server@$OURO_PORT\"'\n"
    "\n"
    "Options:\n"
    "      --exec CMD            The command that restarts one node.\n"
    "      --since TIME          Skip the nodes that have started since this Unix time, to resume a stopped run.\n"
    "      --allow-downtime      Also restart masters that have no replica, if they have persistence.\n"
    SETTLE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_fix[] =
    "Usage: ouro-slots fix CLUSTER [OPTION]...\n"
    "Repairs the slot assignment while clients keep writing. An interrupted migration is finished, or rolled back\n"
    "if no key has moved yet. Slots without an owner get one. Stray keys of an open slot, which are on a master\n"
    "that clients are not sent to, return to the slot's owner.\n"
    "\n"
    "Options:\n"
    "      --prefer owner|stray  Which value to keep if a stray key differs from the owner's (default: stop).\n"
    MOVE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

#define INPUT_HELP                                                                                               \
    "      --input FORMAT        auto (default), csv, or plain to take FILE literally: no header, quotes or CSV.\n" \
    "      --decimal-mark CHAR   '.' or ',', for files in which numbers such as 1.200 are ambiguous.\n"

static const char help_analyse[] =
    "Usage: ouro-slots analyze FILE|HOST:PORT [OPTION]...\n"
    "Finds hot or large hash tags and predicts how evenly the load can be spread. 'analyse' is the same command.\n"
    "\n"
    "FILE has one key per line, optionally followed by its bytes and its operations, separated by tabs. It can also\n"
    "be a CSV file or the output of redis-cli. Use - for standard input. HOST:PORT (or -h, -p, -u) names a server or\n"
    "any node of a cluster. The keys of database 0 are read with SCAN, and a sample is measured with MEMORY USAGE.\n"
    "\n"
    "Keys with the same hash tag always stay on one master. For each such tag, the report shows the number of\n"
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
    "Moves the slots of a plan while the cluster serves clients: atomically if both shards support that, and\n"
    "otherwise key by key. It stops before a target would exceed its maxmemory. Ctrl-C stops after the current\n"
    "batch. Progress is recorded in PLAN, so the same command resumes. It connects to the nodes that PLAN lists,\n"
    "unless -h, -p or -u names another node of the cluster.\n"
    "\n"
    "Options:\n"
    MOVE_HELP
    WAIT_HELP
    "      --dry-run             Only show how many slots are left to move.\n";

static const char help_shared[] =
    "      --json                Print JSON, one object per line, instead of text.\n"
    CLI_GENERAL_HELP
    "\n"
    CONNECTION_HELP
    "\n"
    "Exit status: 0 on success, 1 on failure, 2 for a usage error.\n";
/* clang-format on */

void help_print(enum command which)
{
    static const char *const texts[COMMANDS + 1] = {
        [COMMAND_DEMO] = help_demo,     [COMMAND_CREATE] = help_create,
        [COMMAND_STATUS] = help_status, [COMMAND_ADD] = help_add,
        [COMMAND_REMOVE] = help_remove, [COMMAND_ROLL] = help_roll,
        [COMMAND_FIX] = help_fix,       [COMMAND_ANALYZE] = help_analyse,
        [COMMAND_PLAN] = help_plan,     [COMMAND_RUN] = help_run,
        [COMMANDS] = help_all,
    };
    printf("%s%s", texts[which], help_shared);
}
