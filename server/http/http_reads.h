/* Which commands GET /r runs, and with which arguments. */
#pragma once

#include "server/base/command.h"

/* NULL: it may run, if its user may. Else a line for who asked. `cmd` NULL: unknown. */
const char *http_reads_refusal(const struct command_entry *cmd, int argc, const struct bytes *argv);
