/* See debugging.h. The language's side is server/script/debugger.c. */
#include "server/request/debugging.h"

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/log.h"
#include "common/resp/parse.h"
#include "server/clients/clients.h"
#include "server/clients/wait.h"
#include "server/request/client_input.h"
#include "server/request/dispatch.h"
#include "server/base/parts.h"
#include "server/keyspace/walk.h"
#include "server/request/propagate.h"
#include "server/script/debugger.h"
#include "server/request/scripting.h"

struct debugging {
    struct node *node;
    struct list sessions;
    bool waits, pauses;
};

struct progress {
    _Atomic size_t consumed; /* bytes of input that are no longer buffered */
    _Atomic bool ended;      /* no more input is read; sending to a child that has exited would lose its last output */
};

struct session {
    struct list_node in_all;
    struct debugging *all;
    struct client *client;  /* NULL: it has gone */
    struct io_child *child; /* in the parent the child, in the child itself */
    struct call *call;      /* the EVAL, while it runs in this process */
    void (*eval)(struct call *);
    struct debugger *debugger;
    struct buf in; /* what the user sent; `used` bytes of it were the last command */
    size_t used;
    size_t received; /* bytes from the user, in all */
    struct progress progress; /* of a session that is not forked */
    struct resp_parser parser;
    struct arena arena;
};

struct debugging *debugging_new(struct node *node)
{
    struct debugging *all = mem_zalloc(sizeof(*all));
    all->node = node;
    list_init(&all->sessions);
    return all;
}

static struct session *new_session(struct call *c, void (*eval)(struct call *))
{
    struct session *s = mem_zalloc(sizeof(*s));
    s->all = scripting_debugging(node_scripting(c->node));
    s->client = c->client;
    s->call = c;
    s->eval = eval;
    s->in = BUF_INIT(BUF_UNLIMITED);
    arena_init(&s->arena);
    list_push_back(&s->all->sessions, &s->in_all);
    return s;
}

static void free_session(struct session *s)
{
    list_remove(&s->in_all);
    debugger_free(s->debugger);
    buf_done(&s->in);
    resp_parser_done(&s->parser);
    arena_done(&s->arena);
    mem_free(s);
}

bool debugging_waits(const struct debugging *all)
{
    return all->waits;
}

bool debugging_pauses(const struct debugging *all)
{
    return all->pauses;
}

static void pause_others(struct debugging *all, bool pause)
{
    struct dispatch *d = node_dispatch(all->node);
    all->pauses = pause;
    if (pause)
        dispatch_pause(d, PAUSE_FOR_DEBUGGER, PAUSE_ALL, INT64_MAX);
    else
        dispatch_unpause(d, PAUSE_FOR_DEBUGGER);
}

/* ---- the connection, from EVAL on ---- */

static struct session *session_of(const struct client *client)
{
    LIST_EACH(&scripting_debugging(node_scripting(client->node))->sessions, n) {
        struct session *s = LIST_ITEM(n, struct session, in_all);
        if (s->client == client)
            return s;
    }
    return NULL;
}

/* What the process that runs the script tells the one that receives the input. */
static struct progress *progress_of(struct session *s)
{
    return s->child ? io_child_page(s->child) : &s->progress;
}

static void on_input(void *owner, struct bytes in)
{
    struct session *s = session_of(owner);
    if (!s || progress_of(s)->ended)
        return;
    s->received += in.n;
    if (!client_input_fits(s->client, s->received - progress_of(s)->consumed))
        return;
    if (s->child)
        io_child_send(s->child, in);
    else
        buf_append(&s->in, in);
}

static void on_closed(void *owner, int err)
{
    struct session *s = session_of(owner);
    if (s) {
        s->client = NULL;
        if (s->child)
            io_child_kill(s->child);
        else if (!s->all->waits) /* it runs code and may never ask for another command: let SCRIPT KILL through */
            pause_others(s->all, false);
    }
    client_closed(owner, err);
}

static const struct conn_handler of_session = { .input = on_input, .closed = on_closed };

/* ---- reading commands ---- */

/* Lets a turn of the loop pass. When the user has gone the script runs on like any other. */
static bool rest(struct session *s)
{
    struct node *node = s->all->node;
    s->all->waits = true;
    dispatch_rest(node_dispatch(node));
    s->all->waits = false;
    bool there = s->client && !client_is_closing(s->client) && !scripting_is_killed(node_scripting(node));
    if (!there)
        pause_others(s->all, false);
    return there;
}

/* More of what the user sends. False: there is nobody any more. */
static bool read_more(struct session *s)
{
    if (!s->child)
        return rest(s);
    enum { PIECE = 4096 };
    buf_reserve(&s->in, PIECE);
    ssize_t n = io_child_read(s->child, s->in.p + s->in.n, PIECE);
    s->in.n += n > 0 ? (size_t)n : 0;
    return n > 0;
}

static void consume(struct session *s, size_t n)
{
    buf_consume(&s->in, n);
    progress_of(s)->consumed += n;
}

static bool read_command(void *ctx, int *ret_argc, struct bytes **ret_argv)
{
    struct session *s = ctx;
    const struct resp_limits limits = { .bulk_max = RESP_PREAUTH_BULK, .authenticated = true };
    consume(s, s->used);
    s->used = 0;
    arena_reset(&s->arena);
    for (;;) {
        struct resp_command cmd;
        enum resp_status st = s->in.n ? resp_parse(&s->parser, buf_bytes(&s->in), &limits, &s->arena, &cmd) : RESP_MORE;
        if (st == RESP_COMMAND) {
            s->used = cmd.used;
            *ret_argc = cmd.argc;
            *ret_argv = cmd.argv;
            return true;
        }
        if (st == RESP_EMPTY)
            consume(s, cmd.used);
        else if (st != RESP_MORE || !read_more(s))
            return false;
    }
}

static void write_lines(void *ctx, struct bytes resp)
{
    struct session *s = ctx;
    if (s->child)
        (void)io_child_write(s->child, resp);
    else if (s->client)
        writer_append(client_writer(s->client), resp);
    dispatch_retarget(node_dispatch(s->all->node));
}

static void end_reading(void *ctx)
{
    progress_of(ctx)->ended = true;
}

/* ---- running ---- */

static void run_script(struct session *s)
{
    struct call *c = s->call;
    struct scripting *scripting = node_scripting(c->node);
    struct debug_host host = { s, read_command, write_lines, end_reading };
    struct writer_buf early; /* an error before the script runs: the session ends first */
    writer_buf_init(&early, c->client->resp);
    c->w = &early.w;
    s->debugger = debugger_new(&host, c->argv[1], scripting_busy_threshold(scripting));
    scripting_debug(scripting, s->debugger);
    s->eval(c);
    scripting_debug(scripting, NULL);
    debugger_end(s->debugger);
    dispatch_retarget(node_dispatch(c->node));
    if (writer_buf_bytes(&early).n)
        writer_append(c->w, writer_buf_bytes(&early));
    writer_buf_done(&early);
}

/* In the child its client's replies are kept in memory, like those to a script. */
static int run_child(void *ctx, struct io_child *self)
{
    struct session *s = ctx;
    struct client *client = s->call->client;
    struct writer_buf replies;
    s->child = self;
    propagate_detach_all(node_propagate(s->all->node));
    ks_walk_cancel(node_keyspace(s->all->node)); /* It would write to the scratch file of the parent. */
    writer_buf_init(&replies, client->resp);
    client->pushes = &replies;
    client->kind = &client_kind_forked;
    run_script(s);
    int r = io_child_write(self, writer_buf_bytes(&replies));
    log_warning("Lua debugging session child exiting");
    return r < 0;
}

static void on_output(void *ctx, struct bytes out)
{
    struct session *s = ctx;
    if (s->client)
        writer_append(client_writer(s->client), out);
}

static void on_ended(void *ctx, int status, int signo)
{
    struct session *s = ctx;
    if (signo || status)
        log_warning("The script debugging session exited unexpectedly (status %d, signal %d)", status, signo);
    if (s->client)
        client_close_after_reply(s->client);
    free_session(s);
}

/* Unlike a snapshot, this fork does not call ks_set_shared. A session can stay open indefinitely, and all that time the
 * server would neither record accesses for eviction nor compact memory. The price is that more pages are copied,
 * and that the huge pages split by those copies are not restored when the session ends. */
static void run_forked(struct session *s)
{
    struct call *c = s->call;
    struct io_child_job job = { .run = run_child, .output = on_output, .ended = on_ended, .ctx = s };
    int r = io_fork(node_io(c->node), &job, &s->child);
    if (r < 0) {
        free_session(s);
        resp_errorf(c->w, "ERR Can't fork for the debugging session: %s", strerror(-r));
        return;
    }
    log_warning("Forked for debugging eval");
    s->call = NULL;
    client_input_divert(s->client, &of_session);
}

static void run_here(struct session *s)
{
    log_warning("Synchronous debugging eval session started");
    client_input_divert(s->client, &of_session);
    pause_others(s->all, true);
    run_script(s);
    pause_others(s->all, false);
    log_warning("Synchronous debugging eval session ended");
    if (s->client)
        client_close_after_reply(s->client);
    free_session(s);
}

void debugging_run(struct call *c, void (*eval)(struct call *))
{
    bool sync = c->client->flags & CLIENT_DEBUGS_SYNC;
    c->client->flags &= ~(unsigned)(CLIENT_DEBUGS | CLIENT_DEBUGS_SYNC);
    struct session *s = new_session(c, eval);
    if (sync)
        run_here(s);
    else
        run_forked(s);
}

void debugging_free(struct debugging *all)
{
    if (!all)
        return;
    while (!list_empty(&all->sessions)) { /* forked ones: others have ended */
        struct session *s = LIST_ITEM(list_first(&all->sessions), struct session, in_all);
        s->client = NULL;
        io_child_kill(s->child);
        io_child_wait(s->child); /* frees the session */
    }
    mem_free(all);
}
