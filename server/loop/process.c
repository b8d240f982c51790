/* The process around the node (see process.h). */
#include "server/loop/process.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include "common/buf.h"
#include "common/log.h"
#include "common/notify.h"
#include "common/memory/alloc.h"
#include "common/memory/small_pages.h"
#include "common/thread.h"
#include "server/io.h"

extern char **environ;

void process_settle(void)
{
    struct sigaction plain = { .sa_handler = SIG_DFL };
    sigset_t none;
    (void)sigaction(SIGCHLD, &plain, NULL);
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    (void)umask(umask(0) & ~(mode_t)S_IRWXU);
    int fd;
    while ((fd = open("/dev/null", O_RDWR)) >= 0 && fd <= STDERR_FILENO)
        ;
    if (fd >= 0)
        (void)close(fd);
}

int process_daemonize(void)
{
    pid_t pid = fork();
    if (pid < 0)
        return -errno;
    if (pid > 0)
        _exit(0);
    setsid();
    int fd = open("/dev/null", O_RDWR);
    if (fd < 0)
        return -errno;
    for (int i = 0; i < 3; i++)
        dup2(fd, i);
    if (fd > 2)
        close(fd);
    return 0;
}

void process_write_pidfile(const char *path)
{
    FILE *f = fopen(path, "w");
    if (!f) {
        log_warning("Failed to write PID file: %s", strerror(errno));
        return;
    }
    fprintf(f, "%d\n", (int)getpid());
    fclose(f);
}

void process_remove_pidfile(const char *path)
{
    log_notice("Removing the pid file.");
    unlink(path);
}

bool process_notify_systemd(const char *state)
{
    int result = notify_systemd(state);
    if (result < 0)
        log_warning("Can't send notification to systemd: %s", strerror(-result));
    return result > 0;
}

bool process_notify_upstart(void)
{
    if (!getenv("UPSTART_JOB"))
        return false;
    log_notice("supervised by upstart, will stop to signal readiness");
    raise(SIGSTOP);
    unsetenv("UPSTART_JOB");
    return true;
}

int process_resolve_directory(const char *path, struct buf *b)
{
    char resolved[PATH_MAX];
    return realpath(path, resolved) ? buf_append_str(b, resolved) : -errno;
}

void process_unlimit_core(void)
{
    struct rlimit limit = { RLIM_INFINITY, RLIM_INFINITY };
    if (setrlimit(RLIMIT_CORE, &limit) < 0 && getrlimit(RLIMIT_CORE, &limit) == 0) {
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_CORE, &limit);
    }
}

/* ---- title ---- */

static char *title_begin;
static size_t title_size;

void process_title_init(int argc, char **argv)
{
    /* The kernel shows the memory of argv and, behind it, of the environment; that moves elsewhere first. */
    char *end = argv[0];
    for (int i = 0; i < argc; i++)
        if (argv[i] == end)
            end = argv[i] + strlen(argv[i]) + 1;
    for (int i = 0; environ[i]; i++)
        if (environ[i] == end)
            end = environ[i] + strlen(environ[i]) + 1;
    int n = 0;
    while (environ[n])
        n++;
    char **copy = malloc((size_t)(n + 1) * sizeof(*copy));
    if (!copy)
        return;
    for (int i = 0; i < n; i++)
        copy[i] = strdup(environ[i]);
    copy[n] = NULL;
    environ = copy;
    title_begin = argv[0];
    title_size = (size_t)(end - argv[0]);
}

void process_title_set(const char *title)
{
    if (!title_begin || title_size < 2)
        return;
    size_t n = strlen(title);
    n = n < title_size - 1 ? n : title_size - 1;
    memcpy(title_begin, title, n);
    memset(title_begin + n, 0, title_size - n);
}

/* ---- the system ---- */

int process_oom_score_adj(int value)
{
    char text[16];
    int n = snprintf(text, sizeof(text), "%d", value);
    int fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    int r = write(fd, text, (size_t)n) < 0 ? -errno : 0;
    close(fd);
    return r;
}

static int read_small(const char *path, char *text, size_t size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -errno;
    ssize_t n = read(fd, text, size - 1);
    int r = n < 0 ? -errno : 0;
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    return r;
}

bool process_disable_thp(void)
{
    char mode[64];
    if (read_small("/sys/kernel/mm/transparent_hugepage/enabled", mode, sizeof(mode)) < 0 || !strstr(mode, "[always]"))
        return true; /* nobody gets them unasked */
    const unsigned long except_advised = 1 << 1; /* Linux 6.18: those who ask (slabs) still do */
    if (prctl(PR_SET_THP_DISABLE, 1, except_advised, 0, 0) == 0)
        return true;
    return (mem_huge_pages_are_enabled() && small_pages_for_heap()) || prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0) == 0;
}

int process_oom_score_adj_read(int *ret_value)
{
    char text[32];
    int r = read_small("/proc/self/oom_score_adj", text, sizeof(text));
    if (r == 0)
        *ret_value = atoi(text);
    return r;
}

/* "0-7:2,9": every second of eight, and the tenth. */
static int parse_cpulist(const char *cpulist, cpu_set_t *ret_set)
{
    cpu_set_t set;
    CPU_ZERO(&set);
    for (const char *s = cpulist; *s;) {
        char *end;
        long from = strtol(s, &end, 10), to = from, step = 1;
        if (end == s || from < 0)
            return -EINVAL;
        if (*end == '-') {
            to = strtol(s = end + 1, &end, 10);
            if (end == s)
                return -EINVAL;
            if (*end == ':') {
                step = strtol(s = end + 1, &end, 10);
                if (end == s || step <= 0)
                    return -EINVAL;
            }
        }
        for (long i = from; i <= to && i < CPU_SETSIZE; i += step)
            CPU_SET((size_t)i, &set);
        if (*end && *end != ',')
            return -EINVAL;
        s = *end ? end + 1 : end;
    }
    *ret_set = set;
    return 0;
}

static int pin_to(const cpu_set_t *set)
{
    return sched_setaffinity(0, sizeof(*set), set) < 0 ? -errno : 0;
}

int process_pin(const char *cpulist)
{
    if (!cpulist || !*cpulist)
        return 0;
    cpu_set_t set;
    int r = parse_cpulist(cpulist, &set);
    return r < 0 ? r : pin_to(&set);
}

static cpu_set_t thread_cpus;

static void pin_thread(void)
{
    (void)pin_to(&thread_cpus);
}

int process_pin_threads(const char *cpulist)
{
    int r = *cpulist ? parse_cpulist(cpulist, &thread_cpus)
                     : sched_getaffinity(0, sizeof(thread_cpus), &thread_cpus) < 0 ? -errno : 0;
    cpu_set_t now;
    if (r < 0 || sched_getaffinity(0, sizeof(now), &now) < 0)
        return r;
    if (*cpulist) { /* tried on ourselves, to hear of what is impossible now */
        r = pin_to(&thread_cpus);
        (void)pin_to(&now);
    }
    if (r == 0)
        thread_at_begin(pin_thread);
    return r;
}

long process_memory_total(void)
{
    static _Atomic long total; /* asked once: a system call, and part of each INFO */
    if (!total)
        total = sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGESIZE);
    return total;
}

/* ---- signals ---- */

static void (*on_stop)(int signo);

static void stop_handler(int signo)
{
    on_stop(signo);
}

void process_catch_signals(void (*stop)(int signo))
{
    on_stop = stop;
    struct sigaction ignore = { .sa_handler = SIG_IGN };
    sigaction(SIGHUP, &ignore, NULL);
    sigaction(SIGPIPE, &ignore, NULL);
    sigaction(SIGXFSZ, &ignore, NULL); /* a file that grows past the limit is an error of the write */
    struct sigaction act = { .sa_handler = stop_handler }; /* settle_signals in child.c must reset each of these. */
    sigaction(SIGTERM, &act, NULL);
    sigaction(SIGINT, &act, NULL);
    sigaction(SIGUSR1, &act, NULL);
}

/* ---- figures for INFO ---- */

static double seconds(struct timeval t)
{
    return (double)t.tv_sec + (double)t.tv_usec / 1e6;
}

void process_usage_get(struct process_usage *u)
{
    struct rusage self, children, thread;
    getrusage(RUSAGE_SELF, &self);
    getrusage(RUSAGE_CHILDREN, &children);
    getrusage(RUSAGE_THREAD, &thread);
    *u = (struct process_usage){ seconds(self.ru_utime),     seconds(self.ru_stime),   seconds(children.ru_utime),
                                 seconds(children.ru_stime), seconds(thread.ru_utime), seconds(thread.ru_stime) };
}

static unsigned long long read_rss(bool with_files)
{
    char text[256];
    unsigned long long size, resident, files;
    if (read_small("/proc/self/statm", text, sizeof(text)) < 0 ||
        sscanf(text, "%llu %llu %llu", &size, &resident, &files) != 3)
        return 0;
    return (with_files ? resident : resident - files) * (unsigned long long)sysconf(_SC_PAGESIZE);
}

unsigned long long process_rss(void)
{
    return read_rss(true);
}

unsigned long long process_anonymous_rss(void)
{
    return read_rss(false);
}

unsigned long long process_private_dirty(void)
{
    char line[256];
    unsigned long long kib, sum = 0;
    FILE *f = fopen("/proc/self/smaps_rollup", "re");
    while (f && fgets(line, sizeof(line), f))
        if (sscanf(line, "Private_Dirty: %llu kB", &kib) == 1)
            sum += kib * 1024;
    if (f)
        fclose(f);
    return sum;
}

const char *process_os(void)
{
    static char text[256];
    struct utsname name;
    if (text[0] == '\0' && uname(&name) == 0)
        snprintf(text, sizeof(text), "%.80s %.80s %.80s", name.sysname, name.release, name.machine);
    return text;
}

void process_exit_now(int status)
{
    _exit(status);
}

int process_id(void)
{
    return (int)getpid();
}

bool process_stdout_is_tty(void)
{
    return isatty(STDOUT_FILENO);
}

void process_write(int fd, const char *p, size_t n)
{
    while (n) {
        ssize_t r = write(fd, p, n);
        if (r < 0 && errno == EINTR)
            continue;
        if (r <= 0)
            return;
        p += r;
        n -= (size_t)r;
    }
}

void process_sleep(double seconds)
{
    if (!(seconds > 0))
        return;
    const double longest = 1e9; /* some thirty years */
    seconds = seconds < longest ? seconds : longest;
    struct timespec t = { .tv_sec = (time_t)seconds };
    t.tv_nsec = (long)((seconds - (double)t.tv_sec) * 1e9);
    while (nanosleep(&t, &t) < 0 && errno == EINTR)
        continue;
}

static char executable[4096];
static char start_folder[2048]; /* "": it had no name */

void process_set_executable(const char *argv0)
{
    if (!getcwd(start_folder, sizeof(start_folder)))
        start_folder[0] = '\0';
    if (argv0[0] == '/')
        snprintf(executable, sizeof(executable), "%s", argv0);
    else
        snprintf(executable, sizeof(executable), "%s/%s", start_folder, argv0);
}

int process_restart(char **argv)
{
    if (access(executable, X_OK) < 0)
        return -errno;
    /* Names on the command line are those of the folder where it was given. */
    char back[2048];
    if (!getcwd(back, sizeof(back)) || (start_folder[0] && chdir(start_folder) < 0))
        return -errno;
    (void)close_range(3, ~0u, CLOSE_RANGE_CLOEXEC); /* ours are so already; libraries' may not be */
    crash_watchdog(0, 1); /* the timer would survive exec, but its signal handler would not */
    execv(executable, argv);
    int r = -errno;
    (void)!chdir(back);
    return r;
}

bool process_can_execute(const char *path)
{
    return access(path, X_OK) == 0;
}

const char *process_executable(void)
{
    return executable;
}
