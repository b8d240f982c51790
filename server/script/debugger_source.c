/* See debugger_source.h. */
#include "server/script/debugger_source.h"

#include "common/memory/alloc.h"

struct source_line {
    uint64_t end : 56; /* the offset of its newline, or of the end of the text */
    uint64_t mark : 8; /* 0 without a breakpoint, 1 for the oldest breakpoint, and so on */
};

void debug_source_init(struct debug_source *s, struct bytes text)
{
    if (text.n > 1 && text.p[text.n - 1] == '\n') /* A final newline does not begin another line. */
        text.n--;
    *s = (struct debug_source){ .text = text, .lines_n = 1 };
    for (size_t i = 0; i < text.n; i++)
        s->lines_n += text.p[i] == '\n';
    struct source_line *line = s->lines = mem_alloc((size_t)s->lines_n * sizeof(*s->lines));
    for (size_t i = 0; i <= text.n; i++)
        if (i == text.n || text.p[i] == '\n')
            *line++ = (struct source_line){ .end = i };
}

void debug_source_done(struct debug_source *s)
{
    mem_free(s->lines);
}

static struct source_line *find(const struct debug_source *s, int64_t line)
{
    return line >= 1 && line <= s->lines_n ? &s->lines[line - 1] : NULL;
}

struct bytes debug_source_line(const struct debug_source *s, int64_t line)
{
    const struct source_line *l = find(s, line);
    if (!l)
        return bytes_of(NULL, 0);
    size_t start = line == 1 ? 0 : (size_t)l[-1].end + 1;
    return bytes_of(s->text.p + start, (size_t)l->end - start);
}

bool debug_source_is_marked(const struct debug_source *s, int64_t line)
{
    const struct source_line *l = find(s, line);
    return l && l->mark;
}

bool debug_source_mark(struct debug_source *s, int64_t line, bool on)
{
    struct source_line *l = find(s, line);
    if (!l || (l->mark != 0) == on || (on && s->breakpoints_n == BREAKPOINTS_MAX))
        return false;
    if (on) {
        l->mark = (uint8_t)++s->breakpoints_n;
        return true;
    }
    for (int64_t i = 0; i < s->lines_n; i++)
        if (s->lines[i].mark > l->mark)
            s->lines[i].mark--;
    l->mark = 0;
    s->breakpoints_n--;
    return true;
}

void debug_source_unmark_all(struct debug_source *s)
{
    for (int64_t i = 0; i < s->lines_n; i++)
        s->lines[i].mark = 0;
    s->breakpoints_n = 0;
}

void debug_source_marked(const struct debug_source *s, int ret_lines[static BREAKPOINTS_MAX])
{
    for (int64_t i = 0; i < s->lines_n; i++)
        if (s->lines[i].mark)
            ret_lines[s->lines[i].mark - 1] = (int)(i + 1);
}
