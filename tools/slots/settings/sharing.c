/* See sharing.h. */
#include "sharing.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "secrets.h"

void sharing_find(struct sharing *s, struct fleet *f)
{
    *s = (struct sharing){ 0 };
    EACH_MEMBER(f, m) {
        struct reply *status = m->reachable && secrets_are_set(m) ? member_ask(m, "CLUSTER SHARED") : NULL;
        const char *state = status ? reply_text(status, "state") : "";
        bool is_current = strcmp(state, "current") == 0;
        if (is_current || (!s->through && strcmp(state, "behind") == 0)) {
            sharing_done(s);
            *s = (struct sharing){ m, status };
        } else {
            reply_free(status);
        }
        if (is_current)
            return;
    }
}

void sharing_done(struct sharing *s)
{
    reply_free(s->status);
    *s = (struct sharing){ 0 };
}

bool sharing_has(const struct sharing *s, enum setting_kind kind, struct bytes name)
{
    if (!s->through)
        return false;
    const struct reply *own = kind == SETTING_DIRECTIVE ? reply_field(s->status, "per-node-directives") : NULL;
    for (size_t i = 0; own && i < own->elements; i++)
        if (own->element[i]->str && bytes_is(name, own->element[i]->str))
            return false;
    return true;
}

bool sharing_send(const struct sharing *s, int n, const struct bytes *command)
{
    struct bytes *words = mem_alloc(((size_t)n + 2) * sizeof(*words));
    words[0] = BYTES("CLUSTER");
    words[1] = BYTES("SHARED");
    memcpy(words + 2, command, (size_t)n * sizeof(*words));
    struct member *m = s->through;
    bool ok = m->fleet->o->dry_run || member_try_words(m, n + 2, words) || member_failed(m);
    mem_free(words);
    return ok;
}

bool sharing_reset(const struct sharing *s, enum setting_kind kind)
{
    const struct options *o = s->through->fleet->o;
    struct bytes words[2 + NODES_MAX] = { BYTES("RESET"), bytes_of_str(kind == SETTING_USER ? "USER" : "DIRECTIVE") };
    for (int i = 0; i < o->nodes_n; i++) {
        progress_step("Return %s%s to each node's files", kind == SETTING_USER ? "the user " : "", o->nodes[i]);
        words[2 + i] = bytes_of_str(o->nodes[i]);
    }
    return sharing_send(s, 2 + o->nodes_n, words);
}

/* A line of ACL LIST begins with "user" and the name. */
bool sharing_define_user(const struct sharing *s, struct bytes name, struct bytes line)
{
    struct bytes *words = mem_alloc((line.n + 4) * sizeof(*words));
    int n = 0;
    words[n++] = BYTES("ACL");
    words[n++] = BYTES("SETUSER");
    words[n++] = name;
    words[n++] = BYTES("reset");
    for (size_t at = strlen("user ") + name.n + 1; at < line.n; at += words[n++].n + 1) {
        const char *end = memchr(line.p + at, ' ', line.n - at);
        words[n] = bytes_of(line.p + at, end ? (size_t)(end - line.p) - at : line.n - at);
    }
    bool ok = sharing_send(s, n, words);
    mem_free(words);
    return ok;
}

bool sharing_copy(const struct sharing *s, const struct survey *survey, int from, struct bytes name)
{
    const struct keyset_item *item = keyset_find(&survey->of[from], 0, name);
    if (survey->kind == SETTING_DIRECTIVE)
        return !item || sharing_send(s, 4, (const struct bytes[]){ BYTES("CONFIG"), BYTES("SET"), name, item->text });
    if (item)
        return sharing_define_user(s, name, item->text);
    return sharing_send(s, 3, (const struct bytes[]){ BYTES("ACL"), BYTES("DELUSER"), name });
}

static void print_findings(const struct member *m, const struct reply *findings, struct json *j)
{
    for (size_t i = 0; findings && i < findings->elements; i++) {
        char *text = findings->element[i]->str;
        if (!text)
            continue;
        if (!j) {
            (void)printf("%s: %s.\n", m->address, printable(text));
            continue;
        }
        json_object(j, NULL);
        json_str(j, "node", m->address);
        json_str(j, "text", text);
        json_end_object(j);
    }
}

void sharing_print_findings(struct fleet *f, enum setting_kind kind, struct json *j)
{
    EACH_MEMBER(f, m) {
        struct reply *status = m->reachable ? member_ask(m, "CLUSTER SHARED") : NULL;
        if (!status)
            continue;
        print_findings(m, reply_field(status, kind == SETTING_USER ? "overridden-users" : "overridden-directives"), j);
        print_findings(m, reply_field(status, "failures"), j);
        reply_free(status);
    }
}

static void warn_of_findings(const struct member *m, const struct reply *findings)
{
    for (size_t i = 0; findings && i < findings->elements; i++)
        if (findings->element[i]->str)
            progress_warn("%s: %s", m->address, printable(findings->element[i]->str));
}

void sharing_warn_of_overrides(struct member *const *members, int n)
{
    enum { WAIT_S = 10 };
    double end = progress_now() + WAIT_S;
    for (struct member *const *m = members; m < members + n; m++) {
        struct reply *status = secrets_are_set(*m) ? member_ask(*m, "CLUSTER SHARED") : NULL;
        while (status && strcmp(reply_text(status, "state"), "behind") == 0 && progress_now() < end &&
               !progress_interrupted()) {
            progress_sleep(0.02);
            reply_free(status);
            status = member_ask(*m, "CLUSTER SHARED");
        }
        if (status && strcmp(reply_text(status, "state"), "behind") == 0)
            progress_warn("%s does not have the shared users and settings yet. To see the lines that they override, "
                          "run 'ouro-slots config %s explain'",
                          (*m)->address, (*m)->address);
        if (!status)
            continue;
        warn_of_findings(*m, reply_field(status, "overridden-directives"));
        warn_of_findings(*m, reply_field(status, "overridden-users"));
        warn_of_findings(*m, reply_field(status, "failures"));
        reply_free(status);
    }
}
