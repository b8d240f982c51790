/* Makes a tool report its own crash. */
#pragma once

/* After a fatal signal, the tool prints a line with the server's marker BUG REPORT START, and then dies by that signal.
 * Call it first in main. */
void crash_report_install(void);
