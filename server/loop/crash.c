/* The crash report: what the process says when it finds a bug in itself or is hit by a fatal signal.
 *
 * The texts that operators and test suites look for are Redis': "=== REDIS BUG REPORT START", "crashed by signal",
 * "ASSERTION FAILED", "Guru Meditation", "STACK TRACE". Everything goes through log_raw, without allocation; what may
 * itself fail (the node's description) comes last, with a second fault ending the process at once. */
#include <errno.h>
#include <execinfo.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <ucontext.h>
#include <unistd.h>

#include "common/log.h"
#include "common/panic.h"
#include "common/sanitize.h"
#include "server/loop/crash.h"
#include "server/loop/process.h"
#include "server/loop/symbols.h"

enum {
    TRACE_MAX = 100,
    STACK_WORDS = 16,
    CODE_MAX = 1024,  /* bytes of code shown, */
    CODE_BEHIND = 32, /* so many of them behind the instruction */
    REPORT_MAX_S = 60,
};

static struct crash_info info;
static volatile sig_atomic_t reporting; /* a report is under way: faults in it end the process */
static bool enabled = true, tests_memory = true;

void crash_say(const char *format, ...)
{
    char line[1024];
    va_list ap;
    va_start(ap, format);
    vsnprintf(line, sizeof(line), format, ap);
    va_end(ap);
    log_raw(line);
}

static void *instruction_of(void *context)
{
#if defined(__x86_64__)
    return context ? (void *)((ucontext_t *)context)->uc_mcontext.gregs[REG_RIP] : NULL;
#elif defined(__aarch64__)
    return context ? (void *)((ucontext_t *)context)->uc_mcontext.pc : NULL;
#else
    (void)context;
    return NULL;
#endif
}

static void name_frame(void *at)
{
    struct symbol s;
    if (symbol_find(at, &s))
        crash_say("%s(%s+0x%zx)[%p]\n", s.file, s.name, (size_t)((char *)at - s.begin), at);
    else
        backtrace_symbols_fd(&at, 1, log_raw_fd());
}

static void stack_trace(void *context)
{
    void *frames[TRACE_MAX];
    log_raw("\n------ STACK TRACE ------\n");
    void *at = instruction_of(context);
    if (at) {
        log_raw("EIP:\n");
        name_frame(at);
    }
    log_raw("\nBacktrace:\n");
    int n = backtrace(frames, TRACE_MAX);
    for (int i = 0; i < n; i++)
        name_frame(frames[i]);
}

static void registers(void *context)
{
#if defined(__x86_64__)
    static const struct { const char *name; int reg; } regs[] = {
        { "RAX", REG_RAX }, { "RBX", REG_RBX }, { "RCX", REG_RCX }, { "RDX", REG_RDX }, { "RDI", REG_RDI },
        { "RSI", REG_RSI }, { "RBP", REG_RBP }, { "RSP", REG_RSP }, { "R8", REG_R8 },   { "R9", REG_R9 },
        { "R10", REG_R10 }, { "R11", REG_R11 }, { "R12", REG_R12 }, { "R13", REG_R13 }, { "R14", REG_R14 },
        { "R15", REG_R15 }, { "RIP", REG_RIP }, { "EFL", REG_EFL },
    };
    log_raw("\n------ REGISTERS ------\n");
    const ucontext_t *uc = context;
    for (size_t i = 0; i < sizeof(regs) / sizeof(*regs); i++)
        crash_say("%s:%016llx%s", regs[i].name, (unsigned long long)uc->uc_mcontext.gregs[regs[i].reg],
            i % 4 == 3 ? "\n" : " ");
    log_raw("\nStack contents, from the top:\n");
    const uintptr_t *stack = (const uintptr_t *)uc->uc_mcontext.gregs[REG_RSP];
    for (int i = 0; i < STACK_WORDS && (uintptr_t)stack % sizeof(*stack) == 0; i++)
        crash_say("(%016zx) -> %016zx\n", (uintptr_t)(stack + i), stack[i]);
#else
    (void)context;
#endif
}

/* The machine's code of the function that failed: memory may say other than the program's file. */
static void code_at(void *context)
{
    struct symbol found;
    const unsigned char *at = instruction_of(context);
    if (!at || !symbol_find(at, &found) || found.begin == (const char *)at)
        return;
    const unsigned char *from = (const unsigned char *)found.begin, *to = at + CODE_BEHIND;
    if (to - from > CODE_MAX)
        from = to - CODE_MAX;
    log_raw("\n------ DUMPING CODE AROUND EIP ------\n");
    crash_say("Symbol: %s (base: %p)\nModule: %s\n"
              "$ xxd -r -p /tmp/dump.hex /tmp/dump.bin\n"
              "$ objdump --adjust-vma=%p -D -b binary -m i386:x86-64 /tmp/dump.bin\n------\n",
              found.name, (const void *)found.begin, found.file, (const void *)from);
    for (; from < to; from++)
        crash_say("%02x%s", *from, (to - from) % 32 == 1 ? "\n" : "");
}

static void begin_report(void)
{
    /* Whoever died while it held a lock of the allocator may wait for it now: then the report ends here. */
    (void)signal(SIGALRM, SIG_DFL);
    (void)alarm(REPORT_MAX_S);
    log_raw("\n\n=== REDIS BUG REPORT START: Cut & paste starting from here ===\n");
    crash_say("%d:M # %s crashed\n", (int)getpid(), info.version);
}

static void end_report(void *context)
{
    if (info.describe)
        info.describe(log_raw_fd());
    if (tests_memory && !WITH_ASAN) /* whose own memory must not be touched */
        crash_test_memory();
    code_at(context);
    log_raw("\n"
            "=== REDIS BUG REPORT END. ===\n"
            "\n"
            "       Please report this crash in the project's issue tracker and include everything from START to "
            "END.\n"
            "\n"
            "  Suspect RAM error? Use ouro-server --test-memory to verify it.\n"
            "\n");
    if (info.pidfile)
        unlink(info.pidfile);
}

/* Lets the signal do what it would have done without us: core dump and exit status as expected. */
static void die_by(int signo)
{
    struct sigaction def = { .sa_handler = SIG_DFL, .sa_flags = SA_NODEFER | SA_RESETHAND };
    sigaction(signo, &def, NULL);
    kill(getpid(), signo);
    _exit(1);
}

static void on_fatal(int signo, siginfo_t *si, void *context)
{
    if (reporting || !enabled)
        die_by(signo);
    reporting = 1;
    begin_report();
    crash_say("%d:M # crashed by signal: %d, si_code: %d\n", (int)getpid(), signo, si->si_code);
    if (signo == SIGSEGV || signo == SIGBUS)
        crash_say("%d:M # Accessing address: %p\n", (int)getpid(), si->si_addr);
    if (si->si_code <= 0 && si->si_pid)
        crash_say("%d:M # Killed by PID: %ld, UID: %d\n", (int)getpid(), (long)si->si_pid, (int)si->si_uid);
    stack_trace(context);
    if (!log_hides_user_data()) /* registers and the stack can hold pieces of keys and values */
        registers(context);
    end_report(context);
    die_by(signo);
}

static void on_panic(const struct panic *p)
{
    if (reporting)
        _exit(1);
    reporting = 1;
    if (enabled) {
        begin_report();
        if (p->assertion) {
            crash_say("%d:M # === ASSERTION FAILED ===\n", (int)getpid());
            crash_say("%d:M # ==> %s:%d '%s' is not true\n", (int)getpid(), p->file, p->line, p->text);
        } else {
            crash_say("%d:M # ------------------------------------------------\n", (int)getpid());
            crash_say("%d:M # !!! Software Failure. Press left mouse button to continue\n", (int)getpid());
            crash_say("%d:M # Guru Meditation: %s #%s:%d\n", (int)getpid(), p->text, p->file, p->line);
            crash_say("%d:M # ------------------------------------------------\n", (int)getpid());
        }
        stack_trace(NULL);
        end_report(NULL);
    }
    if (info.exit_on_panic)
        _exit(1);
    die_by(SIGABRT);
}

static void on_watchdog(int signo, siginfo_t *si, void *context);

void crash_install(const struct crash_info *given)
{
    info = *given;
    void *warm[1];
    backtrace(warm, 1); /* loads the unwinder now, not in a signal handler */
    symbols_load();
    static const int signals[] = { SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT };
    struct sigaction act = { .sa_sigaction = on_fatal, .sa_flags = SA_NODEFER | SA_SIGINFO };
#if !defined(__SANITIZE_ADDRESS__)
    for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++)
        sigaction(signals[i], &act, NULL);
#else
    sigaction(SIGABRT, &act, NULL);
    (void)signals;
#endif
    struct sigaction alarm_act = { .sa_sigaction = on_watchdog, .sa_flags = SA_SIGINFO | SA_RESTART };
    sigaction(SIGALRM, &alarm_act, NULL);
    panic_set_handler(on_panic);
}

void crash_enable(bool report, bool memory_test)
{
    enabled = report;
    tests_memory = memory_test;
}

void crash_forked(void)
{
    info.pidfile = NULL;
    tests_memory = false; /* each page that it writes to would be copied, on a machine that may be full */
}

/* ---- watchdog ---- */

static void on_watchdog(int signo, siginfo_t *si, void *context)
{
    (void)signo;
    int saved = errno;
    bool by_hand = si->si_code <= 0; /* kill -ALRM: somebody wants to know what the loop does */
    crash_say(by_hand ? "\nReceived SIGALRM\n" : "\n--- WATCHDOG TIMER EXPIRED ---\n");
    stack_trace(context);
    crash_say("--------\n\n");
    errno = saved;
}

void crash_watchdog(int period_ms, int hz)
{
    int ms = period_ms && period_ms < 2000 / hz ? 2000 / hz : period_ms;
    struct itimerval t = { .it_value = { ms / 1000, (ms % 1000) * 1000 } };
    setitimer(ITIMER_REAL, &t, NULL);
}
