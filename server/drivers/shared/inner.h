/* What the files of this directory share. */
#pragma once

#include "cluster/cluster.h"
#include "cluster/shared/shared.h"
#include "server/base/config.h"
#include "server/base/parts.h"
#include "server/drivers/shared/shared.h"

/* A key of the table is one of these letters and a name. */
enum key_space {
    KEY_DIRECTIVE = 'd', /* The value is that of CONFIG GET. */
    KEY_USER = 'u',      /* The value is a line of ACL LIST. */
    KEY_LOAD = 'l',      /* It has no name. Each new version makes the nodes read their ACL files. */
    KEY_SAVE = 's',      /* It has no name. The value is when the users were last saved, in Unix milliseconds. */
};

/* A user as this node's files define it. */
struct file_user {
    struct bytes name, line;
    bool is_external; /* It is defined where the server cannot save: an included file, stdin or the command line. */
    const char *file; /* NULL: stdin or the command line, or no line at all for `default` */
    int number;       /* of the line, or 0 */
};

struct file_users {
    struct file_user *v; /* in the order of the names */
    size_t n;
    struct arena arena;
};

/* A value that was edited in the files since the entry of its key was made, and that is going to replace it. */
struct file_edit {
    struct list_node in_edits;
    struct buf key, value;
    enum shared_kind kind;
    uint64_t version; /* of that entry */
};

struct failure {
    struct list_node in_failures;
    struct buf key, text;
};

/* The link on which a node was last heard. After a restart, it is up sooner than the one to that node. */
struct return_path {
    char id[SHARED_ID];
    cluster_link_id link;
    msec_t heard_at;
};

struct shared_driver {
    bool runs; /* It must be first; see shared_driver_runs. */
    struct node *node;
    struct shared *machine; /* NULL unless it runs */
    struct shared_actions actions;

    /* driver.c */
    struct shared_member *members;
    struct return_path *paths; /* by the index in `members` */
    size_t members_n;
    bool takes_part, is_alone, cluster_has_stepped;
    msec_t node_timeout_ms, survey_at, turned_at;
    msec_t behind_since, woken_at, release_at;
    struct list held;

    /* table_file.c */
    struct buf path;
    struct save *save; /* the one that is running */
    int save_error;

    /* apply.c */
    struct buf unapplied, postponed; /* keys, as prefixes */
    struct list failures;
    bool awaits_aof; /* The first rewrite after `appendonly yes` has not replaced an older file yet. */

    /* files.c */
    struct file_users users;
    uint64_t *started_with; /* the digest of each directive's value in the files, by its index */
    struct list edits;
    bool files_have_changed;
    bool has_saved_while_behind; /* The file with the users is recent, but may lack changes. */

    /* requests.c */
    struct list waiting, written, answered;
    bool is_changing;
};

/* driver.c */
msec_t driver_now(const struct shared_driver *);
bool driver_is_current(const struct shared_driver *);
void driver_give(struct shared_driver *, struct shared_event);

/* table_file.c */
void table_file_path(const struct options *, struct buf *ret_path);
void table_file_read(const char *path, struct shared *, bool logs);
void table_file_save(struct shared_driver *, struct bytes, bool appends);
void table_file_retire(struct shared_driver *);
void table_file_flush(struct shared_driver *); /* blocks until the table is saved, but for at most a few seconds */
void table_file_abandon_save(struct shared_driver *);

/* apply.c */
const struct config_row *shareable_row(const struct config *, struct bytes name); /* or NULL */
const struct shared_entry *find_entry(const struct shared_driver *, enum key_space, struct bytes name);
void apply_later(struct shared_driver *, struct bytes key);
void apply_at_start_of_table(struct shared_driver *, bool is_startup);
void apply_pending(struct shared_driver *);
void apply_postponed(struct shared_driver *);
void apply_check_aof(struct shared_driver *);
void apply_users_again(struct shared_driver *);
bool apply_has_failed(struct shared_driver *, struct bytes key);
void apply_done(struct shared_driver *);

/* files.c */
void files_init(struct shared_driver *);
void files_done(struct shared_driver *);
const struct file_user *files_user(const struct shared_driver *, struct bytes name); /* or NULL */
struct bytes files_line(void *driver, struct bytes key); /* empty unless the files have that user */
bool files_edit_directive(const struct config *, const struct config_row *, const struct shared_entry *);
void files_find_edits(struct shared_driver *);
const struct file_edit *files_edit_of(struct shared_driver *, const struct shared_entry *); /* or NULL */
void files_note_entry(struct shared_driver *, const struct shared_entry *);
void files_note_in_effect(struct shared_driver *, struct bytes key, struct bytes value); /* Empty: the entry's own. */
struct bytes files_value_at_start(const struct shared_entry *);
void files_publish_edits(struct shared_driver *);
void files_forget_edits(struct shared_driver *);
bool line_has_word(struct bytes line, struct bytes word);
bool line_next_word(struct bytes *line, struct bytes *ret_word);

/* requests.c */
void requests_begin(struct shared_driver *);
void requests_evaluate(struct shared_driver *);
void requests_end(struct shared_driver *, enum shared_outcome);
void requests_answer(struct shared_driver *);
void requests_done(struct shared_driver *);

static inline struct bytes name_in(struct bytes key)
{
    return bytes_of(key.p + 1, key.n - 1);
}

static inline struct bytes make_key(struct buf *key, enum key_space space, struct bytes name)
{
    buf_clear(key);
    (void)buf_append_char(key, (char)space);
    (void)buf_append(key, name);
    return buf_bytes(key);
}
