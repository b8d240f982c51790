/* Programs that people want to be called: at events worth a warning, and when a master changes its address. They run
 * one after another per process of their own, are killed after a minute, and tried again when they end with 1 or by a
 * signal; 2 and more means that they failed for good (redis.io/docs, Sentinel: notification-script). */
#include <inttypes.h>

#include "common/memory/alloc.h"
#include "sentinel/inner.h"

enum { ARGS_MAX = 9, QUEUE_MAX = 256, RUNNING_MAX = 16, TRIES_MAX = 10 };

struct script {
    struct list_node node;
    uint32_t id;
    char *argv[ARGS_MAX + 1];
    int tries;
    bool runs, killed;
    int pid;
    msec_t at; /* it began; or when it is to begin */
};

void scripts_init(struct scripts *q)
{
    list_init(&q->queue);
}

static void script_free(struct scripts *q, struct script *x)
{
    list_remove(&x->node);
    for (int i = 0; x->argv[i]; i++)
        mem_free(x->argv[i]);
    q->queued--;
    mem_free(x);
}

void scripts_done(struct scripts *q)
{
    while (!list_empty(&q->queue))
        script_free(q, LIST_ITEM(list_first(&q->queue), struct script, node));
}

/* When too many wait, the oldest that does not run is dropped: news are worth more. */
static void add(struct sentinel *s, const char *const *argv)
{
    struct scripts *q = &s->scripts;
    struct script *x = mem_zalloc(sizeof(*x));
    for (int i = 0; i < ARGS_MAX && argv[i]; i++)
        x->argv[i] = mem_strdup(argv[i]);
    x->id = ++q->last_id;
    x->at = s->env.now;
    list_push_back(&q->queue, &x->node);
    q->queued++;
    LIST_EACH_SAFE(&q->queue, node) {
        struct script *old = LIST_ITEM(node, struct script, node);
        if (q->queued > QUEUE_MAX && !old->runs)
            script_free(q, old);
    }
}

void script_notify(struct sentinel *s, const char *path, const char *event, const char *text)
{
    add(s, (const char *const[]){ path, event, text, NULL });
}

void script_reconfig(struct sentinel *s, struct master *m, const char *role, const struct address *from,
                     const struct address *to)
{
    if (!m->reconfig_script)
        return;
    char from_port[8], to_port[8];
    (void)snprintf(from_port, sizeof(from_port), "%d", from->port);
    (void)snprintf(to_port, sizeof(to_port), "%d", to->port);
    add(s, (const char *const[]){ m->reconfig_script, m->i.name, role, "start", shown_host(s, from), from_port,
                                  shown_host(s, to), to_port, NULL });
}

static struct script *find(const struct scripts *q, uint32_t id)
{
    LIST_EACH(&q->queue, node) {
        struct script *x = LIST_ITEM(node, struct script, node);
        if (x->id == id)
            return x;
    }
    return NULL;
}

void scripts_turn(struct sentinel *s)
{
    struct scripts *q = &s->scripts;
    LIST_EACH(&q->queue, node) {
        struct script *x = LIST_ITEM(node, struct script, node);
        if (x->runs && !x->killed && s->env.now - x->at > s->periods.script_max) {
            tell_text(s, SENTINEL_WARNING, "-script-timeout", NULL, "%s %d", x->argv[0], x->pid);
            add_action(s, SENTINEL_KILL)->script = x->id;
            x->killed = true;
        }
        if (x->runs || s->env.now < x->at || q->running >= RUNNING_MAX)
            continue;
        x->runs = true;
        x->killed = false;
        x->tries++;
        x->at = s->env.now;
        q->running++;
        struct sentinel_action *a = add_action(s, SENTINEL_RUN);
        a->script = x->id;
        a->argv = (const char *const *)x->argv;
    }
}

void script_began(struct sentinel *s, uint32_t id, int pid)
{
    struct script *x = find(&s->scripts, id);
    if (!x)
        return;
    x->pid = pid;
    tell_text(s, SENTINEL_DEBUG, "+script-child", NULL, "%d", pid);
}

void script_ended(struct sentinel *s, uint32_t id, int status, int signo)
{
    struct script *x = find(&s->scripts, id);
    if (!x)
        return;
    if (x->pid)
        tell_text(s, SENTINEL_DEBUG, "-script-child", NULL, "%d %d %d", x->pid, status, signo);
    s->scripts.running--;
    x->runs = false;
    x->pid = 0;
    if ((signo || status == 1) && x->tries < TRIES_MAX) {
        x->at = s->env.now + (s->periods.script_retry << (x->tries - 1));
        return;
    }
    if (signo || status)
        tell_text(s, SENTINEL_WARNING, "-script-error", NULL, "%s %d %d", x->argv[0], signo, status);
    script_free(&s->scripts, x);
}

void scripts_show(const struct sentinel *s, struct writer *w)
{
    resp_array(w, s->scripts.queued);
    LIST_EACH(&s->scripts.queue, node) {
        const struct script *x = LIST_ITEM(node, struct script, node);
        int argc = 0;
        while (x->argv[argc])
            argc++;
        resp_map(w, 5);
        resp_bulk_str(w, "argv");
        resp_array(w, argc);
        for (int i = 0; i < argc; i++)
            resp_bulk_str(w, x->argv[i]);
        resp_bulk_str(w, "flags");
        resp_bulk_str(w, x->runs ? "running" : "scheduled");
        resp_bulk_str(w, "pid");
        resp_bulk_i64(w, x->pid);
        resp_bulk_str(w, x->runs ? "run-time" : "run-delay");
        resp_bulk_i64(w, x->runs ? s->env.now - x->at : x->at > s->env.now ? x->at - s->env.now : 0);
        resp_bulk_str(w, "retry-num");
        resp_bulk_i64(w, x->tries);
    }
}
