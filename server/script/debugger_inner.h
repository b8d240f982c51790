/* What the files of the debugger share. Nobody else includes this.
 *
 *   debugger.c          where the script stops
 *   debugger_command.c  what the user asks for then
 *   debugger_text.c     values and replies as text */
#pragma once

#include "common/buf.h"
#include "server/script/debugger.h"
#include "server/script/debugger_scope.h"
#include "server/script/debugger_source.h"
#include "server/script/inner.h"

#define DEBUG_CHUNK "@user_script"

enum { DEBUG_TEXT_MAX = 16 << 20 }; /* bytes of one value, and of the lines between two stops; the rest is omitted */

struct debugger {
    struct debug_host host;
    struct debug_source source;
    struct debug_scope scope; /* of this stop, once a command has needed it */
    int line; /* that runs */
    bool step, breakpoint_called; /* stop at the next line */
    bool asked;                   /* the user runs a command */
    bool gone;                    /* nobody debugs any more */
    bool aborting, ended;
    bool knows_maxlen;            /* The user has set it or has been told about it. */
    size_t maxlen;                /* of a line with a value, in bytes; SIZE_MAX if unlimited */
    usec_t time_limit, resumed;
    struct buf lines;             /* to be sent */
    int lines_n;
};

/* ---- debugger.c ---- */
void debug_say(struct debugger *, struct bytes line);
void debug_say_text(struct debugger *, const char *line);
/* The line is cut at 127 bytes. */
void debug_say_format(struct debugger *, const char *format, ...) __attribute__((format(printf, 2, 3)));
void debug_say_value(struct debugger *, struct buf *line); /* shortens `line` to maxlen first */
void debug_say_line(struct debugger *, int line); /* of the source; nothing if there is none */

/* ---- debugger_command.c ---- */
bool debug_command(lua_State *, struct debugger *, int argc, const struct bytes *argv); /* true: the script goes on */

/* ---- debugger_text.c ---- */
void debug_append_value(struct buf *, lua_State *, int index, int depth);
void debug_append_reply(struct buf *, struct bytes resp);
