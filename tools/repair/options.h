/* The command lines of both tools. */
#pragma once

#include "tools/cli/cli.h"
#include "tools/repair/repair.h"

/* Prints `usage` if help was requested. With `aof`, it also accepts --truncate-to-timestamp. */
enum cli_result repair_options(int argc, char **argv, bool aof, const char *usage, struct repair_options *ret);
