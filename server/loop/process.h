/* The process around the node: becoming a daemon, pid file, supervision, limits, signals, title, crash report.
 *
 * System calls that have nothing to do with events; main.c calls them in order. All log what fails. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* First of all: resets what exec hands down and the server relies on. An ignored SIGCHLD makes waitpid fail; a blocked
 * signal never arrives; a umask may take away the owner's own access to new files; a file opened as descriptor 1 or 2
 * would receive what is printed. */
void process_settle(void);
int process_daemonize(void);                       /* in the child: 0; the parent has exited; -errno */
void process_write_pidfile(const char *path);
void process_remove_pidfile(const char *path);
/* Tells the supervisor (systemd's NOTIFY_SOCKET, upstart) a state: "READY=1\nSTATUS=...\n". True when there was one. */
bool process_notify_systemd(const char *state);
bool process_notify_upstart(void);                 /* raises SIGSTOP as upstart expects */
/* Raises the limit of open files for `maxclients` clients and 32 of our own. Returns how many clients fit. If the hard
 * limit permits it, it also makes room for the links of the cluster bus and for the connections of the HTTP port. */
int process_raise_file_limit(int maxclients, bool cluster, bool http);
enum { PROCESS_HTTP_CONNS_MAX = 2048 };
/* Raises that limit for `spare` more connections, as far as the hard limit allows. Returns true if they fit. */
bool process_spare_files(int maxclients, bool cluster, bool http, int spare);
/* The same for the descriptors of this many I/O threads. Once they are reserved, all these functions count them. */
bool process_thread_files_fit(int maxclients, bool cluster, bool http, int io_threads);
void process_reserve_thread_files(int io_threads);
/* Raises the limit of a cluster node for `wanted` further descriptors, and returns how many of them it allows. */
int process_reserve_files(int maxclients, bool http, int wanted);
int process_clients_within(uint64_t file_limit, int maxclients); /* how many of them that limit allows */
struct buf;
/* Appends the absolute path of a directory, without symbolic links. Returns 0 or -errno. */
int process_resolve_directory(const char *path, struct buf *);
void process_unlimit_core(void);
bool process_disable_thp(void); /* no huge pages but where they are asked for; see common/memory/slab.c */
/* Takes argv's memory for the title; title_set writes it, cut to what fits. */
void process_title_init(int argc, char **argv);
void process_title_set(const char *title);
int process_oom_score_adj(int value);              /* 0 or -errno */
int process_oom_score_adj_read(int *ret_value);
int process_pin(const char *cpulist);              /* "0,2-4"; "" = leave; 0 or -EINVAL/-errno */
/* The same for the threads that begin later; "" = where this one may run now, wherever it is pinned later. Each of
 * them then sets its affinity, which sandboxes may forbid: only to be called if a directive asks for it. */
int process_pin_threads(const char *cpulist);
long process_memory_total(void);                   /* bytes of physical memory */
/* --test-memory: prints the progress and the result. Returns false after a fault or if the memory is unavailable. */
bool process_test_memory(size_t megabytes);
/* Runs one round of that test with `value` as the data background. Prints the first fault and returns false for it. */
bool process_march(volatile uint64_t *words, size_t n, uint64_t value);

/* ---- the machine, for the checks of server/observe/doctor_system.c ---- */
/* What is not known is -1, "" in texts. */
struct process_system {
    int overcommit, somaxconn; /* vm.overcommit_memory, net.core.somaxconn */
    int huge_pages;            /* 1: transparent ones are given to everybody */
    char clock_source[32];
    double clock_ns;           /* that one reading of the clock takes; 0: not measured */
    bool clock_is_call;        /* ... since it is a system call */
    int64_t memory_limit;      /* of the container, bytes; 0: none */
    int64_t cpu_periods, cpu_throttled, cpu_throttled_us; /* of its CPU limit, since its start; periods 0: no limit */
    int cpus;                  /* that I/O threads could use, which is 1 under `ouro-slots serve`; 0: not read */
    int64_t listen_overflows;  /* connections that were dropped before they were accepted */
    int64_t swapped, resident; /* bytes of this process */
    int64_t huge_bytes;        /* ... in huge pages that nobody asked for */
    int64_t disk_free, disk_size, snapshot_size; /* bytes; of the working folder; size 0: not known */
};
/* `root` stands before all paths of the kernel's files: "". The first only reads four settings; the second takes
 * milliseconds, and may be called in a thread. `snapshot`: the path of the RDB file. */
void process_read_settings(const char *root, struct process_system *ret_system);
void process_read_system(const char *root, const char *snapshot, struct process_system *ret_system);
/* The lowest memory limit of the process's cgroup and its ancestors, or the physical memory if that is less. */
uint64_t process_memory_available(const char *root);
void process_time_clock(struct process_system *); /* clock_ns, clock_is_call: 1 ms */
/* What changes from second to second, and takes 100 us: for a thread. */
struct process_limits {
    double throttled_s;  /* as in process_load */
    double memory_share; /* of the container's limit, in use; 0: there is none */
    double disk_free;    /* bytes; of the working folder */
};
void process_read_limits(const char *root, struct process_limits *ret_limits);
/* Whether the working directory lacks room for `bytes` and for a copy of this file, which need not exist. */
bool process_disk_is_full(int64_t bytes, const char *file);
struct process_disk_room {
    uint64_t bytes; /* that this process may still write; UINT64_MAX if that is unknown */
    bool is_exact;  /* The file system is known not to compress, so a larger file cannot fit. */
};
struct process_disk_room process_disk_room(const char *directory);
uint64_t process_address_space_left(void); /* under `ulimit -v` and `ulimit -d`; UINT64_MAX without them */
/* When a file was last written, and last changed in any way, in ns since 1970. Both are 0 if it is missing. */
void process_file_changes(const char *path, int64_t *ret_written, int64_t *ret_changed);
int64_t process_file_time(const char *path);      /* when it was written, s since 1970; 0: there is none */
bool process_is_supervised(void);                 /* somebody starts it again when it ends */

/* SIGTERM, SIGINT and SIGUSR1 call `stop` (async-signal-safe); SIGHUP, SIGPIPE and SIGXFSZ are ignored. */
void process_catch_signals(void (*stop)(int signo));

/* ---- timer on the CPU time of the calling thread (cpu_timer.c) ---- */
/* Once started, it calls `tick` from a signal handler on that thread after each period, until `tick` returns false.
 * cpu_timer_new returns NULL if the system refuses a timer; the other functions accept NULL. */
struct cpu_timer *cpu_timer_new(int period_ms, bool (*tick)(void *ctx), void *ctx);
void cpu_timer_start(struct cpu_timer *); /* makes no system call if the timer runs already */
void cpu_timer_free(struct cpu_timer *);

/* ---- crash report (crash.c) ---- */
struct crash_info {
    const char *version;                /* first lines of the report */
    void (*describe)(int fd);           /* INFO, clients, current command, ... to fd; may fail itself */
    const char *pidfile;
    bool exit_on_panic;                 /* use-exit-on-panic: exit(1) instead of the signal */
};
void crash_install(
    const struct crash_info *); /* keeps a copy; catches SIGSEGV SIGBUS SIGFPE SIGILL SIGABRT and panics */
void crash_enable(bool report, bool memory_test); /* crash-log-enabled, crash-memcheck-enabled */
/* Logs a stack trace unless it is called again within the period; 0 turns it off. The caller repeats the call `hz`
 * times a second, so the period is raised to at least two such intervals. A SIGALRM sent by hand always logs one. */
void crash_watchdog(int period_ms, int hz);
void crash_forked(void); /* in a child: the pid file is not its own */

/* ---- figures for INFO ---- */
struct process_usage {
    double user_s, sys_s, user_children_s, sys_children_s, user_thread_s, sys_thread_s;
};
void process_usage_get(struct process_usage *ret_usage);
/* What the thread that asks got of the processors, in seconds since it began; 0 where the kernel doesn't say. All but
 * active_s may be a second old. */
struct process_load {
    double active_s;    /* it ran */
    double wait_s;      /* it was ready to run, but others had the processor */
    double throttled_s; /* the CPU limit of the container stopped the process */
};
void process_load_get(struct process_load *ret_load);
/* The same and more, cheap enough for each second. For the thread that opened the files. */
struct process_files;
struct process_pulse {
    double active_s, wait_s;
    uint64_t rss; /* bytes resident */
    uint64_t major_faults;
};
struct process_files *process_files_open(void);
void process_files_close(struct process_files *); /* NULL is fine */
void process_pulse_get(const struct process_files *, struct process_pulse *ret_pulse);
double process_throttled_in(const char *stat); /* seconds, in the text of a cgroup's cpu.stat */
/* The path of cpu.stat for the text of /proc/self/cgroup. */
bool process_cgroup_in(const char *cgroups, char *ret_path, size_t size);
/* What this thread has had: a system call of 0.5 us. */
struct process_thread {
    int64_t ran_us;
    int64_t rests; /* times that it gave the processor away, to wait for something */
    int64_t major_faults;
};
void process_thread_get(struct process_thread *ret_thread);
unsigned long long process_rss(void);          /* bytes resident */
unsigned long long process_anonymous_rss(void); /* the same without mapped files; 0 if unknown */
/* Bytes of memory that are this process's own copy: in a child, what was copied since the fork. Takes the longer the
 * more memory there is. */
unsigned long long process_private_dirty(void);
const char *process_os(void);                  /* "Linux 6.1.0 x86_64" */
_Noreturn void process_exit_now(int status);    /* async-signal-safe; nothing is cleaned up */
int process_id(void);
bool process_stdout_is_tty(void);
void process_write(int fd, const char *p, size_t n); /* all of it, or as much as goes */
void process_sleep(double seconds);            /* blocks the loop: DEBUG SLEEP; below 0 and NaN: not at all */
bool process_can_execute(const char *path);
const char *process_executable(void);          /* absolute path of the program, as it was started */
void process_set_executable(const char *argv0); /* at start; keeps the folder of the start, too */
/* The program once more in the place of this process, where that began: same pid, our files closed. Returns only when
 * it fails: -errno. */
int process_restart(char **argv);
