/* ouro-server --history: prints a report from a history file, without a running server. */
#pragma once

/* argv is DIR|FILE [FROM [TO]] [--json]. Prints the report or an error, and returns the exit status. */
int history_print(int argc, const char *const *argv);
