/* What the files of the debugger share. Nobody else includes this.
 *
 *   debugger.c          where the script stops
 *   debugger_command.c  what the user asks for then
 *   debugger_text.c     values and replies as text */
#pragma once

#include "common/buf.h"
#include "server/script/debugger.h"
#include "server/script/inner.h"

enum { BREAKPOINTS_MAX = 64 };

enum { DEBUG_TEXT_MAX = 16 << 20 }; /* bytes of one value, and of the lines between two stops; the rest is omitted */

struct debugger {
    struct debug_host host;
    struct bytes source;
    int line; /* that runs */
    int breakpoints[BREAKPOINTS_MAX], breakpoints_n;
    bool step, breakpoint_called; /* stop at the next line */
    bool asked;                   /* the user runs a command */
    bool gone;                    /* nobody debugs any more */
    bool aborting, ended;
    bool hinted;                  /* that texts are trimmed */
    size_t maxlen;                /* of texts, 0: unlimited */
    usec_t time_limit, resumed;
    struct buf lines;             /* to be sent */
    int lines_n;
};

/* ---- debugger.c ---- */
void debug_say(struct debugger *, struct bytes line);
void debug_say_text(struct debugger *, const char *line);
void debug_say_trimmed(struct debugger *, struct bytes line);
void debug_say_line(struct debugger *, int line); /* of the source; nothing if there is none */
bool debug_has_line(const struct debugger *, int line);

/* ---- debugger_command.c ---- */
bool debug_command(lua_State *, struct debugger *, int argc, const struct bytes *argv); /* true: the script goes on */

/* ---- debugger_text.c ---- */
void debug_append_value(struct buf *, lua_State *, int index, int depth);
void debug_append_reply(struct buf *, struct bytes resp);
