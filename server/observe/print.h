/* ouro-server --history: the report of a server that is down, from its file. */
#pragma once

/* argv: DIR or FILE, perhaps a time or two, perhaps --json. Prints the report, or what is wrong; the exit status. */
int history_print(int argc, const char *const *argv);
