/* The inside of the configuration: what config.c, config_load.c and config_rewrite.c share. Nobody
 * else includes this. */
#pragma once

#include "common/arena.h"
#include "server/base/config.h"

struct config_entry {
    const struct config_row *row;
    void *base, *owner;
    char *default_text; /* as CONFIG GET prints it; NULL: has no fixed default (dir) */
    char *loaded_text;  /* the value after config_load, if in_include; else NULL */
    bool seen;          /* a line of the files or the command line has set it */
    bool in_include;    /* the last such line was in an included file */
    bool any_include;   /* an included file has such a line, even if a later one overrides it */
    bool unsaved;       /* CONFIG SET has changed it since the start or the last rewrite */
    bool is_chosen;     /* CONFIG SET or a shared value has set it, even if to the value that it had */
    bool is_implied;    /* config_imply decides its default */
    struct config_origin origin; /* it owns the value */
};

struct config_rules {
    const struct config_line_rule *rules;
    void *owner;
};

struct config_rewriting; /* config_rewrite.c */

/* A file that cannot be read twice. */
struct config_pipe {
    const char *path;
    struct bytes text;
    const struct config_pipe *next;
};

struct config {
    struct config_entry *entries;
    int n, cap;
    struct config_rules rules[8];
    int n_rules;
    struct config_line *lines; /* kept; their bytes are in `arena` */
    int n_lines, cap_lines;
    struct arena arena;
    char *file; /* or NULL */
    const struct config_effect *effects; /* or NULL */
    struct config_rewriting *rewriting; /* while config_rewrite runs */
    void (*changed)(void *ctx, const struct config_row *, struct bytes old); /* or NULL */
    void *changed_ctx;
    void (*rewritten)(void *ctx, bool has_users); /* or NULL */
    void *rewritten_ctx;
    struct buf unsaved_users; /* names, each followed by a space */
    bool all_users_unsaved;   /* Users have changed whose names are not in that list. */
    const char *saved_file; /* see config_save_every_change; or NULL */
    /* config_load keeps these in `arena`, for config_scan.c. */
    const char *start_directory;
    struct bytes arguments; /* the standard input and the command line, as lines */
    const struct config_pipe *pipes;
};

bool config_entry_note_origin(struct config_entry *); /* The files have its value now. False: they had it before. */

struct config_entry *config_entry_find(const struct config *, struct bytes name,
                                       bool *ret_by_alias);

/* Stores the words of a line. 0, or -EINVAL with the text of the error; the value may then be half
 * set (config_entry_restore brings back what config_entry_text gave). `adds`: see config_special.
 */
int config_entry_set(struct config_entry *, int argc, const struct bytes *argv, bool adds,
                     const char **ret_error);
/* config_load.c: the same for a whole line of a file, whose meaning can depend on the earlier ones. */
int config_entry_take_line(struct config_entry *, bool in_include, size_t argc, const struct bytes *argv,
                           const char **ret_error);
void config_entry_text(const struct config_entry *,
                       struct buf *); /* appends what CONFIG GET prints */
void config_entry_restore(struct config_entry *, struct bytes text);
bool config_entry_is_default(const struct config_entry *);
static inline bool config_row_has_words(const struct config_row *r)
{
    return r->type == CONFIG_FLAGS || (r->flags & CONFIG_WORDS);
}
