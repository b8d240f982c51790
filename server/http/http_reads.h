/* Decides which commands and arguments GET /r accepts. */
#pragma once

#include "server/base/command.h"

/* Returns NULL if the command is allowed, subject to the ACL, or else an error message. `cmd` is NULL if unknown. */
const char *http_reads_refusal(const struct command_entry *cmd, int argc, const struct bytes *argv);
