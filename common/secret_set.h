/* The secrets of a cluster node, as `cluster-secret` and `cluster-secret-file` list them. Only their SHA-256 digests
 * are kept, which serve as the keys of the proof (proof.h). This module does no I/O. */
#pragma once

#include "common/buf.h"
#include "common/sha.h"

enum { SECRET_BYTES_MIN = 16, SECRETS_MAX = 8, SECRET_FILE_BYTES_MAX = 64 * 1024 };

/* In CONFIG GET and CONFIG SET, this word stands for the secrets that the directive has now. */
#define SECRET_HIDDEN "***"

struct secret_set { /* starts zeroed */
    int n;
    bool none;            /* The list has the word `none`. */
    bool is_generated;    /* Its only secret comes from `ouro-slots serve`. */
    bool has_placeholder; /* A secret is the manual's example, or a variable that nothing has replaced. */
    unsigned char keys[SECRETS_MAX][SHA256_BYTES];
};

/* These functions return NULL, or a constant that says what is wrong. It never quotes the input. */
const char *secret_set_add(struct secret_set *, struct bytes secret); /* or `none`; a repetition is ignored */
const char *secret_set_add_words(struct secret_set *, struct bytes text);
/* The file has one secret per line, and at least one. A line that begins with # is a comment, and \# escapes that. */
const char *secret_set_add_file(struct secret_set *, struct bytes content);

int secret_set_find(const struct secret_set *, const unsigned char key[static SHA256_BYTES]); /* its index, or -1 */
bool secret_set_equal(const struct secret_set *, const struct secret_set *);
static inline bool secret_set_is_required(const struct secret_set *s)
{
    return s->n > 0 && !s->none;
}

/* Removes the first word from the text. Returns false if there is none. */
bool secret_next_word(struct bytes *text, struct bytes *ret_word);
