/* The ways to log in that shared changes have taken from a user, which no file may bring back.
 *
 * A *login* is one of these words of a user's line: a password's hash, `nopass` or `on`. A *history* has the logins of
 * the user's last shared value, followed by the revoked ones, newest first and each after an exclamation mark. */
#include "server/drivers/shared/inner.h"

enum { REVOKED_MAX = 100 };

bool line_next_word(struct bytes *line, struct bytes *ret_word)
{
    while (line->n && line->p[0] == ' ')
        *line = name_in(*line);
    const char *end = line->n ? memchr(line->p, ' ', line->n) : NULL;
    *ret_word = bytes_of(line->p, end ? (size_t)(end - line->p) : line->n);
    *line = line->n ? bytes_of(line->p + ret_word->n, line->n - ret_word->n) : *line;
    return ret_word->n > 0;
}

static void append_word(struct buf *words, const char *prefix, struct bytes word)
{
    (void)buf_printf(words, "%s%s%.*s", words->n ? " " : "", prefix, (int)word.n, word.p);
}

static bool has_word(struct bytes words, struct bytes wanted)
{
    for (struct bytes word; line_next_word(&words, &word);)
        if (bytes_eq(word, wanted))
            return true;
    return false;
}

static bool has_revoked(struct bytes history, struct bytes login)
{
    for (struct bytes word; line_next_word(&history, &word);)
        if (word.p[0] == '!' && bytes_eq(name_in(word), login))
            return true;
    return false;
}

/* Skips "user" and the name. */
static struct bytes rules_of(struct bytes line)
{
    struct bytes word;
    (void)line_next_word(&line, &word);
    (void)line_next_word(&line, &word);
    return line;
}

static bool is_password(struct bytes word)
{
    return word.p[0] == '#' || bytes_is(word, "nopass");
}

static bool is_login(struct bytes word)
{
    return is_password(word) || bytes_is(word, "on");
}

void logins_append(struct bytes line, struct buf *logins)
{
    for (struct bytes rules = rules_of(line), word; line_next_word(&rules, &word);)
        if (is_login(word))
            append_word(logins, "", word);
}

bool logins_are_lost(struct bytes old_line, struct bytes line)
{
    for (struct bytes rules = rules_of(old_line), word; line_next_word(&rules, &word);)
        if (is_login(word) && !has_word(rules_of(line), word))
            return true;
    return false;
}

void logins_append_revoked(struct bytes history, struct buf *logins)
{
    for (struct bytes word; line_next_word(&history, &word);)
        if (word.p[0] == '!')
            append_word(logins, "", name_in(word));
}

void logins_append_current(struct bytes history, struct buf *logins)
{
    for (struct bytes word; line_next_word(&history, &word);)
        if (word.p[0] != '!')
            append_word(logins, "", word);
}

bool logins_make_history(struct bytes current, struct bytes earlier, struct buf *ret_history)
{
    int revoked = 0;
    bool accepts_any = has_word(current, BYTES("nopass"));
    (void)buf_append(ret_history, current);
    for (struct bytes word; revoked < REVOKED_MAX && line_next_word(&earlier, &word);) {
        if (has_word(current, word) || (accepts_any && word.p[0] == '#') || has_revoked(buf_bytes(ret_history), word))
            continue;
        append_word(ret_history, "!", word);
        revoked++;
    }
    return revoked > 0;
}

/* The shared passwords take the place of a revoked one, unless the line has a new password. */
bool logins_filter(struct bytes line, struct bytes history, struct buf *ret_line)
{
    struct bytes rules = rules_of(line);
    bool lost_password = false;
    bool lost_on = false;
    bool has_new_password = false;
    (void)buf_append(ret_line, bytes_of(line.p, line.n - rules.n));
    for (struct bytes word; line_next_word(&rules, &word);) {
        if (!is_login(word) || !has_revoked(history, word)) {
            has_new_password |= is_password(word) && !has_word(history, word);
            append_word(ret_line, "", word);
        } else if (is_password(word)) {
            lost_password = true;
        } else {
            lost_on = true;
        }
    }
    for (struct bytes word; lost_password && !has_new_password && line_next_word(&history, &word);)
        if (is_password(word))
            append_word(ret_line, "", word);
    return lost_password || lost_on;
}

/* ---- the history of a user ---- */

void logins_history_of(const struct shared_driver *d, struct bytes name, struct buf *ret_history)
{
    const struct shared_entry *user = find_entry(d, KEY_USER, name);
    const struct shared_entry *record = find_entry(d, KEY_REVOKED, name);
    struct buf current = BUF_INIT(BUF_UNLIMITED);
    struct buf earlier = BUF_INIT(BUF_UNLIMITED);
    if (user && user->kind == SHARED_VALUE)
        logins_append(user->value, &current);
    else if (user && shared_entry_is_released(user))
        logins_append_current(edits_history(user), &current);
    else if (record)
        logins_append_current(record->value, &current);
    if (record)
        logins_append_revoked(record->value, &earlier);
    if (user)
        logins_append_revoked(edits_history(user), &earlier);
    (void)logins_make_history(buf_bytes(&current), buf_bytes(&earlier), ret_history);
    buf_done(&current);
    buf_done(&earlier);
}
