/* See debugger.h. Lua calls on_event at each line of the script, and now and then between. What the debugger has to say
 * is collected in lines and sent when it stops. The texts are Redis 7.2's. */
#include "server/script/debugger.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "common/memory/alloc.h"
#include "common/buf.h"
#include "server/script/debugger_inner.h"

struct debugger *debugger_new(const struct debug_host *host, struct bytes source, usec_t time_limit)
{
    enum { MAXLEN = 256 };
    struct debugger *d = mem_zalloc(sizeof(*d));
    d->host = *host;
    debug_source_init(&d->source, source);
    d->time_limit = time_limit;
    d->maxlen = MAXLEN;
    d->step = true;
    d->lines = BUF_INIT(BUF_UNLIMITED);
    return d;
}

void debugger_free(struct debugger *d)
{
    if (!d)
        return;
    debug_source_done(&d->source);
    debug_scope_clear(&d->scope);
    buf_done(&d->lines);
    mem_free(d);
}

void debugger_attach(struct engine *e, struct debugger *d)
{
    e->debugger = d;
}

/* ---- lines ---- */

void debug_say(struct debugger *d, struct bytes line)
{
    if (d->lines.n > DEBUG_TEXT_MAX)
        return;
    buf_append_char(&d->lines, '+');
    for (size_t i = 0; i < line.n; i++)
        buf_append_char(&d->lines, line.p[i] == '\r' || line.p[i] == '\n' ? ' ' : line.p[i]);
    buf_append(&d->lines, BYTES("\r\n"));
    d->lines_n++;
}

void debug_say_text(struct debugger *d, const char *line)
{
    debug_say(d, bytes_of_str(line));
}

void debug_say_format(struct debugger *d, const char *format, ...)
{
    char line[128];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(line, sizeof(line), format, arguments);
    va_end(arguments);
    debug_say_text(d, line);
}

void debug_say_value(struct debugger *d, struct buf *line)
{
    bool is_cut = line->n > d->maxlen;
    if (is_cut) {
        line->n = d->maxlen;
        buf_append_str(line, " ...");
    }
    debug_say(d, buf_bytes(line));
    if (is_cut && !d->knows_maxlen)
        debug_say_text(d, "<hint> To see long values in full, enter 'maxlen 0'.");
    d->knows_maxlen |= is_cut;
}

static void flush(struct debugger *d)
{
    struct buf all = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&all, "*%d\r\n", d->lines_n);
    buf_append(&all, buf_bytes(&d->lines));
    d->host.write(d->host.ctx, buf_bytes(&all));
    buf_done(&all);
    buf_clear(&d->lines);
    d->lines_n = 0;
}

void debugger_end(struct debugger *d)
{
    if (d->ended)
        return;
    d->ended = true;
    d->host.ending(d->host.ctx);
    debug_say_text(d, "<endsession>");
    flush(d);
}

/* ---- commands of the script ---- */

/* Commands of the script are shown when the user steps over them, and those of the user. */
static bool shows_commands(const struct debugger *d)
{
    return !d->gone && !d->ended && (d->step || d->asked);
}

void debugger_called(struct debugger *d, int argc, const struct bytes *argv)
{
    if (!shows_commands(d))
        return;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    buf_append_str(&line, "<redis>");
    for (int i = 0; i < argc; i++) {
        buf_append_char(&line, ' ');
        buf_append(&line, argv[i]);
    }
    debug_say(d, buf_bytes(&line));
    buf_done(&line);
}

void debugger_answered(struct debugger *d, struct bytes reply, bool refused)
{
    static const struct bytes code = BYTES("-ERR ");
    if (!shows_commands(d))
        return;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    if (reply.n && reply.p[0] == '-') {
        struct bytes text = bytes_of(reply.p, reply.n - 2);
        if (refused)
            text = bytes_of(text.p + 1, text.n - 1);
        if (refused && reply.n > code.n && memcmp(reply.p, code.p, code.n) == 0)
            text = bytes_of(reply.p + code.n, reply.n - 2 - code.n);
        buf_append_str(&line, "<error> ");
        buf_append(&line, text);
        debug_say(d, buf_bytes(&line));
        buf_clear(&line);
    }
    if (!refused) {
        buf_append_str(&line, "<reply> ");
        debug_append_reply(&line, reply);
        debug_say_value(d, &line);
    }
    buf_done(&line);
}

void debugger_failed(lua_State *L, const char *text)
{
    struct debugger *d = engine_of(L)->debugger;
    if (!d || !shows_commands(d))
        return;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&line, "<error> -%s", text);
    debug_say(d, buf_bytes(&line));
    buf_done(&line);
}

/* ---- stopping ---- */

void debug_say_line(struct debugger *d, int line)
{
    struct bytes text = debug_source_line(&d->source, line);
    if (!text.p)
        return;
    struct buf b = BUF_INIT(BUF_UNLIMITED);
    bool is_marked = debug_source_is_marked(&d->source, line);
    buf_printf(&b, "%s%s%-3d ", line == d->line ? "->" : "  ", is_marked ? "#" : " ", line);
    buf_append(&b, text);
    debug_say(d, buf_bytes(&b));
    buf_done(&b);
}

/* Why the script stops here; NULL: it does not. */
static const char *reason(struct debugger *d, const lua_Debug *at)
{
    if (at->event != LUA_HOOKLINE) {
        bool late = d->time_limit && clock_monotonic_us() - d->resumed > d->time_limit;
        return late ? "timeout reached, infinite loop?" : NULL;
    }
    if (d->breakpoint_called)
        return "redis.breakpoint() called";
    if (debug_source_is_marked(&d->source, d->line))
        return "break point";
    return d->step ? "step over" : NULL;
}

static void stop(lua_State *L, struct debugger *d, const char *why)
{
    char text[128];
    int argc;
    struct bytes *argv;
    engine_cover_frame(L);
    debug_scope_clear(&d->scope);
    snprintf(text, sizeof(text), "* Stopped at %d, stop reason = %s", d->line, why);
    debug_say_text(d, text);
    debug_say_line(d, d->line);
    flush(d);
    d->step = d->breakpoint_called = false;
    for (;;) {
        if (!d->host.read(d->host.ctx, &argc, &argv)) {
            d->gone = true;
            engine_watch_plainly(L);
            return;
        }
        if (debug_command(L, d, argc, argv))
            break;
        flush(d);
    }
    d->resumed = clock_monotonic_us();
}

static void on_event(lua_State *L, lua_Debug *at)
{
    struct debugger *d = engine_of(L)->debugger;
    lua_getinfo(L, "Sl", at);
    if (!d || d->gone || strcmp(at->source, DEBUG_CHUNK) != 0)
        return;
    d->line = at->currentline;
    const char *why = d->aborting ? NULL : reason(d, at);
    if (why)
        stop(L, d, why);
    if (d->aborting)
        engine_stop(L, "script aborted for user request");
}

void debugger_watch(lua_State *L)
{
    enum { INSTRUCTIONS = 100000 };
    engine_of(L)->debugger->resumed = clock_monotonic_us();
    lua_sethook(L, on_event, LUA_MASKCOUNT | LUA_MASKLINE, INSTRUCTIONS);
}

/* ---- redis.breakpoint, redis.debug ---- */

static struct debugger *active(lua_State *L)
{
    struct debugger *d = engine_of(L)->debugger;
    return d && !d->gone ? d : NULL;
}

int debugger_breakpoint(lua_State *L)
{
    struct debugger *d = active(L);
    if (d)
        d->breakpoint_called = true;
    lua_pushboolean(L, d != NULL);
    return 1;
}

int debugger_print(lua_State *L)
{
    struct debugger *d = active(L);
    if (!d)
        return 0;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&line, "<debug> line %d: ", d->line);
    for (int i = 1, n = lua_gettop(L); i <= n; i++) {
        if (i > 1)
            buf_append_str(&line, ", ");
        debug_append_value(&line, L, i, 0);
    }
    debug_say(d, buf_bytes(&line));
    buf_done(&line);
    return 0;
}
