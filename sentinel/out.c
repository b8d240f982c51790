/* Actions, and the texts of events: what people, scripts and clients read (docs/protocols/sentinel.md, Events). */
#include <stdarg.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "sentinel/inner.h"

struct sentinel_action *add_action(struct sentinel *s, enum sentinel_action_kind kind)
{
    struct sentinel_actions *out = s->out;
    if (out->n == out->cap) {
        out->cap = out->cap ? out->cap * 2 : 16;
        out->v = mem_realloc(out->v, out->cap * sizeof(*out->v));
    }
    struct sentinel_action *a = &out->v[out->n++];
    *a = (struct sentinel_action){ .kind = kind };
    return a;
}

void sentinel_actions_done(struct sentinel_actions *out)
{
    mem_free(out->v);
    *out = (struct sentinel_actions){ 0 };
}

void save(struct sentinel *s)
{
    if (s->out)
        s->out->save = true;
}

void save_or_refuse(struct sentinel *s)
{
    s->out->save = s->out->only_if_saved = true;
}

static struct bytes format(struct sentinel *s, const char *text, va_list ap)
{
    va_list again;
    va_copy(again, ap);
    int n = vsnprintf(NULL, 0, text, again);
    va_end(again);
    char *p = arena_alloc(&s->arena, (size_t)n + 1);
    (void)vsnprintf(p, (size_t)n + 1, text, ap);
    return bytes_of(p, (size_t)n);
}

void note(struct sentinel *s, enum sentinel_level level, const char *text, ...)
{
    if (!s->out)
        return;
    va_list ap;
    va_start(ap, text);
    struct bytes line = format(s, text, ap);
    va_end(ap);
    struct sentinel_action *a = add_action(s, SENTINEL_LOG);
    a->level = level;
    a->text = line;
}

static void event(struct sentinel *s, enum sentinel_level level, const char *name, struct master *m, struct bytes text)
{
    if (!s->out)
        return;
    if (level == SENTINEL_DEBUG) {
        note(s, level, "%s %s", name, text.p);
        return;
    }
    struct sentinel_action *a = add_action(s, SENTINEL_EVENT);
    a->level = level;
    a->name = name;
    a->text = text;
    if (level == SENTINEL_WARNING && m && m->notification_script)
        script_notify(s, m->notification_script, name, text.p);
}

void tell_text(struct sentinel *s, enum sentinel_level level, const char *name, struct master *m, const char *text, ...)
{
    va_list ap;
    va_start(ap, text);
    struct bytes line = format(s, text, ap);
    va_end(ap);
    event(s, level, name, m, line);
}

/* "slave 127.0.0.1:6380 127.0.0.1 6380 @ mymaster 127.0.0.1 6379" */
static struct bytes describe(struct sentinel *s, const struct instance *i, struct bytes more)
{
    const struct master *m = i->master;
    struct bytes head =
        arena_printf(&s->arena, "%s %s %s %d", kind_name(i->kind), i->name, shown_host(s, &i->at), i->at.port);
    if (i->kind == MASTER)
        return arena_printf(&s->arena, "%s%s%s", head.p, more.n ? " " : "", more.n ? more.p : "");
    return arena_printf(&s->arena, "%s @ %s %s %d%s%s", head.p, m->i.name, shown_host(s, &m->i.at), m->i.at.port,
                        more.n ? " " : "", more.n ? more.p : "");
}

void tell(struct sentinel *s, enum sentinel_level level, const char *name, struct instance *about, const char *more,
          ...)
{
    struct bytes tail = { 0 };
    if (more) {
        va_list ap;
        va_start(ap, more);
        tail = format(s, more, ap);
        va_end(ap);
    }
    event(s, level, name, about->master, describe(s, about, tail));
}
