/* ouro-sim: runs the state machines of replication/, cluster/ and sentinel/ in simulated worlds; see README.md. */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/num.h"
#include "common/panic.h"
#include "tests/sim/excuses.h"
#include "tests/sim/rules.h"
#include "tests/sim/run.h"
#include "tests/sim/world.h"

enum { KIND_MAX = 96, KINDS_MAX = 64, EXAMPLES = 5, RUN_SECONDS_MAX = 10, PLACES_EVERY = 50 };

/* With this option, jemalloc zeroes large blocks without the kernel, which saves up to a third of the time. */
__attribute__((visibility("default"))) const char *malloc_conf = "thp:always";

static const char usage[] =
    "usage: ouro-sim [--standalone | --cluster | --migrations | --places | --gateway | --sentinel]\n"
    "                [--strong | --strong-off] [--mixed | --no-map] [--slow-disks] [--seats] [--stress]\n"
    "                [--seed N] [--runs N] [--keep-going] [--ceilings FILE] [--rules FILE] [--trace]\n"
    "       ouro-sim [--trace] [--write] SCENARIO...\n"
    "\n"
    "  --standalone  simulate masters and replicas without automatic failover (the default)\n"
    "  --cluster     simulate clusters\n"
    "  --migrations  simulate clusters with atomic slot migrations, as --cluster does for every third seed\n"
    "  --places      simulate large clusters that lose a host or a zone, as --cluster does for a few seeds\n"
    "  --gateway     simulate the gateway and its transactions in such clusters; odd seeds use strong mode\n"
    "  --sentinel    simulate a master with replicas and Sentinels\n"
    "  --strong      simulate strong mode; the seed chooses the topology unless an option above does\n"
    "  --strong-off  run the clients and checks of --strong against servers with `strong no`, which must fail\n"
    "  --map         use the ownership map (the default); a tenth of the runs are mixed\n"
    "  --mixed       let nodes withdraw and restore their support, so that maps end and are founded again\n"
    "  --slow-disks  let saves of nodes.conf take up to 3 s in every run of a cluster, instead of one in ten\n"
    "  --seats       give clusters one, two or four shards, and let nodes without slots vote\n"
    "  --stress      add slow links, full disks, scripts and closed ports; needs --cluster or --sentinel\n"
    "  --resume      set strong-resume-after, and run its trials; needs --stress, --strong and --cluster\n"
    "  --no-map      run clusters without the map, and check only what Valkey guarantees\n"
    "  --seed N      the first seed (default 1)\n"
    "  --runs N      how many consecutive seeds to run (default 1)\n"
    "  --keep-going  continue after a violation, and count the violations by kind\n"
    "  --ceilings F  fail if a check was waived more often than the file allows for these options\n"
    "  --rules F     fail if no run has reached one of the rules that the file lists for these options\n"
    "  --trace       print the faults and the log of every process\n"
    "  --write       store the new trace in each scenario file instead of comparing it\n";

struct options {
    struct run_result (*run)(uint64_t seed);
    uint64_t seed, runs;
    bool keep_going, write;
    const char *ceilings, *rules;
    char mode[128]; /* the options that choose what is simulated, which name a section of those two files */
};

/* Shared with the child processes of --keep-going. */
struct progress {
    uint64_t seed; /* the one that is running */
    struct run_result sum;
    char kind[KIND_MAX]; /* of its violation */
};

struct tally {
    char kind[KIND_MAX];
    uint64_t count, seeds[EXAMPLES];
};

static struct progress *progress;

static void note_failure(const char *kind)
{
    snprintf(progress->kind, sizeof(progress->kind), "%s", kind);
}

static void on_panic(const struct panic *p)
{
    snprintf(progress->kind, sizeof(progress->kind), "assertion-%s:%d", basename(p->file), p->line);
    printf("FAILED, seed %" PRIu64 ": %s: %s\n", progress->seed, progress->kind, p->text);
    fflush(stdout);
    _exit(1);
}

static struct run_result run_cluster(uint64_t seed)
{
    if (play_stress)
        return play_mode == PLAY_PLAIN ? run_whole(seed) : run_strong_cluster(seed);
    if (seed % PLACES_EVERY == 22 && play_mode != PLAY_STRONG_OFF) /* run_default chooses a cluster for these seeds */
        return run_places(seed);
    if (play_mode != PLAY_PLAIN)
        return run_strong_cluster(seed);
    return seed % 3 ? run_whole(seed) : run_resharding(seed);
}

static struct run_result run_standalone(uint64_t seed)
{
    return play_mode == PLAY_PLAIN ? run_random(seed) : run_strong_standalone(seed);
}

static struct run_result run_gateway(uint64_t seed)
{
    run_forwarding(seed);
    run_power_failures(seed);
    enum play_mode chosen = play_mode;
    if (chosen == PLAY_PLAIN && seed % 2 && play_with_map)
        play_mode = PLAY_STRONG;
    struct run_result result = run_transactions(seed);
    play_mode = chosen;
    return result;
}

/* Strong mode uses the cheaper topologies more often. */
static struct run_result run_default(uint64_t seed)
{
    uint64_t share = play_mode == PLAY_PLAIN ? 0 : seed % 25;
    return (share < 10 ? run_standalone : share < 17 ? run_group : share < 24 ? run_cluster : run_resharding)(seed);
}

/* The summary has the totals of these, but the ceilings limit runs. */
static void count_excuses(const struct run_result *one)
{
    (void)excused(NULL, one->excused_forced, "a forced map undid the move of a key");
    (void)excused(NULL, one->excused_floor, "a master served a key below its floor");
    (void)excused(NULL, one->repaired, "a key needed a repair after a forced map or a time without one");
    (void)excused(NULL, one->unmapped_waits, "the cluster had to wait for a dead node");
    (void)excused(NULL, one->forced, "a shard needed REPLICATION FORCE");
    (void)excused(NULL, one->suspended, "a key hit a limit of strong mode");
}

static void run_remaining(const struct options *o)
{
    for (; progress->seed - o->seed < o->runs; progress->seed++) {
        if (o->keep_going) /* CPU time, because a run at low priority can wait for long */
            (void)setitimer(ITIMER_PROF, &(struct itimerval){ .it_value.tv_sec = RUN_SECONDS_MAX }, NULL);
        excuses_begin_run();
        rules_begin_run();
        struct run_result one = o->run(progress->seed);
        count_excuses(&one);
        progress->sum.takeovers += one.takeovers;
        progress->sum.writes += one.writes;
        progress->sum.states += one.states;
        progress->sum.keys += one.keys;
        progress->sum.moves += one.moves;
        progress->sum.claims += one.claims;
        progress->sum.repaired += one.repaired;
        progress->sum.key_writes += one.key_writes;
        progress->sum.unmapped_writes += one.unmapped_writes;
        progress->sum.suspended += one.suspended;
        progress->sum.unmapped_waits += one.unmapped_waits;
        progress->sum.versions += one.versions;
        progress->sum.foundings += one.foundings;
        progress->sum.forced_maps += one.forced_maps;
        progress->sum.excused_forced += one.excused_forced;
        progress->sum.excused_floor += one.excused_floor;
        progress->sum.replies += one.replies;
        progress->sum.forced += one.forced;
        progress->sum.ended_runs += one.ended_runs;
        progress->sum.transactions += one.transactions;
        progress->sum.full += one.full;
        progress->sum.partial += one.partial;
        progress->sum.virtual_ms += one.virtual_ms;
    }
}

/* False if a run has failed. */
static bool run_in_child(const struct options *o)
{
    int status;
    progress->kind[0] = 0;
    fflush(stdout);
    pid_t child = fork();
    if (child == 0) {
        run_remaining(o);
        exit(0);
    }
    if (child < 0 || waitpid(child, &status, 0) < 0) {
        perror("ouro-sim");
        exit(2);
    }
    if (status && !progress->kind[0]) {
        note_failure(WIFSIGNALED(status) && WTERMSIG(status) == SIGPROF ? "hang" : "crash");
        printf("FAILED, seed %" PRIu64 ": %s\n", progress->seed, progress->kind);
    }
    return status == 0;
}

static uint64_t count_violations(const struct options *o)
{
    struct tally kinds[KINDS_MAX] = { 0 };
    uint64_t failures = 0;
    for (; progress->seed - o->seed < o->runs && !run_in_child(o); progress->seed++, failures++) {
        struct tally *t = kinds;
        while (t < kinds + KINDS_MAX - 1 && t->count && strcmp(t->kind, progress->kind) != 0)
            t++;
        memcpy(t->kind, progress->kind, KIND_MAX);
        if (t->count < EXAMPLES)
            t->seeds[t->count] = progress->seed;
        t->count++;
    }
    for (const struct tally *t = kinds; t < kinds + KINDS_MAX && t->count; t++) {
        printf("%8" PRIu64 "  %-40s seeds", t->count, t->kind);
        for (uint64_t i = 0; i < t->count && i < EXAMPLES; i++)
            printf(" %" PRIu64, t->seeds[i]);
        printf("\n");
    }
    return failures;
}

static int random_runs(const struct options *o)
{
    uint64_t failures = 0;
    progress->seed = o->seed;
    if (o->rules && !rules_load(o->rules, o->mode))
        return 1;
    if (o->keep_going)
        failures = count_violations(o);
    else
        run_remaining(o);
    const struct run_result *sum = &progress->sum;
    printf("%" PRIu64 " runs from seed %" PRIu64 ", %" PRIu64 " failed: %" PRIu64 " states compared, %" PRIu64
           " full and %" PRIu64 " partial syncs, %" PRIu64 " minutes of simulated time\n", o->runs, o->seed, failures,
           sum->states, sum->full, sum->partial, sum->virtual_ms / 60000);
    if (sum->takeovers)
        printf("%" PRIu64 " takeovers followed the refusal of a master\n", sum->takeovers);
    excuses_print();
    if (sum->versions)
        printf("%" PRIu64 " maps checked, of which %" PRIu64 " were founded and %" PRIu64 " forced\n", sum->versions,
               sum->foundings, sum->forced_maps);
    if (sum->keys || sum->repaired)
        printf("%" PRIu64 " moves of %" PRIu64 " keys checked; %" PRIu64 " keys excused by a forced map and %" PRIu64
               " below the floor\nwithout a map: %" PRIu64 " moves and %" PRIu64 " of %" PRIu64 " writes; %" PRIu64
               " keys needed a repair after that or a forced map\n", sum->moves, sum->keys, sum->excused_forced,
               sum->excused_floor, sum->claims, sum->unmapped_writes, sum->key_writes, sum->repaired);
    if (sum->unmapped_waits)
        printf("%" PRIu64 " runs had to wait for a dead node\n", sum->unmapped_waits);
    if (sum->replies)
        printf("%" PRIu64 " replies checked; REPLICATION FORCE was needed %" PRIu64 " times; %" PRIu64
               " keys hit a limit of strong mode\n", sum->replies, sum->forced, sum->suspended);
    if (sum->ended_runs)
        printf("all locks ended in %" PRIu64 " runs; %" PRIu64 " programs checked for atomicity and isolation\n",
               sum->ended_runs, sum->transactions);
    bool reached_all = rules_report();
    bool is_within = !o->ceilings || excuses_are_within_ceilings(o->ceilings, o->mode);
    return failures > 0 || !reached_all || !is_within;
}

/* Returns how many arguments the option at `argv` takes up, or 0 if it is invalid. */
static int parse_option(struct options *o, char **argv)
{
    uint64_t *number = strcmp(*argv, "--seed") == 0 ? &o->seed : strcmp(*argv, "--runs") == 0 ? &o->runs : NULL;
    if (number)
        return argv[1] && num_parse_u64(bytes_of_str(argv[1]), number) ? 2 : 0;
    const char **file = strcmp(*argv, "--ceilings") == 0 ? &o->ceilings
                        : strcmp(*argv, "--rules") == 0  ? &o->rules
                                                         : NULL;
    if (file) {
        *file = argv[1];
        return argv[1] ? 2 : 0;
    }
    size_t used = strlen(o->mode);
    if (strcmp(*argv, "--keep-going") != 0 && strcmp(*argv, "--trace") != 0)
        (void)snprintf(o->mode + used, sizeof(o->mode) - used, "%s%s", used ? " " : "", *argv);
    if (strcmp(*argv, "--standalone") == 0)
        o->run = run_standalone;
    else if (strcmp(*argv, "--strong") == 0)
        play_mode = PLAY_STRONG;
    else if (strcmp(*argv, "--strong-off") == 0)
        play_mode = PLAY_STRONG_OFF;
    else if (strcmp(*argv, "--map") == 0)
        play_with_map = true;
    else if (strcmp(*argv, "--no-map") == 0)
        play_with_map = false;
    else if (strcmp(*argv, "--slow-disks") == 0)
        play_slow_disks = true;
    else if (strcmp(*argv, "--stress") == 0)
        play_stress = true;
    else if (strcmp(*argv, "--resume") == 0)
        play_resumes = true;
    else if (strcmp(*argv, "--seats") == 0)
        play_seats = true;
    else if (strcmp(*argv, "--mixed") == 0)
        play_mixed = true;
    else if (strcmp(*argv, "--cluster") == 0)
        o->run = run_cluster;
    else if (strcmp(*argv, "--migrations") == 0)
        o->run = run_resharding;
    else if (strcmp(*argv, "--places") == 0)
        o->run = run_places;
    else if (strcmp(*argv, "--gateway") == 0)
        o->run = run_gateway;
    else if (strcmp(*argv, "--sentinel") == 0)
        o->run = run_group;
    else if (strcmp(*argv, "--keep-going") == 0)
        o->keep_going = true;
    else if (strcmp(*argv, "--trace") == 0)
        world_tracing = true;
    else if (strcmp(*argv, "--write") == 0)
        o->write = true;
    else
        return 0;
    return 1;
}

int main(int argc, char **argv)
{
    struct options o = { .run = run_default, .seed = 1, .runs = 1 };
    int files = 0;
    for (int i = 1, used = 1; i < argc; i += used) {
        used = argv[i][0] == '-' ? parse_option(&o, argv + i) : 1;
        if (!used) {
            bool asked = strcmp(argv[i], "--help") == 0;
            fputs(usage, asked ? stdout : stderr);
            return asked ? 0 : 2;
        }
        if (argv[i][0] != '-')
            argv[1 + files++] = argv[i];
    }
    if (play_stress && o.run != run_cluster && o.run != run_group) {
        fputs("ouro-sim: --stress needs --cluster or --sentinel\n", stderr);
        return 2;
    }
    if (play_resumes && (!play_stress || o.run != run_cluster || play_mode != PLAY_STRONG)) {
        fputs("ouro-sim: --resume needs --stress, --strong and --cluster\n", stderr);
        return 2;
    }
    bool ok = true;
    for (int i = 1; i <= files; i++)
        ok &= run_scenario(argv[i], o.write);
    if (files)
        return ok ? 0 : 1;
    progress = mmap(NULL, sizeof(*progress), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (progress == MAP_FAILED || !excuses_init()) {
        perror("ouro-sim");
        return 2;
    }
    world_on_failure = note_failure;
    panic_set_handler(on_panic);
    return random_runs(&o);
}
