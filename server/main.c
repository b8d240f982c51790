/* ouro-server: reads the configuration, becomes the process that was asked for, makes the node and runs it. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/memory/alloc.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/num.h"
#include "common/text.h"
#include "server/config/apply.h"
#include "server/base/command.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/drivers/sentinel/sentinel.h"
#include "server/drivers/shared/shared.h"
#include "server/observe/info.h"
#include "server/io.h"
#include "server/clients/listeners.h"
#include "server/loop/process.h"
#include "server/loop/supervisor.h"
#include "server/node.h"
#include "server/config/options_rows.h"
#include "server/base/version.h"
#include "server/observe/print.h"
#include "server/observe/doctor.h"

static struct node *node; /* for the crash report */

/* Redis' line to the word: test kits and scripts cut the version out of it, to know which options they may pass. */
static void print_version(void)
{
    printf("Redis server v=%s sha=00000000:0 malloc=%s bits=%d build=%s (Ouro %s)\n", REDIS_VERSION,
           mem_allocator_name(), (int)sizeof(long) * 8, OURO_VERSION, OURO_VERSION);
}

static void print_usage(void)
{
    puts("Usage: ouro-server [FILE] [--DIRECTIVE VALUE]... [-]\n"
         "       ouro-server FILE --sentinel\n"
         "       ouro-server --check-system\n"
         "       ouro-server --test-memory MEGABYTES\n"
         "       ouro-server --history DIRECTORY|FILE [FROM [TO]] [--json]\n"
         "Runs the server. FILE has the format of redis.conf, and - reads more directives from standard input.\n"
         "Any directive can be passed as an option, which overrides the file. redis.conf.sample describes them.\n"
         "\n"
         "Options:\n"
         "      --sentinel            Run as a Sentinel, which keeps its state in FILE.\n"
         "      --check-system        Check the kernel settings and exit.\n"
         "      --test-memory         Test that much RAM for faults and exit.\n"
         "      --history             Print a report from the history file of a stopped server and exit.\n"
         "  -v, --version             Print the versions of Ouro and of the Redis that it is compatible with.\n"
         "  -h, --help                Print this summary.\n"
         "\n"
         "Examples:\n"
         "  ouro-server --port 6380 --appendonly yes\n"
         "  ouro-server ./redis.conf --io-backend epoll");
}

static bool test_memory(const char *megabytes)
{
    uint64_t n;
    if (num_parse_u64(bytes_of_str(megabytes), &n))
        return process_test_memory(n);
    (void)fputs("--test-memory needs a size in megabytes, as in: ouro-server --test-memory 1024\n", stderr);
    return false;
}

/* Words that end the program before it is a server. */
static void answer_questions(int argc, char **argv)
{
    if (argc < 2)
        return;
    const char *word = argv[1];
    if (!strcmp(word, "-v") || !strcmp(word, "--version")) {
        print_version();
        exit(0);
    }
    if (!strcmp(word, "-h") || !strcmp(word, "--help")) {
        print_usage();
        exit(0);
    }
    if (!strcmp(word, "--test-memory"))
        exit(test_memory(argc == 3 ? argv[2] : "") ? 0 : 1);
    if (!strcmp(word, "--check-system"))
        exit(doctor_check_system() ? 0 : 1);
    if (!strcmp(word, "--history"))
        exit(history_print(argc - 2, (const char *const *)argv + 2));
}

static bool is_sentinel(int argc, char **argv)
{
    const char *name = strrchr(argv[0], '/');
    name = name ? name + 1 : argv[0];
    bool sentinel = strstr(name, "redis-sentinel") || strstr(name, "ouro-sentinel") || strstr(name, "valkey-sentinel");
    for (int i = 1; i < argc; i++)
        sentinel |= !strcmp(argv[i], "--sentinel");
    return sentinel;
}

static void be_sentinel(struct options *o, struct config *config)
{
    o->sentinel = true;
    log_set_role('X');
    config_attach_lines(config, sentinel_line_rules, NULL);
    config_set_default(config, "port", "26379");
    bool is_image = strcmp(config_find(config, BYTES("protected-mode"))->def, "private") == 0;
    config_set_default(config, "protected-mode", is_image ? "private" : "no");
}

/* ---- becoming the process ---- */

static bool supervise(struct process_config *p)
{
    bool automatic = p->supervised == SUPERVISED_AUTO;
    if (p->supervised == SUPERVISED_SYSTEMD || (automatic && getenv("NOTIFY_SOCKET")))
        return process_notify_systemd("STATUS=Ouro is loading...\n");
    if (p->supervised == SUPERVISED_UPSTART || (automatic && getenv("UPSTART_JOB")))
        return process_notify_upstart();
    return false;
}

static void banner(bool configured)
{
    log_notice("oO0OoO0OoO0Oo Ouro is starting oO0OoO0OoO0Oo");
    log_notice("Ouro version=%s, compatible with Redis version=%s, bits=%d, pid=%d, just started", OURO_VERSION,
               REDIS_VERSION, (int)sizeof(long) * 8, process_id());
    if (configured)
        log_notice("Configuration loaded");
    else
        log_warning("Warning: no config file specified, so all directives that are not on the command line have their "
                    "defaults. To use a file, pass its path as the first argument.");
}

static void logo(const struct options *o)
{
    int port = o->net.port ? o->net.port : o->tls.port;
    log_notice("Running mode=%s, port=%d. PID: %d", node_mode(node), port, process_id());
    bool tty = o->process.logfile[0] == '\0' && process_stdout_is_tty();
    if (!o->process.always_show_logo && !tty)
        return;
    char text[512];
    snprintf(text, sizeof(text),
             "\n"
             "         .-~~~-.\n"
             "       .'  ___  `.      Ouro %s  (as Redis %s)\n"
             "      /  .'   `>~~@\n"
             "      |  |     |        Port: %d\n"
             "      \\  `.___.'        PID: %d\n"
             "       `.      .'\n"
             "         `~~~~'\n\n",
             OURO_VERSION, REDIS_VERSION, port, process_id());
    log_raw(text);
}

static void describe_for_crash(int fd)
{
    if (node)
        info_write_fd(node, fd);
}

static void install_crash_report(struct options *o, const char *pidfile)
{
    static struct crash_info info;
    info = (struct crash_info){ .version = "Ouro " OURO_VERSION " (Redis " REDIS_VERSION ")",
                                .describe = describe_for_crash,
                                .pidfile = pidfile,
                                .exit_on_panic = o->process.use_exit_on_panic };
    crash_install(&info);
    crash_enable(o->process.crash_log_enabled, o->process.crash_memcheck_enabled);
}

/* Affinities are set only if a directive asks for it: sandboxes may kill a process that sets one (the unit of Debian's
 * redis-server does). Threads are pinned as well if only the server has a list, because they would inherit its CPUs. */
static void pin(const struct process_config *p)
{
    if (!p->bio_cpulist[0] && !p->server_cpulist[0])
        return;
    if (process_pin_threads(p->bio_cpulist) < 0)
        log_warning("Can't pin the background threads to the CPUs '%s'", p->bio_cpulist);
    if (process_pin(p->server_cpulist) < 0)
        log_warning("Can't pin the server to the CPUs '%s'", p->server_cpulist);
}

/* Everything between a good configuration and a node that may start. Returns the pid file's path or NULL. */
static const char *become(struct options *o, bool configured)
{
    struct process_config *p = &o->process;
    bool supervised = supervise(p);
    if (p->daemonize && !supervised) {
        int r = process_daemonize();
        if (r < 0) {
            log_warning("Can't fork in background: %s", strerror(-r));
            exit(1);
        }
    }
    banner(configured);
    const char *pidfile = p->pidfile[0] ? p->pidfile : p->daemonize ? "/var/run/redis.pid" : NULL;
    if (pidfile)
        process_write_pidfile(pidfile);
    if (p->disable_thp)
        process_disable_thp();
    process_unlimit_core();
    pin(p);
    o->net.maxclients_wanted = o->net.maxclients;
    process_reserve_thread_files(o->net.io_threads);
    o->net.maxclients = process_raise_file_limit((int)o->net.maxclients, o->cluster.enabled, o->net.http_port != 0);
    install_crash_report(o, pidfile);
    return pidfile;
}

static void check_data_folder(const struct options *o)
{
    struct buf folder = BUF_INIT(BUF_UNLIMITED);
    int r = o->sentinel || o->persist.save_n == 0 ? 0 : io_may_write(".");
    (void)io_getcwd(&folder);
    if (r < 0)
        log_warning("WARNING: The data directory %s is not writable: %s. After the first failed snapshot, the server "
                    "will reject writes and will not exit on SIGTERM. Give the server's user write permission on the "
                    "directory, set 'dir' to another directory, or disable snapshots with 'save \"\"'.",
                    buf_cstr(&folder), strerror(-r));
    buf_done(&folder);
}

static void announce(struct options *o)
{
    check_data_folder(o);
    log_warning("Server initialized");
    doctor_warn_of_system(o->net.tcp_backlog, o->process.ignore_warnings);
    doctor_warn_of_access(node);
    uint64_t maxmemory = o->keyspace.maxmemory;
    if (maxmemory > 0 && maxmemory < 1024 * 1024)
        log_warning("WARNING: You specified a maxmemory value that is less than 1MB (%llu bytes). A number without "
                    "a unit counts bytes, so add mb or gb if you meant more.", (unsigned long long)maxmemory);
}

/* The data are loaded. */
static void announce_ready(void *ctx)
{
    struct options *o = ctx;
    if (o->net.port)
        log_notice("Ready to accept connections tcp");
    if (o->net.unixsocket && o->net.unixsocket[0])
        log_notice("Ready to accept connections unix");
    if (o->tls.port)
        log_notice("Ready to accept connections tls");
    if (o->process.supervised == SUPERVISED_SYSTEMD || o->process.supervised == SUPERVISED_AUTO)
        process_notify_systemd("STATUS=Ready to accept connections\nREADY=1\n");
}

/* Runs the node until it is told to stop. */
static int serve(struct options *o, struct config *config, int argc, char **argv)
{
    config_set_owner(config, node);
    process_title_init(argc, argv);
    apply_to_process(node);
    logo(o);
    node_take_signals(node);
    process_catch_signals(node_request_shutdown_signal);
    announce(o);
    return node_run(node, announce_ready, o);
}

/* The nodes of `ouro-slots serve` stand in for one server, whose directive is `databases`. It cannot lower the number,
 * because earlier releases ignored it, and may have stored keys in any database. */
static void raise_served_databases(struct options *o)
{
    enum { DEFAULT_DATABASES = 16 };
    if (o->process.databases == DEFAULT_DATABASES)
        return;
    if (o->process.databases >= o->cluster.databases)
        o->cluster.databases = o->process.databases;
    else
        log_warning("WARNING: 'databases %d' has no effect, because cluster-databases is %d. To have fewer databases, "
                    "set cluster-databases.",
                    o->process.databases, o->cluster.databases);
}

/* Everything from the configuration to the end of the node. The exit status. */
static int run(struct options *o, struct config *config, int argc, char **argv)
{
    int detached = supervisor_attach();
    if (detached < 0) {
        (void)fprintf(stderr, "Can't attach to ouro-slots serve: %s\n", strerror(-detached));
        return 1;
    }
    if (config_load(config, argc, argv) < 0)
        return 1;
    if (supervisor_state())
        config_save_every_change(config, SAVED_CONFIG);
    shared_driver_preset(config, o);
    apply_at_start(o);
    int unwritable = log_probe();
    if (unwritable < 0) {
        (void)fprintf(stderr,
                      "\n*** FATAL CONFIG FILE ERROR (Redis " REDIS_VERSION ") ***\nCan't open the log file: %s\n",
                      strerror(-unwritable));
        return 1;
    }
    if (supervisor_state())
        raise_served_databases(o);
    const char *pidfile = become(o, argc > 1);
    if (node_new(config, o, argc, argv, &node) < 0)
        return 1;
    int r = serve(o, config, argc, argv);
    if (pidfile)
        process_remove_pidfile(pidfile);
    if (r == 0)
        log_warning("%s is now ready to exit, bye bye...", o->sentinel ? "Sentinel" : "Ouro");
    node_free(node);
    if (r >= 0)
        supervisor_note_clean_exit();
    return r < 0;
}

int main(int argc, char **argv)
{
    process_settle();
    answer_questions(argc, argv);
    bool sentinel = is_sentinel(argc, argv);
    process_set_executable(argv[0]);
    clock_ticks_calibrate();
    (sentinel ? command_table_init_sentinel : command_table_init)();
    struct options *o = mem_zalloc(sizeof(*o));
    struct config *config = config_new();
    node_owner_init(o, config);
    if (sentinel)
        be_sentinel(o, config);
    else if (getenv("OURO_SIGTERM_FAILOVER")) /* The units set it, because an option would override the file. */
        config_set_default(config, "shutdown-on-sigterm", "failover");
    int status = run(o, config, argc, argv);
    crash_watchdog(0, 1); /* Nothing resets the timer any more, and its handler must not interrupt the exit. */
    config_free(config);
    options_done(o);
    mem_free(o);
    command_table_done();
    return status;
}
