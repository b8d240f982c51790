/* The help texts of ouro-slots. */
#include <stdio.h>

#include "options.h"
#include "tools/cli/cli.h"

/* clang-format off */
static const char help_all[] =
    "Usage: ouro-slots COMMAND [ARGUMENT]... [OPTION]...\n"
    "Creates, inspects, resizes, restarts, repairs and rebalances a cluster. CLUSTER is the HOST:PORT of any of its\n"
    "nodes; you can use -h, -p or -u instead. You can interrupt any command and run it again. An interrupted\n"
    "import leaves keys in the target, so repeat it with --flush.\n"
    "\n"
    "Commands:\n"
    "  demo TOPOLOGY             Run shard, cluster, replicas or sentinel locally, with web pages and a sample load.\n"
    "  serve DIR                 Run a persistent cluster on this host's CPUs that looks like one server.\n"
    "  create HOST:PORT...       Create a cluster from empty nodes, spread across hosts and zones.\n"
    "  preflight SERVER          Print the steps that turn a running server into three nodes. This changes nothing.\n"
    "  ensure SHARD...           Create, repair or resize a cluster so that it matches a list of shards.\n"
    "  status CLUSTER            Show the shards, replicas, lag, load, migrations and problems.\n"
    "  add CLUSTER HOST:PORT...  Add a shard and rebalance, or add replicas.\n"
    "  remove CLUSTER NODE...    Remove nodes, or drain and remove a shard.\n"
    "  roll CLUSTER --exec CMD   Restart every node, one at a time, without downtime.\n"
    "  fix CLUSTER               Repair interrupted migrations, slots without an owner and an unsafe placement.\n"
    "  replace CLUSTER NODE...   Replace dead nodes, a host or a lost shard, or take over after losing the majority.\n"
    "  balance CLUSTER           Plan, show and run a rebalance.\n"
    "  config CLUSTER [ACTION]   Compare, change and save the directives of all nodes.\n"
    "  acl CLUSTER [ACTION]      Compare, change and save the users of all nodes.\n"
    "  archive CLUSTER DIR       Back up continuously, so that any second can be restored.\n"
    "  backup CLUSTER DIR        Save all shards as of one moment.\n"
    "  restore SOURCE CLUSTER    Load an archive, a backup, RDB files or append-only files, or undo a flush.\n"
    "  import SOURCE CLUSTER     Copy a running Redis or Valkey server or cluster, and cut over.\n"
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
    "      --wait SECONDS        Time limit for each step; it restarts while data is loaded or copied (default: 600).\n"

#define SETTLE_HELP \
    "      --settle SECONDS      Before a former master stops serving redirects, wait until it has sent none for\n" \
    "                            this long, but at most five times as long (default: 2).\n"

#define SENTINEL_HELP \
    "      --master-name NAME    The master to use if the address is that of a Sentinel that monitors several.\n" \
    "      --sentinel-user NAME  ACL user for the Sentinels.\n" \
    "      --sentinel-pass PASSWORD\n" \
    "                            Password of the Sentinels, if it differs from that of the servers.\n"

#define KEEP_SETTINGS_HELP \
    "      --keep-settings       Do not copy the cluster's users and directives to the new nodes.\n"

#define KEEP_ROLES_HELP \
    "      --keep-roles          Do not change roles to make the cluster survive the loss of a host or zone.\n"

#define BALANCE_HELP \
    "      --by METRIC           What to balance: memory (default), keys, cpu or ops.\n" \
    "      --within PERCENT      Accept masters that are this close to their share (default: 2).\n"

#define MOVE_HELP \
    "      --keys-per-second N   Limit the average rate of migration (default: no limit).\n" \
    "      --key-by-key          Use MIGRATE even if the nodes support atomic slot migration.\n" \
    "      --allow-evictions     Let a target evict keys by its maxmemory-policy to make room for the slots.\n" \
    "      --allow-weaker        Move slots even to a master without their strong mode or with less persistence.\n" \
    "      --batch N             Keys per MIGRATE command (default: 100).\n" \
    "      --timeout MS          Timeout of a MIGRATE command in milliseconds (default: 60000).\n"

static const char help_demo[] =
    "Usage: ouro-slots demo replicas|sentinel|shard|cluster [OPTION]...\n"
    "Starts servers on 127.0.0.1 in a temporary directory and sends them about 1,000 requests per second. Ctrl-C\n"
    "stops them and deletes the directory. Each server's web page is on its port + 20.\n"
    "\n"
    "  replicas                  A master and two replicas, on ports 7101 to 7103.\n"
    "  sentinel                  The same on ports 7201 to 7203, with Sentinels on ports 7211 to 7213.\n"
    "  shard                     A master and two replicas that fail over automatically, on ports 7001 to 7003. On\n"
    "                            their shared gateway port 7011, they look like one standalone server.\n"
    "  cluster                   Three masters with one replica each, on ports 7001 to 7006, with that gateway port.\n"
    "\n"
    "Use -p to choose another first port. The demo uses ports up to that port + 35.\n"
    "\n"
    "Options:\n"
    "      --strong              Use strong mode: automatic failovers lose no writes, and no read is stale.\n"
    "      --wait SECONDS        Time limit for the servers to start (default: 60).\n"
    DRY_RUN_HELP;

static const char help_serve[] =
    "Usage: ouro-slots serve DIR [OPTION]...\n"
    "Runs one or more masters, with append-only files in DIR. The masters share the gateway port 6379 (or -p) of\n"
    "127.0.0.1, where they look like one standalone server. A master that exits is restarted. Ctrl-C stops them all,\n"
    "and the same command starts them again with their data. They log to standard error.\n"
    "\n"
    "With --gateways, one master has all data, and N other processes handle the connections of the shared port.\n"
    "That gives clients without cluster support more throughput than shards do.\n"
    "\n"
    "Options:\n"
    "      --config FILE         Directives for every node, such as bind, requirepass and maxmemory.\n"
    "                            Put those for one node, such as http-port, in DIR/nodes/PORT/local.conf.\n"
    "                            For a gateway, that file is DIR/gateways/NUMBER/local.conf.\n"
    "      --gateways N          Number of gateways, from 0 to 64. It can change at any start, and DIR remembers it.\n"
    "      --shards N            Number of masters, from 1 to 64 (default for a new cluster: 1). An existing\n"
    "                            cluster is resized at its start.\n"
    "      --node-port PORT      First port of a new cluster's nodes, which use two ports each (default: 7401).\n"
    DRY_RUN_HELP;

#define NEW_CLUSTER_HELP \
    "A new cluster gets strong mode if every shard has three nodes with 'appendonly yes', or if a gateway spans\n" \
    "several shards with replicas. The command prints its decision. To prevent it, give the nodes 'strong no'.\n"
#define SECOND_SHARD_HELP \
    "A cluster with a gateway gets strong mode and appendonly with its second shard, unless they are set explicitly.\n"

static const char help_create[] =
    "Usage: ouro-slots create HOST:PORT... [OPTION]...\n"
    "Creates a cluster with equal slot ranges. It spreads the masters, and the nodes of each shard, across hosts and\n"
    "availability zones (the directive availability-zone), and warns if the loss of one would stop the cluster. Among\n"
    "equal choices, the first nodes become masters. It leaves a complete cluster unchanged, and it refuses to assign\n"
    "slots while any node holds keys. The nodes must be given as arguments, not with -h, -p or -u.\n"
    "\n"
    "One or two shards fail over if at least three nodes have 'cluster-voter yes'. The command then waits until they\n"
    "can. A node with 'cluster-voter only' joins without data, and does not count as a master or replica.\n"
    "\n"
    NEW_CLUSTER_HELP
    "\n"
    "Options:\n"
    "      --replicas N          Replicas per master (default: 1, but 0 for three nodes without strong mode or\n"
    "                            cluster-voter).\n"
    "      --wait SECONDS        Time limit for each step; it restarts while data is loaded or copied (default: 60).\n"
    DRY_RUN_HELP;

static const char help_status[] =
    "Usage: ouro-slots status CLUSTER [OPTION]...\n"
    "Asks every node and shows the shards, replicas, lag, load, running migrations, DOCTOR findings, and hot and\n"
    "large keys. CLUSTER can also be a standalone server or a Sentinel. The memory bar is relative to maxmemory, or\n"
    "to the host's memory if there is no limit.\n"
    "\n"
    "The exit status is 0 if the cluster is healthy, and 1 if it is down or cannot be reached. It is 3 if the\n"
    "cluster is degraded: a node is unreachable or rejects writes, a replica is disconnected or more than 10 seconds\n"
    "behind, a slot is open, the nodes disagree, the loss of a host or zone would needlessly stop a shard, or DOCTOR\n"
    "reports an error.\n"
    "\n"
    "Options:\n"
    SENTINEL_HELP
    "      --no-color            Do not use ANSI colors.\n";

static const char help_add[] =
    "Usage: ouro-slots add CLUSTER HOST:PORT... [OPTION]...\n"
    "Adds empty nodes to a cluster. By default they form one new shard with one master. Once its replicas are in\n"
    "sync, the shard receives its share of the load, as far as its maxmemory allows.\n"
    "The nodes first get the cluster's users, function libraries, and the directives that affect data or clients.\n"
    "A node with 'cluster-voter only' joins without data.\n"
    SECOND_SHARD_HELP
    "\n"
    "Options:\n"
    "      --replicas N          Form as many shards as possible, with N replicas each.\n"
    "      --replica-of NODE     Add the nodes as replicas to the shard of NODE (HOST:PORT or ID), and move no slots.\n"
    "                            With 'auto', they join the shards that have the fewest replicas.\n"
    KEEP_SETTINGS_HELP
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
    "      --shard               Remove the whole shard of each NODE, which must be the shard's master.\n"
    BALANCE_HELP
    MOVE_HELP
    SETTLE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_roll[] =
    "Usage: ouro-slots roll CLUSTER --exec CMD [OPTION]...\n"
    "Restarts every node, one at a time. In each shard the replicas come first. The master then hands over to a\n"
    "replica, restarts, and takes its role back. A node is restarted only while the whole cluster is healthy.\n"
    "Directives and users that were changed at run time and not saved are set again after each restart.\n"
    "\n"
    "CLUSTER can also be a Sentinel, or a standalone server with any replicas, which needs --allow-downtime.\n"
    "\n"
    "/bin/sh runs CMD on this host with the node in the environment variables OURO_HOST, OURO_PORT, OURO_ID and\n"
    "OURO_ROLE (master, replica, voter or sentinel). CMD must restart the node and return. For example:\n"
    "  --exec 'ssh \"$OURO_HOST\" sudo systemctl restart ouro-server'\n"
    "\n"
    "Options:\n"
    "      --exec CMD            The command that restarts one node.\n"
    "      --since TIME          Skip the nodes that have started since this Unix time, to resume a stopped run.\n"
    "      --allow-downtime      Also restart masters that cannot hand over, if they have persistence.\n"
    "      --discard-unsaved     Let the nodes start with only their saved settings.\n"
    "      --sentinels           Also restart the Sentinels, before the servers.\n"
    KEEP_ROLES_HELP
    SENTINEL_HELP
    SETTLE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_fix[] =
    "Usage: ouro-slots fix CLUSTER [OPTION]...\n"
    "Repairs the slot assignment while clients keep writing. An interrupted migration is finished, or rolled back\n"
    "if no key has moved yet. Slots without an owner get one. Stray keys of an open slot, which are on a master\n"
    "that clients are not sent to, return to the slot's owner.\n"
    "Finally, masters hand over and replicas swap shards until the cluster survives the loss of any host or zone.\n"
    "\n"
    "Options:\n"
    "      --prefer owner|stray  Which value to keep if a stray key differs from the owner's (default: stop).\n"
    "      --await-ok            Also wait for restarting nodes, and succeed only when 'status' reports CLUSTER OK.\n"
    KEEP_ROLES_HELP
    MOVE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_replace[] =
    "Usage: ouro-slots replace CLUSTER [DEAD]... [NEW]... [OPTION]...\n"
    "Replaces dead nodes with empty ones. CLUSTER is a live node. NEW is the HOST:PORT of an empty node, which may\n"
    "reuse a dead node's address. DEAD is the HOST:PORT, host or ID of dead nodes; by default, all are replaced.\n"
    "\n"
    "The new nodes get the cluster's settings and join the shards that have the fewest replicas. The cluster then\n"
    "forgets the dead nodes and spreads its masters across hosts and zones. If data could be lost, the command says\n"
    "what is at risk and changes nothing until you add one of the first three options.\n"
    "\n"
    "CLUSTER can also be a Sentinel or a standalone master. The new servers then become replicas of the master.\n"
    "\n"
    "Options:\n"
    "      --takeover            Promote replicas that cannot be elected, and force stopped shards in strong mode.\n"
    "                            A single master that has lost the other voters forgets them and continues alone.\n"
    "                            Writes that only the dead nodes have are lost. Without new nodes, this leaves\n"
    "                            shards that have no live node as they are, so that they can still return.\n"
    "      --from BACKUP         Rebuild shards that have no live node from a backup, an archive or other files.\n"
    "      --empty               Rebuild them without their keys. Without new nodes, the other masters get the slots.\n"
    KEEP_SETTINGS_HELP
    KEEP_ROLES_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_preflight[] =
    "Usage: ouro-slots preflight SERVER [NEW-HOST]... [OPTION]...\n"
    "Examines a standalone server, its replicas and its Sentinels, and prints the directives and commands that turn\n"
    "them into one shard with automatic failover. It changes nothing. SERVER is the HOST:PORT of the master, a\n"
    "replica or a Sentinel.\n"
    "\n"
    "The replicas become the other nodes. If there are fewer than two, name the hosts for new ones. Every port and\n"
    "Unix socket becomes a gateway, so clients keep their addresses. Passwords appear only as placeholders.\n"
    "The nodes also take over the ports of the Sentinels, so that Sentinel clients keep running.\n"
    "\n"
    "Options:\n"
    "      --node-port PORT      First of the new ports for the nodes themselves (default: 7000).\n"
    "      --no-discovery        Retire the Sentinels without replacing them. Their clients need a plain address.\n"
    SENTINEL_HELP;

static const char help_ensure[] =
    "Usage: ouro-slots ensure SHARD... [OPTION]...\n"
    "Makes a cluster match a list of shards. Each SHARD is the HOST:PORT of its nodes, separated by commas. The\n"
    "command can run at every start of the nodes, and in several places at once.\n"
    "\n"
    "It creates the cluster if all nodes answer and are empty. Otherwise, it adds the empty nodes to their shards,\n"
    "forgets the dead nodes whose names they have, and moves slots to the shards that lack their share. Except with\n"
    "--cache, new nodes get the directives that their data needs, such as json-enabled. No users are copied.\n"
    "\n"
    "A standalone server that has restarted in cluster mode on its own files gets all slots, if all other nodes are\n"
    "empty or are its former replicas, and no Sentinel monitors them. Former replicas are emptied and sync again.\n"
    "A node with 'cluster-voter only' can be listed anywhere, and joins without data. A node that has an ACL user\n"
    "named ouro-slots-leaving is neither added nor given slots.\n"
    "\n"
    NEW_CLUSTER_HELP SECOND_SHARD_HELP
    "\n"
    "Options:\n"
    "      --replicas 0          Confirm that nodes with 'cluster-voter yes' are to form shards without replicas.\n"
    "      --drain               Move the slots away from the nodes that are not listed, and remove these nodes.\n"
    "      --cache               If a master has returned without its data, force a failover, or let its shard\n"
    "                            restart empty if no copy is left. This implies --allow-evictions.\n"
    "      --node HOST:PORT      Only create the cluster or bring this node into its shard, and wait until it is in\n"
    "                            sync and has the memory and the mode to take over. This moves no slots, and other\n"
    "                            shards may be down.\n"
    "      --skip-unreachable    Do not wait for the nodes of existing shards to answer or to sync.\n"
    "      --within PERCENT      Leave a shard alone if it lacks at most this much of its share of the slots, or 5%.\n"
    MOVE_HELP
    SETTLE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_balance[] =
    "Usage: ouro-slots balance CLUSTER [OPTION]...\n"
    "Shows each master's share of the load, and moves as few slots as it can to make the shares equal.\n"
    "\n"
    "Options:\n"
    BALANCE_HELP
    "      --over SECONDS        Measure cpu and ops for this long (default: 5).\n"
    MOVE_HELP
    WAIT_HELP
    DRY_RUN_HELP;

#define SETTINGS_HELP \
    "\n" \
    "A change is saved once all nodes have accepted it, and undone if one rejects it or then refuses\n" \
    "connections. CLUSTER can also be a standalone server or a Sentinel. The exit status of diff is 3 if there\n" \
    "are differences.\n" \
    "\n" \
    "With a cluster-secret, the cluster itself keeps a change, and needs only a majority of its voters for it.\n" \
    "diff then also names the lines of the nodes' files that are overridden.\n" \
    "\n" \
    "Options:\n" \
    "      --force               Make a change that deletes data, or stops writes, logins or replication.\n" \
    "      --skip-unreachable    Continue without the nodes that cannot be reached.\n" \
    SENTINEL_HELP \
    DRY_RUN_HELP

static const char help_config[] =
    "Usage: ouro-slots config CLUSTER [ACTION] [OPTION]...\n"
    "Compares, changes and saves the directives of all nodes.\n"
    "\n"
    "Actions:\n"
    "  diff [PATTERN]...         Show the directives that differ, except addresses and paths. This is the default.\n"
    "  get [PATTERN]...          Show the values of directives.\n"
    "  explain [PATTERN]...      Show the shared directives and users, with each node's value and its origin.\n"
    "  set NAME VALUE...         Set one or more directives.\n"
    "  set cluster-secret VALUE  Introduce or rotate the cluster secret without an outage. An empty value removes it.\n"
    "  reset NAME...             Discard the shared values of directives, so that each node's files apply again.\n"
    "  sync                      Copy the directives that affect data or clients from the given node to the others.\n"
    "  save                      Save the current directives and users of each node.\n"
    SETTINGS_HELP;

static const char help_acl[] =
    "Usage: ouro-slots acl CLUSTER [ACTION] [OPTION]...\n"
    "Compares, changes and saves the ACL users of all nodes.\n"
    "\n"
    "Actions:\n"
    "  diff [PATTERN]...         Show the users that differ. This is the default.\n"
    "  list [PATTERN]...         Show the users, without their passwords.\n"
    "  explain [PATTERN]...      Show the shared users, with each node's rules and their origin.\n"
    "  passwords [PATTERN]...    Show the open connections and the last login for each password of the users.\n"
    "  setuser NAME [RULE]...    Create or change a user with the rules of ACL SETUSER.\n"
    "  deluser NAME...           Delete users.\n"
    "  reset NAME...             Discard the shared changes of users, so that each node's files apply again.\n"
    "  sync                      Copy the users of the given node to the others, and delete their other users.\n"
    "  save                      Save the current users of each node.\n"
    SETTINGS_HELP;

#define LOAD_HELP \
    "      --keep-existing       Skip the keys and function libraries that the target already has.\n" \
    "      --replace             Overwrite them.\n" \
    "      --flush               Delete all keys and function libraries of the target first. It saves them in\n" \
    "                            ./undo-TIME, and asks for confirmation on a terminal.\n" \
    "      --no-undo             With --flush, do not save the target first.\n" \
    "      --yes                 With --flush, do not ask.\n" \
    "      --allow-mismatch      With --flush, accept a source that looks incomplete or is from another deployment.\n" \
    "      --users               Also create the ACL users that the target lacks.\n" \
    "      --allow-evictions     Continue if the target evicts keys by its maxmemory-policy.\n" \
    "      --skip-unsupported    Omit data that Ouro does not support, such as module types and commands.\n"

static const char help_archive[] =
    "Usage: ouro-slots archive CLUSTER DIR [OPTION]...\n"
    "Backs up continuously until it is stopped, so that 'restore DIR --until TIME' can return to any second. It\n"
    "follows failovers and resharding, and never pauses writes. CLUSTER can also be a standalone server or a\n"
    "Sentinel. DIR must be new, empty, or the archive of the same deployment or of one that it has replaced.\n"
    "\n"
    "Options:\n"
    "      --keep DURATION       Keep this much restorable time, such as 12h or 30d (default: 7d).\n"
    "      --exec COMMAND        Run this shell command each minute to copy DIR without its *.partial files. The\n"
    "                            servers then report the last time that a successful run has copied.\n"
    "      --list                Show the restorable times, gaps and flushes in DIR. Omit CLUSTER.\n"
    "      --verify              Like --list, but check all checksums, and fail if a file is damaged or missing.\n"
    SENTINEL_HELP;

static const char help_backup[] =
    "Usage: ouro-slots backup CLUSTER DIR [OPTION]...\n"
    "Saves all shards as of one moment, as RDB files with a manifest. Writes pause until every master has started\n"
    "its snapshot. CLUSTER can also be a standalone server or a Sentinel. DIR must be new or empty.\n"
    "CLUSTER can also be the directory of an archive, which is then converted to a backup.\n"
    "\n"
    "Options:\n"
    "      --from-replicas       Take each snapshot on a replica. Outside a cluster, a replica's address is enough.\n"
    "      --allow-partial       If some shards are down, save the most current reachable node of each shard.\n"
    "      --until TIME          With an archive, save the data as of this time (see 'restore --help').\n"
    "      --verify              Check the existing backup in DIR. Omit CLUSTER; no server is needed.\n"
    "      --skip-unsupported    Accept snapshots with data that Ouro cannot restore, such as module types.\n"
    SENTINEL_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_restore[] =
    "Usage: ouro-slots restore SOURCE... CLUSTER [OPTION]...\n"
    "Loads keys and function libraries into a running cluster of any size, a standalone server or a Sentinel group.\n"
    "SOURCE is an archive, a backup, an RDB file, an append-only directory, or a directory of such files. It is\n"
    "never modified. By default, the command changes nothing if the target has one of the keys with another value.\n"
    "\n"
    "A temporary server replays archives and append-only files. It needs one shard's memory and space in TMPDIR.\n"
    "With --dry-run and no CLUSTER, it rehearses the restore, and reports the keys, the memory and the time.\n"
    "\n"
    "It names each user and shared directive that differs from the source. --users also repeats the source's shared\n"
    "changes of users, such as a new password or a deletion, unless the target has changed that user itself.\n"
    "\n"
    "Options:\n"
    LOAD_HELP
    "      --settings            Also set the directives that the cluster of the backup has shared.\n"
    "      --match PATTERN       Restore only the keys that match this glob pattern, and no function libraries.\n"
    "      --slots LIST          Restore only the keys of these slots, such as 0-99,200, and no function libraries.\n"
    "      --db FROM[:TO],...    Restore only these databases, each into the database TO if that is given. With\n"
    "                            any of these three options, --flush deletes only the selected keys.\n"
    "      --before-flush        Restore what the last FLUSHALL, FLUSHDB or restart without data of each shard lost.\n"
    "      --skip-flushes N      With --before-flush, ignore the last N flushes and undo the one before them.\n"
    "      --until TIME          Restore an archive as of this time, or append-only files through this second,\n"
    "                            which needs aof-timestamp-enabled. TIME is like -10m, 09:26, 09:26:30,\n"
    "                            2026-03-14T09:26, a Unix time or that of a log. Without a zone, it is local time.\n"
    "      --allow-partial       Accept a partial backup, or files that have only a part of a transaction.\n"
    SENTINEL_HELP
    WAIT_HELP
    DRY_RUN_HELP;

static const char help_import[] =
    "Usage: ouro-slots import SOURCE CLUSTER [OPTION]...\n"
    "Copies all databases and function libraries of a running Redis, Valkey or Ouro. SOURCE is a HOST:PORT or a URI\n"
    "(rediss:// for TLS). Each side can be a cluster, a standalone server or a Sentinel group. By default, the target\n"
    "must be empty. The connection options apply to the target, and --insecure applies to both sides.\n"
    "\n"
    "Options:\n"
    "      --follow              Keep applying the source's writes until you type cutover or send SIGUSR1. The\n"
    "                            cutover pauses the source's writes for 24 hours, applies the rest, and verifies.\n"
    "      --cutover             Like --follow, but cut over as soon as the target has caught up.\n"
    "      --scan                Copy once with SCAN and DUMP instead of PSYNC. This misses concurrent writes.\n"
    "      --match PATTERN       Copy only the keys that match. --flush then deletes only such keys.\n"
    "      --db FROM[:TO],...    Copy only these databases, each into the database TO if that is given.\n"
    "      --verify              Only compare the keys of both sides, and print each difference. With --follow,\n"
    "                            --flush, --keep-existing or --replace, import first and then compare.\n"
    "      --from-replicas       Read each shard from a replica. A replica as SOURCE does that for its own shard.\n"
    "      --settle SECONDS      Start over only when no slot of the source has moved for this long (default: 2).\n"
    LOAD_HELP
    "      --source-user NAME    ACL user for the source.\n"
    "      --source-pass PASSWORD\n"
    "                            Password of the source (default: the environment variable OURO_SOURCE_AUTH).\n"
    "      --source-cacert FILE  Trusted CA certificates for the source.\n"
    "      --source-cert FILE    Client certificate for the source.\n"
    "      --source-key FILE     Private key of that certificate.\n"
    "      --source-sni HOST     Server name to send to the source, and to accept in its certificate.\n"
    "      --source-master-name NAME\n"
    "                            The master to copy if SOURCE is a Sentinel that monitors several.\n"
    SENTINEL_HELP
    WAIT_HELP
    DRY_RUN_HELP;

#define INPUT_HELP                                                                                               \
    "      --input FORMAT        auto (default), csv, or plain to take FILE literally: no header, quotes or CSV.\n" \
    "      --decimal-mark CHAR   '.' or ',', for files in which numbers such as 1.200 are ambiguous.\n"

static const char help_analyse[] =
    "Usage: ouro-slots analyze FILE|HOST:PORT [OPTION]...\n"
    "Finds hot or large prefixes and hash tags, and predicts how even the load can be. 'analyse' is the same command.\n"
    "\n"
    "FILE has one key per line, optionally followed by its bytes and its operations, separated by tabs. It can also\n"
    "be a CSV file or the output of redis-cli. Use - for standard input. HOST:PORT (or -h, -p, -u) names a server or\n"
    "any node of a cluster. SCAN reads the keys of all databases, and a sample is measured with MEMORY USAGE.\n"
    "\n"
    "Keys with the same hash tag always stay on one master. For each such tag, the report shows the number of\n"
    "masters beyond which adding masters no longer helps.\n"
    "\n"
    "Options:\n"
    "      --by METRIC           keys, memory, cpu or ops (default: memory if it is known, otherwise keys).\n"
    "      --over SECONDS        Measure cpu and ops for this long (default: 1). MONITOR finds the keys.\n"
    "      --masters LIST        Numbers of masters to evaluate (default: 3,6,12).\n"
    "      --top N               Number of prefixes and of tags to show (default: 20).\n"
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
    "      --secret-file FILE    Log in with the cluster secret in FILE (- for standard input) instead of a password.\n"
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
        [COMMAND_ARCHIVE] = help_archive,
        [COMMAND_BACKUP] = help_backup, [COMMAND_RESTORE] = help_restore,
        [COMMAND_IMPORT] = help_import, [COMMAND_SERVE] = help_serve,
        [COMMAND_CONFIG] = help_config, [COMMAND_REPLACE] = help_replace,
        [COMMAND_ACL] = help_acl,       [COMMAND_BALANCE] = help_balance,
        [COMMAND_ENSURE] = help_ensure, [COMMAND_PREFLIGHT] = help_preflight,
        [COMMANDS] = help_all,
    };
    printf("%s%s", texts[which], help_shared);
}
