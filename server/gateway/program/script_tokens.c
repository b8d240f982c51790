/* See script_tokens.h. */
#include "server/gateway/program/script_tokens.h"

#include <ctype.h>

#include "common/sizes.h"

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
