/* See script_tokens.h. */
#include "server/gateway/program/script_tokens.h"

#include <ctype.h>

#include "common/sizes.h"
#include "server/request/scripting.h"

static int char_at(struct bytes text, size_t i)
{
    return i < text.n ? (unsigned char)text.p[i] : 0;
}

/* Returns the length of a bracket such as [[ or ]==] at this position, or 0. */
static size_t bracket_length(struct bytes text, size_t at, int bracket)
{
    if (char_at(text, at) != bracket)
        return 0;
    size_t n = 1;
    while (char_at(text, at + n) == '=')
        n++;
    return char_at(text, at + n) == bracket ? n + 1 : 0;
}

static size_t long_string_end(struct bytes text, size_t at)
{
    size_t n = bracket_length(text, at, '[');
    while (at < text.n && bracket_length(text, at, ']') != n)
        at++;
    return least(at + n, text.n);
}

static bool is_comment(struct bytes text)
{
    return char_at(text, 0) == '-' && char_at(text, 1) == '-';
}

static size_t comment_length(struct bytes text)
{
    if (bracket_length(text, 2, '['))
        return long_string_end(text, 2);
    size_t n = 2;
    while (n < text.n && text.p[n] != '\n' && text.p[n] != '\r')
        n++;
    return n;
}

static size_t string_length(struct bytes text)
{
    if (text.p[0] == '[')
        return long_string_end(text, 0);
    size_t n = 1;
    while (n < text.n && text.p[n] != text.p[0])
        n += text.p[n] == '\\' ? 2 : 1;
    return least(n + 1, text.n);
}

static size_t word_length(struct bytes text)
{
    size_t n = 0;
    while (isdigit(char_at(text, n)) || char_at(text, n) == '.')
        n++;
    if (n && tolower(char_at(text, n)) == 'e' && (char_at(text, n + 1) == '-' || char_at(text, n + 1) == '+'))
        n += 2;
    while (isalnum(char_at(text, n)) || char_at(text, n) == '_')
        n++;
    return n;
}

static size_t token_length(struct bytes text)
{
    int first = char_at(text, 0), second = char_at(text, 1);
    if (is_comment(text))
        return comment_length(text);
    if (script_token_is_string(text))
        return string_length(text);
    if (script_token_is_name(text) || isdigit(first == '.' ? second : first))
        return word_length(text);
    if (first == '.' && second == '.')
        return char_at(text, 2) == '.' ? 3 : 2;
    return second == '=' && strchr("=~<>", first) ? 2 : least(1, text.n);
}

struct script_tokens script_tokens_of(struct bytes source)
{
    size_t skipped = 0;
    while (skipped < source.n && source.p[0] == '#' && source.p[skipped] != '\n')
        skipped++;
    struct script_tokens t = { .rest = bytes_of(source.p + skipped, source.n - skipped) };
    (void)script_token_take(&t);
    return t;
}

struct bytes script_token_take(struct script_tokens *t)
{
    struct bytes taken = t->current;
    do {
        t->current = bytes_of(t->rest.p, token_length(t->rest));
        t->rest = bytes_of(t->rest.p + t->current.n, t->rest.n - t->current.n);
    } while (isspace(char_at(t->current, 0)) || is_comment(t->current));
    return taken;
}

bool script_token_skip(struct script_tokens *t, const char *words)
{
    return script_token_in(t->current, words) && script_token_take(t).n;
}

bool script_token_in(struct bytes token, const char *words)
{
    for (size_t n; (n = strcspn(words, " ")); words += n + (words[n] == ' '))
        if (bytes_eq(token, bytes_of(words, n)))
            return true;
    return false;
}

bool script_token_is_name(struct bytes token)
{
    return isalpha(char_at(token, 0)) || char_at(token, 0) == '_';
}

bool script_token_is_string(struct bytes token)
{
    return char_at(token, 0) == '"' || char_at(token, 0) == '\'' || bracket_length(token, 0, '[');
}

/* ---- marking statements ---- */

/* A declaration or an assignment would have the name without a field. */
static bool names_the_library(struct bytes source, const char *name)
{
    for (struct script_tokens t = script_tokens_of(source); t.current.n;)
        if (script_token_in(script_token_take(&t), name) && !script_token_in(t.current, "."))
            return false;
    return true;
}

/* Whether a name after this token begins a statement. In a table constructor, a semicolon separates expressions. */
static bool precedes_statement(struct bytes token, int open_tables)
{
    if (script_token_is_name(token))
        return !script_token_in(token, "and elseif for function if in local not or return until while");
    return !token.n || script_token_is_string(token) || isdigit(char_at(token, 0)) ||
           script_token_in(token, open_tables ? ") ] } ..." : ") ] } ... ;");
}

/* `t` follows the library's name. Returns the call's first argument if that is a string literal and nothing is applied
 * to the result. Otherwise returns NULL. */
static const char *find_unused_call(struct script_tokens t)
{
    if (!script_token_skip(&t, ".") || !script_token_skip(&t, "call pcall") || !script_token_skip(&t, "(") ||
        !script_token_is_string(t.current))
        return NULL;
    const char *first = t.current.p;
    for (int depth = 1; depth && t.current.n; (void)script_token_take(&t))
        depth += (t.current.p[0] == '(') - (t.current.p[0] == ')');
    return script_token_in(t.current, "( [ { . :") || script_token_is_string(t.current) ? NULL : first;
}

void script_mark_statements(struct bytes source, struct buf *ret_marked)
{
    enum { DEPTH_MAX = 4 }; /* of parentheses, so that nested calls do not take quadratic time */
    bool has_redis = names_the_library(source, "redis"), has_server = names_the_library(source, "server");
    const char *copied = source.p;
    struct bytes previous = BYTES("");
    int open_tables = 0, depth = 0;
    for (struct script_tokens t = script_tokens_of(source); t.current.n;) {
        struct bytes token = script_token_take(&t);
        open_tables += (token.p[0] == '{') - (token.p[0] == '}');
        depth += (token.p[0] == '(') - (token.p[0] == ')');
        bool is_library = script_token_in(token, "redis") ? has_redis : has_server && script_token_in(token, "server");
        bool may_mark = is_library && depth <= DEPTH_MAX && precedes_statement(previous, open_tables);
        const char *first = may_mark ? find_unused_call(t) : NULL;
        previous = token;
        if (!first)
            continue;
        (void)buf_append(ret_marked, bytes_of(copied, (size_t)(first - copied)));
        (void)buf_append_str(ret_marked, "'" SCRIPT_STATEMENT_MARK "',");
        copied = first;
    }
    (void)buf_append(ret_marked, bytes_of(copied, (size_t)(source.p + source.n - copied)));
}
