/* Runs the steps of a pattern (see pattern.h). Each step first takes the length that it prefers. When one fails, the
 * nearest earlier step that can take another length does so, and the steps behind it start over. */
#include "server/script/pattern.h"

#include <string.h>

#include "common/sizes.h"

static inline bool set_has(const struct byte_set *set, char c)
{
    return set->words[(unsigned char)c / 64] >> (unsigned char)c % 64 & 1;
}

struct bytes pattern_capture(const struct pattern *p, int i)
{
    const char *from = p->steps[p->captures[i].from].at, *to = p->steps[p->captures[i].to].at;
    return bytes_of(from, (size_t)(to - from));
}

struct outcome {
    bool matches;
    size_t n; /* bytes that the step takes or, if it fails, has examined at most */
};

static struct outcome take_text(struct bytes rest, struct bytes text)
{
    if (text.n > rest.n || (text.n && *text.p != *rest.p))
        return (struct outcome){ false, 0 };
    return (struct outcome){ memcmp(rest.p, text.p, text.n) == 0, text.n };
}

static struct outcome take_members(struct bytes rest, const struct step *s)
{
    size_t n = 0, max = least(rest.n, s->max);
    while (n < max && set_has(&s->set, rest.p[n]))
        n++;
    return (struct outcome){ n >= s->min, n };
}

static struct outcome take_balanced(struct bytes rest, const char pair[2])
{
    size_t opened = *rest.p == pair[0], closed = 0, n = opened;
    for (; closed < opened && n < rest.n; n++) {
        closed += rest.p[n] == pair[1];
        opened += rest.p[n] == pair[0] && pair[0] != pair[1];
    }
    return (struct outcome){ opened > 0 && closed == opened, n };
}

static struct outcome take_preferred(lua_State *L, const struct pattern *p, const struct step *s)
{
    size_t offset = (size_t)(s->at - p->subject.p);
    struct bytes rest = bytes_of(s->at, p->subject.n - offset);
    switch (s->kind) {
    case STEP_TEXT:
        return take_text(rest, s->text);
    case STEP_GREEDY:
        return take_members(rest, s);
    case STEP_BALANCED:
        return take_balanced(rest, s->text.p);
    case STEP_FRONTIER:
        return (struct outcome){ set_has(&s->set, *s->at) && !set_has(&s->set, offset ? s->at[-1] : '\0'), 0 };
    case STEP_REPEAT:
        if (p->captures[s->capture].kind == CAPTURE_POSITION)
            return (struct outcome){ false, 0 };
        return take_text(rest, pattern_capture(p, s->capture));
    case STEP_END:
        return (struct outcome){ rest.n == 0, 0 };
    case STEP_ERROR:
        return (struct outcome){ luaL_error(L, "%s", s->text.p), 0 };
    default:
        return (struct outcome){ true, 0 };
    }
}

/* Moves the end of a step, which is the position of the next one, by one byte. Returns false if it cannot move. */
static bool take_another(const struct pattern *p, struct step *s)
{
    const char **end = &s[1].at;
    if (s->kind == STEP_GREEDY && *end > s->at + s->min)
        --*end;
    else if (s->kind == STEP_LAZY && *end < p->subject.p + p->subject.n && set_has(&s->set, **end))
        ++*end;
    else
        return false;
    return true;
}

bool pattern_search(lua_State *L, struct pattern *p, struct bytes subject, size_t offset)
{
    struct engine *e = engine_of(L);
    struct step *first = p->steps, *s = first;
    if (offset > subject.n)
        return false;
    p->subject = subject;
    first->at = subject.p + offset;
    while (s->kind != STEP_ACCEPT) {
        struct outcome o = take_preferred(L, p, s);
        engine_work(e, L, o.n + 1);
        if (o.matches) {
            s[1].at = s->at + o.n;
            s++;
            continue;
        }
        while (s > first && !take_another(p, s - 1))
            s--;
        if (s == first && (p->is_anchored || first->at++ == subject.p + subject.n))
            return false;
    }
    engine_work(e, L, 1);
    p->match = bytes_of(first->at, (size_t)(s->at - first->at));
    return true;
}
