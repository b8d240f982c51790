/* See drift.h. */
#include "drift.h"

#include "common/memory/alloc.h"

enum { NODES_SHOWN = 2 };

void survey_take(struct survey *s, struct fleet *f, enum setting_kind kind)
{
    *s = (struct survey){ .fleet = f, .kind = kind, .n = f->n };
    s->of = mem_zalloc((size_t)f->n * sizeof(*s->of));
    s->known = mem_zalloc((size_t)f->n * sizeof(*s->known));
    for (int i = 0; i < s->n; i++) {
        struct member *m = f->members[i];
        s->known[i] =
            m->reachable && !m->outside && (kind != SETTING_LIBRARY || m->slots) && settings_read(m, kind, &s->of[i]);
        for (size_t k = 0; k < s->of[i].n; k++)
            (void)keyset_add(&s->names, 0, s->of[i].items[k].key);
    }
}

void survey_done(struct survey *s)
{
    for (int i = 0; i < s->n; i++)
        keyset_clear(&s->of[i]);
    keyset_clear(&s->names);
    mem_free(s->of);
    mem_free(s->known);
}

static bool is_comparable(const struct survey *s, struct bytes name, int i)
{
    return s->known[i] && (s->kind != SETTING_DIRECTIVE || keyset_find(&s->of[i], 0, name));
}

bool survey_agrees(const struct survey *s, struct bytes name, int a, int b)
{
    if (!is_comparable(s, name, a) || !is_comparable(s, name, b))
        return true;
    const struct keyset_item *x = keyset_find(&s->of[a], 0, name), *y = keyset_find(&s->of[b], 0, name);
    return x && y ? settings_equal(s->kind, x->text, y->text) : x == y;
}

bool survey_differs(const struct survey *s, struct bytes name, bool among_masters)
{
    for (int i = 0, first = -1; i < s->n; i++) {
        if (!is_comparable(s, name, i) || (among_masters && !s->fleet->members[i]->slots))
            continue;
        if (s->fleet->members[i]->only_votes && s->kind == SETTING_DIRECTIVE && directive_is(name, DIRECTIVE_DATA))
            continue;
        first = first < 0 ? i : first;
        if (!survey_agrees(s, name, first, i))
            return true;
    }
    return false;
}

static bool has_value_of(const struct survey *s, struct bytes name, int i, int other)
{
    return is_comparable(s, name, i) && survey_agrees(s, name, i, other);
}

static bool is_first_with_value(const struct survey *s, struct bytes name, int i)
{
    for (int k = 0; k < i; k++)
        if (has_value_of(s, name, k, i))
            return false;
    return is_comparable(s, name, i);
}

static void describe_nodes(const struct survey *s, struct bytes name, int first, int nodes_max, struct buf *out)
{
    int nodes = 0;
    for (int k = first; k < s->n; k++)
        nodes += has_value_of(s, name, k, first);
    if (nodes == s->n) {
        (void)buf_append_str(out, " on all nodes");
        return;
    }
    for (int k = first, shown = 0; k < s->n && shown < nodes_max; k++)
        if (has_value_of(s, name, k, first))
            (void)buf_printf(out, "%s%s", shown++ ? ", " : " on ", s->fleet->members[k]->address);
    if (nodes > nodes_max)
        (void)buf_printf(out, " and %d more", nodes - nodes_max);
}

void survey_describe(const struct survey *s, struct bytes name, int nodes_max, struct buf *out)
{
    for (int i = 0, values = 0; i < s->n; i++) {
        if (!is_first_with_value(s, name, i))
            continue;
        const struct keyset_item *item = keyset_find(&s->of[i], 0, name);
        (void)buf_printf(out, "%s%s", values++ ? "; " : "", item ? "'" : "missing");
        if (item) {
            settings_format(s->kind, item, out);
            (void)buf_append_char(out, '\'');
        }
        describe_nodes(s, name, i, nodes_max, out);
    }
}

void survey_json(const struct survey *s, struct bytes name, struct json *j)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&text, name);
    json_object(j, NULL);
    json_str(j, "name", buf_cstr(&text));
    json_array(j, "values");
    for (int i = 0; i < s->n; i++) {
        if (!is_first_with_value(s, name, i))
            continue;
        const struct keyset_item *item = keyset_find(&s->of[i], 0, name);
        json_object(j, NULL);
        if (item) {
            buf_clear(&text);
            settings_format(s->kind, item, &text);
            json_str(j, "value", buf_cstr(&text));
        }
        json_array(j, "nodes");
        for (int k = i; k < s->n; k++)
            if (has_value_of(s, name, k, i))
                json_str(j, NULL, s->fleet->members[k]->address);
        json_end_array(j);
        json_end_object(j);
    }
    json_end_array(j);
    json_end_object(j);
    buf_done(&text);
}

void drift_find(struct fleet *f, drift_report *report, void *context)
{
    static const struct {
        const char *noun, *fix;
    } kinds[SETTING_KINDS] = {
        [SETTING_DIRECTIVE] = { "directive", "Set it on all nodes with 'ouro-slots config'" },
        [SETTING_USER] = { "user", "Set it on all nodes with 'ouro-slots acl'" },
        [SETTING_LIBRARY] = { "function library", "Load it on all masters with FUNCTION LOAD REPLACE" },
    };
    for (int kind = 0; kind < SETTING_KINDS; kind++) {
        struct survey s;
        survey_take(&s, f, (enum setting_kind)kind);
        for (size_t i = 0; i < s.names.n; i++) {
            struct bytes name = s.names.items[i].key;
            if ((kind == SETTING_DIRECTIVE && !directive_is(name, DIRECTIVE_SHARED)) ||
                !survey_differs(&s, name, false))
                continue;
            struct buf text = BUF_INIT(BUF_UNLIMITED);
            (void)buf_printf(&text, "The %s %.*s differs: ", kinds[kind].noun, SHOW(name));
            survey_describe(&s, name, NODES_SHOWN, &text);
            (void)buf_printf(&text, ". %s.", kinds[kind].fix);
            report(context, buf_cstr(&text));
            buf_done(&text);
        }
        survey_done(&s);
    }
}

static void warn(void *context, const char *text)
{
    (void)context;
    progress_warn("%s", text);
}

void drift_warn(struct fleet *f)
{
    drift_find(f, warn, NULL);
}
