/* Makes a tool report its own crash (see crash.h). */
#include "tools/cli/crash.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "common/panic.h"

static void on_fatal_signal(int number)
{
    char cause[16], line[256];
    (void)snprintf(cause, sizeof(cause), "SIG%s", sigabbrev_np(number));
    panic_write_note(cause);
    int n = snprintf(line, sizeof(line), "\n%.64s: BUG REPORT START: crashed by %s. Please report this bug.\n",
                     program_invocation_short_name, cause);
    (void)!write(STDERR_FILENO, line, (size_t)n);
    (void)raise(number);
}

void crash_report_install(void)
{
    static const int signals[] = { SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT };
    static char stack[64 << 10]; /* The handler must also run after a stack overflow. */
    const struct sigaction action = { .sa_handler = on_fatal_signal, .sa_flags = (int)(SA_RESETHAND | SA_ONSTACK) };
    stack_t current;
    panic_prepare_note();
    /* A sanitizer keeps the stack and the handlers that it has installed. */
    if (sigaltstack(NULL, &current) == 0 && (current.ss_flags & SS_DISABLE))
        (void)sigaltstack(&(stack_t){ .ss_sp = stack, .ss_size = sizeof(stack) }, NULL);
    for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++) {
        struct sigaction before;
        if (sigaction(signals[i], NULL, &before) == 0 && before.sa_handler == SIG_DFL)
            (void)sigaction(signals[i], &action, NULL);
    }
}
