/* Configuration: one row per directive, over a struct that its owner defines; one table of all.
 *
 * A part declares `struct x_config` and rows {name, alias, type, offset, default, range, flags}; a
 * node attaches rows to the struct's address once (config_attach). CONFIG GET/SET/REWRITE,
 * redis.conf, the command line and the test of redis.conf.sample work on the table alone. Texts of
 * errors are Redis 7.2's. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/bytes.h"

struct config; /* the table with its values */
struct call;
struct node;

enum config_type {
    CONFIG_BOOL,    /* bool: yes / no */
    CONFIG_INT,     /* int */
    CONFIG_I64,     /* int64_t */
    CONFIG_U64,     /* uint64_t */
    CONFIG_MEMORY,  /* uint64_t bytes: "1gb"; or int64_t in rows with max = INT64_MAX */
    CONFIG_MEMORY_SIGNED, /* int64_t: bytes, or percent of something as a negative number */
    CONFIG_OCTAL,   /* unsigned: unixsocketperm */
    CONFIG_ENUM,    /* int, by `values` */
    CONFIG_FLAGS,   /* unsigned, several words of `values` (shutdown-on-sigterm) */
    CONFIG_STRING,  /* char *, owned by the table (mem_alloc); never NULL, "" when unset */
    CONFIG_STRING_OR_NULL, /* char *, NULL when unset ("" sets NULL) */
    CONFIG_SECRET,  /* struct bytes of any content, owned by the table; a NUL follows. Never NULL, n = 0 when unset */
    CONFIG_SPECIAL, /* parse / format by `special` */
};

enum config_flag {
    CONFIG_IMMUTABLE = 1 << 0,    /* only at start */
    CONFIG_PROTECTED = 1 << 1,    /* at run time only with enable-protected-configs */
    CONFIG_SENSITIVE = 1 << 2,    /* hidden in logs and SLOWLOG */
    CONFIG_MULTI = 1 << 3,        /* may be given several times, adds up (save, ...) */
    CONFIG_HIDDEN = 1 << 4,       /* CONFIG GET * leaves it out, exact name shows it */
    CONFIG_DEFAULT_ONLY = 1 << 5, /* its feature is not there yet: "... is not supported" */
    CONFIG_VOLATILE = 1 << 6,     /* never rewritten */
    CONFIG_WORDS = 1 << 7,        /* any number of words; one word is split (FLAGS: always) */
    CONFIG_KEYED = 1 << 8,        /* several lines, told apart by their first word */
    CONFIG_NOT_LOADING = 1 << 10, /* not while data are loaded */
    CONFIG_APPLY_SAME = 1 << 11,  /* CONFIG SET applies it also when the value stays the same */
    CONFIG_DROP_DEFAULT = 1 << 15, /* CONFIG REWRITE removes its line at the default, so that older releases start */
    CONFIG_SOME_WORDS = 1 << 9,   /* with CONFIG_WORDS: a line without any is refused, though that is the default */
    CONFIG_KEEP_CHOICE = 1 << 13, /* If its default can change (config_imply), a chosen value is always written. */
    CONFIG_PER_NODE = 1 << 12,    /* belongs to one node, so a cluster never shares it */
};

struct config_word {
    const char *word;
    int value;
    bool unlisted; /* accepted for compatibility, but not offered in error messages */
};

struct config_row;
struct config_special {
    /* Parses argc words into the value. `adds`: a further line of a CONFIG_MULTI directive in the
     * same files, which adds to the value instead of replacing it. 0, or -EINVAL with *ret_error
     * set to the text that follows "... - ". */
    int (*set)(void *base, const struct config_row *, int argc, const struct bytes *argv,
               bool adds, const char **ret_error);
    /* Appends what CONFIG GET prints; `set` must take the text back, in words (CONFIG_WORDS) or
     * whole. */
    void (*get)(const void *base, const struct config_row *, struct buf *);
    /* States the lines of CONFIG REWRITE by config_rewrite_line. NULL: one line, as `get`. */
    void (*rewrite)(const void *base, const struct config_row *, struct config *);
    /* Appends what CONFIG GET prints instead of `get`, where clients expect another form than the stored one. */
    void (*show)(const void *base, const struct config_row *, struct buf *);
};

struct config_row {
    const char *name, *alias; /* alias: the old name, or NULL */
    enum config_type type;
    size_t offset;            /* of the value in the owner's struct */
    const char *def;          /* as it would stand in redis.conf */
    int64_t min, max;         /* numbers */
    const struct config_word *values; /* enums, ended by { NULL } */
    unsigned flags;           /* enum config_flag */
    const struct config_special *special;
    unsigned apply;           /* the effects of a change at run time: bits of config_effect.mask */
    /* Extra check of a new value, at start too; may clip it. NULL or the error's text. */
    const char *(*check)(void *base);
};
#define CONFIG_ROWS_END { .name = NULL }

/* What CONFIG SET must do, besides storing the value, for the directives whose `apply` has a bit of `mask`. It first
 * prepares all effects, in the order of their table, and then either commits or aborts all of them. Each function is
 * optional and runs at most once per CONFIG SET. */
struct config_effect {
    unsigned mask;
    void (*commit)(struct node *); /* cannot fail */
    /* Acquires what `commit` needs, with the new values in place. Returns 0; -EINPROGRESS after it has suspended the
     * call (which may be NULL, if the command cannot wait); or another negative value and *ret_error. */
    int (*prepare)(struct node *, struct call *, const char **ret_error);
    void (*abort)(struct node *); /* undoes `prepare`, even a failed one, with the old values in place */
    bool irreversible;            /* `prepare` cannot be undone, so config_check skips it */
};

/* Text of an error made up at run time, for ret_error and check: valid until the next call. */
const char *config_error(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* ---- lines of files and of the command line that are no directives with a value ---- */
/* (rename-command, user, loadmodule; sentinel ...) */
struct config_line {
    const char *file; /* NULL: command line or standard input */
    int number;       /* 1 = first; of the command line: as the error block counts */
    int argc;
    const struct bytes *argv; /* argv[0] is the line's name; owned by the table */
    bool in_include;          /* of an included file, which CONFIG REWRITE does not touch */
    bool in_main_file;        /* not of an included file, the standard input or the command line */
};
struct config_line_rule {
    const char *name;
    int words_min, words_max; /* after the name; any other count is an error */
    /* 0, or -EINVAL with the error's text; the line is kept either way. NULL: kept. */
    int (*handle)(void *owner, struct config *, const struct config_line *,
                  const char **ret_error);
    /* States all its lines of CONFIG REWRITE by config_rewrite_line; their first word tells them
     * apart. NULL: they stay as they are. */
    void (*rewrite)(void *owner, struct config *, const struct config_row *);
};
#define CONFIG_LINE_RULES_END { .name = NULL }

struct config *config_new(void);
/* Frees the strings in the attached structs too: they must still be there. */
void config_free(struct config *);
/* Adds rows over `base` and sets the defaults. `owner` is passed to effects; see config_set_owner. */
void config_attach(struct config *, const struct config_row *rows, void *base, void *owner);
void config_attach_lines(struct config *, const struct config_line_rule *rules, void *owner);
/* The owner of all rows and rules, once there is a node. */
void config_set_owner(struct config *, void *owner);
/* The table ends with a mask of 0. Without one, CONFIG SET only stores values. */
void config_set_effects(struct config *, const struct config_effect *);
/* Before or during config_load: another default for this kind of node. A value that has been read stays. */
void config_set_default(struct config *, const char *name, const char *text);

/* ---- start: files and command line ---- */
/* Reads argv[1..]: [FILE|-] [--name value]... [-] as Redis does, include and all. What main acts on
 * by itself (--version, --help) must not be in it; `--sentinel` is passed over. On error the
 * FATAL CONFIG FILE ERROR block (line number, the quoted line, the reason, a near-miss suggestion,
 * the file) goes to stderr: -EINVAL; a file that cannot be read is logged: -errno. `dir` acts when
 * it is read. */
int config_load(struct config *, int argc, char **argv);
const char *config_file(const struct config *); /* absolute path, NULL when started without */
int config_line_count(const struct config *);   /* lines that were kept, in order */
const struct config_line *config_line_at(const struct config *, int i);
/* A line that was kept, and turned out to be wrong: the block of a fatal error. */
void config_print_wrong_line(const struct config_line *, const char *why);

/* ---- run time ---- */
/* Sets pairs (argc is even) atomically: all of them or none. Returns 0; -EINVAL with the full error text (starting
 * "ERR ...") in `error`; or -EINPROGRESS if an effect has suspended `call`, in which case nothing has changed and the
 * command will run again. `call` may be NULL. `may_set_protected`: what enable-protected-configs says of the client. */
int config_set(struct config *, int argc, const struct bytes *pairs, bool may_set_protected, struct call *,
               struct buf *error);
/* Finds the errors of config_set, but changes nothing. If there is none, `emit` gets each directive's resulting value.
 * Returns 0 or -EINVAL. */
int config_check(struct config *, int argc, const struct bytes *pairs, bool may_set_protected,
                 void (*emit)(void *ctx, const struct config_row *, struct bytes value), void *ctx, struct buf *error);
/* Stores a value without its effects, as a file does. Returns false if it is invalid. Only for the start. */
bool config_preset(struct config *, const struct config_row *, struct bytes value);

/* Changes a directive's default at any time, and its value too unless that is explicit. The change counts as saved, and
 * CONFIG REWRITE does not write it. With a NULL `error`, it has no effects, which suits only the start. Returns 0, or
 * -EINVAL as config_set does. */
int config_imply(struct config *, const struct config_row *, const char *text, struct buf *error);
/* Returns true if a line, an option, CONFIG SET or config_preset has given the directive its value. */
bool config_is_explicit(const struct config *, const struct config_row *);
void config_set_chosen(struct config *, const struct config_row *, bool chosen); /* overrides the last two */

/* What the files and the command line say about a directive, as of the start or the last rewrite. */
struct config_origin {
    struct bytes value; /* its default, if they do not have it */
    bool is_given, is_default;
    bool in_main_file;
    const char *file; /* NULL: the standard input or the command line */
    int line;         /* 0: unknown */
};
struct config_origin config_origin(const struct config *, const struct config_row *);
void config_on_rewrite(struct config *, void (*rewritten)(void *ctx, bool has_users), void *ctx);
void config_set_unsaved(struct config *, const struct config_row *, bool unsaved); /* see config_list_unsaved */

/* `changed` hears of each value that CONFIG SET has changed; `old`: as CONFIG GET printed it. */
void config_on_change(struct config *, void (*changed)(void *ctx, const struct config_row *, struct bytes old),
                      void *ctx);
/* Calls `emit` once for every directive that matches one of the patterns (old names are directives
 * of their own). A name asked for literally comes back as it was asked for. */
void config_get(struct config *, int n, const struct bytes *patterns,
                void (*emit)(void *ctx, struct bytes name, struct bytes value), void *ctx);
/* Appends what CONFIG GET prints. */
void config_value(const struct config *, const struct config_row *, struct buf *);
/* CONFIG REWRITE: keeps comments, order and every line that still says the same; changes what
 * changed, omits defaults that were not there (unless `force_all`), appends the rest under
 * "# Generated by CONFIG REWRITE". Atomic. 0, or -errno with the error's text (starting "ERR ...")
 * in `error`; the old file is then untouched. */
int config_rewrite(struct config *, bool force_all, struct buf *error);
/* From now on, every change rewrites the configuration file, so that it survives a restart of this process. It still
 * counts as unsaved until config_rewrite, which also writes `saved_file`. That name must outlive the table. */
void config_save_every_change(struct config *, const char *saved_file);
/* Appends the directives that were changed at run time and not saved, separated by commas. "user" stands for the ACL
 * users, whose changes the ACL commands report. */
void config_list_unsaved(const struct config *, struct buf *);
void config_set_users_unsaved(struct config *, bool unsaved); /* all of them */
void config_set_user_unsaved(struct config *, struct bytes name); /* Then call config_note_change. */
void config_note_change(struct config *);                         /* see config_save_every_change */

/* The directives or users that CONFIG PERSIST saves. Without names, these are the unsaved ones. */
struct config_part {
    bool is_users;
    int n;
    const struct bytes *names;
    bool only_passwords; /* A user who has a line keeps its other rules. */
};
/* Appends the words of a user's `old` line, with the passwords of the `current` one in place of its own. */
void config_merge_passwords(size_t old_n, const struct bytes *old, size_t current_n, const struct bytes *current,
                            bool is_quoted, struct buf *);
/* Like config_rewrite, but the lines of everything else stay as they are on the disk, so edits survive. */
int config_persist(struct config *, const struct config_part *, struct buf *error);
bool config_part_has_user(const struct config *, const struct config_part *, struct bytes name);
bool config_part_has_directive(const struct config *, const struct config_part *, const struct config_row *);
void config_set_users_saved(struct config *, const struct config_part *); /* They are in the aclfile now. */
/* From special->rewrite: one line "name value". Not `force`: only if the file has such a line. */
void config_rewrite_line(struct config *, const struct config_row *, struct bytes value,
                         bool force);
const struct config_row *config_find(const struct config *, struct bytes name); /* or alias; NULL */
int config_count(const struct config *);
const struct config_row *config_row_at(const struct config *, int i);
