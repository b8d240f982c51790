/* Parses lists of cluster secrets (see secret_set.h). */
#include "common/secret_set.h"

#include <ctype.h>
#include <string.h>

#include "common/textfile.h"

static bool is_blank(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

bool secret_next_word(struct bytes *text, struct bytes *ret_word)
{
    size_t begin = 0;
    while (begin < text->n && is_blank(text->p[begin]))
        begin++;
    if (begin == text->n)
        return false;
    size_t end = begin;
    while (end < text->n && !is_blank(text->p[end]))
        end++;
    *ret_word = bytes_of(text->p + begin, end - begin);
    *text = bytes_of(text->p + end, text->n - end);
    return true;
}

int secret_set_find(const struct secret_set *s, const unsigned char key[static SHA256_BYTES])
{
    for (int i = 0; i < s->n; i++)
        if (memcmp(s->keys[i], key, SHA256_BYTES) == 0)
            return i;
    return -1;
}

bool secret_set_equal(const struct secret_set *a, const struct secret_set *b)
{
    return a->n == b->n && a->none == b->none && memcmp(a->keys, b->keys, (size_t)a->n * SHA256_BYTES) == 0;
}

static struct bytes without_ends(struct bytes text, const char *start, const char *end)
{
    size_t around = strlen(start) + strlen(end);
    bool matches = text.n > around && memcmp(text.p, start, strlen(start)) == 0 &&
                   memcmp(text.p + text.n - strlen(end), end, strlen(end)) == 0;
    return matches ? bytes_of(text.p + strlen(start), text.n - around) : text;
}

static bool is_placeholder(struct bytes secret)
{
    static const char *const variables[][2] = {
        { "{{", "}}" }, { "${", "}" }, { "${", ":?}" }, { "<", ">" }, { "$", "" },
    };
    secret = without_ends(without_ends(secret, "\"", "\""), "'", "'");
    for (size_t i = 0; i < sizeof(variables) / sizeof(*variables); i++) {
        struct bytes name = without_ends(secret, variables[i][0], variables[i][1]);
        bool is_name = name.n < secret.n;
        bool has_separator = false; /* A random secret is unlikely to have one, and only letters besides. */
        for (size_t k = 0; k < name.n; k++) {
            bool is_separator = name.p[k] == '_' || name.p[k] == '-' || name.p[k] == '.';
            is_name &= is_separator || isalpha((unsigned char)name.p[k]);
            has_separator |= is_separator;
        }
        if (is_name && (has_separator || variables[i][1][0]))
            return true;
    }
    return bytes_is(secret, "LONG-CLUSTER-SECRET");
}

const char *secret_set_add(struct secret_set *s, struct bytes secret)
{
    if (bytes_is(secret, "none")) {
        s->none = true;
        return NULL;
    }
    if (secret.n < SECRET_BYTES_MIN)
        return "each cluster secret must have at least 16 bytes";
    unsigned char key[SHA256_BYTES];
    sha256_sum(key, secret);
    if (secret_set_find(s, key) >= 0)
        return NULL;
    if (s->n == SECRETS_MAX)
        return "a node can have at most 8 cluster secrets";
    memcpy(s->keys[s->n++], key, sizeof(key));
    s->has_placeholder |= is_placeholder(secret);
    return NULL;
}

const char *secret_set_add_words(struct secret_set *s, struct bytes text)
{
    const char *error = NULL;
    for (struct bytes word; !error && secret_next_word(&text, &word);)
        error = secret_set_add(s, word);
    return error;
}

/* Removes the first line that is not blank from the text, and returns it without the blanks at its ends. */
static bool next_line(struct bytes *text, struct bytes *ret_line)
{
    struct bytes rest = *text, word;
    if (!secret_next_word(&rest, &word))
        return false;
    const char *last = text->p + text->n;
    const char *end = memchr(word.p, '\n', (size_t)(last - word.p));
    end = end ? end : last;
    *text = bytes_of(end, (size_t)(last - end));
    while (is_blank(end[-1]))
        end--;
    *ret_line = bytes_of(word.p, (size_t)(end - word.p));
    return true;
}

static bool has_blank(struct bytes line)
{
    for (size_t i = 0; i < line.n; i++)
        if (is_blank(line.p[i]))
            return true;
    return false;
}

/* Text with spaces is a remark in some other style, which anybody could guess. */
static const char *add_line(struct secret_set *s, struct bytes line)
{
    if (has_blank(line))
        return "a secret cannot contain spaces, and a comment needs its own line that begins with #";
    bool is_escaped = line.n > 1 && line.p[0] == '\\' && line.p[1] == '#';
    return secret_set_add(s, is_escaped ? bytes_of(line.p + 1, line.n - 1) : line);
}

const char *secret_set_add_file(struct secret_set *s, struct bytes content)
{
    struct buf decoded = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append(&decoded, content);
    const char *error = textfile_decode(&decoded) ? "it is not a text file" : NULL;
    bool has_value = false, has_comment = false;
    for (struct bytes text = buf_bytes(&decoded), line; !error && next_line(&text, &line);) {
        if (line.p[0] == '#') {
            has_comment = true;
            continue;
        }
        has_value = true;
        error = add_line(s, line);
    }
    buf_done(&decoded);
    if (error || has_value)
        return error;
    return has_comment ? "it has only comments. If a secret begins with #, write \\# instead" : "it is empty";
}
