/* One row per command, in the file that implements it (docs/architecture.md, Tables). The rows carry what dispatch
 * needs; facts for COMMAND INFO / DOCS come from commands/docs.json by full name, and a test compares the two. */
#pragma once

#include "common/bytes.h"

struct call;
struct command_stats;

enum command_flags {
    CMD_WRITE = 1 << 0,
    CMD_READ = 1 << 1,
    CMD_DENY_OOM = 1 << 2,
    CMD_ADMIN = 1 << 3,
    CMD_PUBSUB = 1 << 4,
    CMD_NOSCRIPT = 1 << 5,
    CMD_BLOCKING = 1 << 6,
    CMD_LOADING = 1 << 7,  /* allowed while loading */
    CMD_STALE = 1 << 8,    /* allowed on a stale replica */
    CMD_SKIP_MONITOR = 1 << 9,
    CMD_SKIP_SLOWLOG = 1 << 10,
    CMD_ASKING = 1 << 11,
    CMD_FAST = 1 << 12,
    CMD_NO_AUTH = 1 << 13, /* allowed before authentication */
    CMD_MAY_REPLICATE = 1 << 14,
    CMD_PROTECTED = 1 << 15, /* gated by enable-debug-command etc. inside the handler */
    CMD_MOVABLE_KEYS = 1 << 16, /* keys are found by command_keys, not by the position alone */
    CMD_NO_ASYNC_LOADING = 1 << 17,
    CMD_NO_MULTI = 1 << 18,
    CMD_NO_MANDATORY_KEYS = 1 << 19,
    CMD_ALLOW_BUSY = 1 << 20,
    CMD_CONTAINER = 1 << 21, /* has subcommands: `subs` */
    CMD_SCRIPT = 1 << 22, /* may take long without others being served: see dispatch_aside.c */
    CMD_KEEPS_BLOBS = 1 << 23, /* arguments that came in blobs become values without being copied */
    CMD_CROSS_DB = 1 << 24,    /* the arguments after its keys may name another database */
    CMD_UNNAMED_KEYS = 1 << 25, /* reads keys that it does not name; implied for scripts and for reads without keys */
    CMD_JSON = 1 << 26,         /* hidden from clients unless json-enabled is set */
};

/* Position of the keys in argv: first, last (negative: from the end, -1 = last), step; {0} = none. */
struct command_keys_at {
    int16_t first, last, step;
};
#define NO_KEYS { 0, 0, 0 }
#define KEY_1 { 1, 1, 1 }
#define KEYS_AT(first, last, step) { first, last, step }

/* The class of a command: which nodes run it for a client of the gateway. A request whose keys are all on one shard
 * runs there whole, so the classes for several keys describe requests that span shards. */
enum command_routing {
    ROUTING_KEYS,       /* the owner of its only key; see command_routing for subcommands */
    ROUTING_SPLIT,      /* one command for each shard, with the keys of that shard */
    ROUTING_COMPOSED,   /* a built-in sequence of single-key commands */
    ROUTING_BORROWED,   /* its normal handler, on copies of the remote keys */
    ROUTING_PROGRAM,    /* EXEC and scripts: each command inside follows its own class */
    ROUTING_CHANNEL,    /* the shard of a channel, which is hashed like a key */
    ROUTING_CURSOR,     /* one shard after another */
    ROUTING_FLUSH,      /* every master; it changes all slots */
    ROUTING_ALL_SHARDS, /* every master */
    ROUTING_ALL_NODES,  /* every master and replica */
    ROUTING_LOCAL,      /* the node that received it */
    ROUTING_CLUSTER,    /* rejected as by a standalone server */
    ROUTING_REJECTED,   /* rejected, because it concerns one node and belongs on the normal port */
    ROUTING_MIGRATE,    /* also rejected; on the normal port, either side of a key-by-key migration serves it */
};

/* How the replies of several nodes become one. An error of any node is the result, except with MERGE_ANY. */
enum command_merge {
    MERGE_NONE,
    MERGE_FIRST, /* The replies are equivalent. */
    MERGE_ANY,   /* the first reply that is not an error */
    MERGE_SUM,   /* These three combine integers, also inside arrays of the same shape. */
    MERGE_MIN,
    MERGE_MAX,
    MERGE_CONCAT, /* Arrays or strings are joined. */
    MERGE_UNION,  /* Arrays are joined without duplicates. */
    MERGE_BY_KEY, /* Elements follow the order of the keys in the request. */
    MERGE_CUSTOM, /* The gateway has a function for this command. */
};

struct option_syntax;

struct command {
    const char *name;              /* lower case; of a subcommand: the word only ("set" of "config|set") */
    void (*handler)(struct call *);
    int arity;                     /* as COMMAND prints it: n exactly, -n at least n, name included */
    unsigned flags;
    struct command_keys_at keys;
    const struct command *subs;    /* containers: rows of the subcommands, ended by COMMANDS_END */
    enum command_routing routing;
    enum command_merge merge;
    const struct option_syntax *options; /* only for KEYS_BY_OPTIONS: the options after the first key */
};
#define COMMANDS_END { .name = NULL }

/* A command as registered: the row plus what is known at run time. */
struct command_entry {
    const struct command *row;
    const struct command_entry *parent; /* of a subcommand */
    struct command_entry *subs;         /* subs_n registered subcommands */
    uint16_t subs_n;
    uint8_t fetch;          /* enum ks_fetch: what is worth prefetching for its keys */
    bool removed;           /* by rename-command */
    uint16_t id;            /* dense, stable within a process; index for statistics and ACL bits */
    const char *full_name;  /* "get", "config|set" */
    struct command_stats *stats;
};

/* Statistics of INFO commandstats / latencystats. */
struct command_stats {
    uint64_t calls, nsec, rejected, failed; /* nsec: time spent in the handler */
    void *latency; /* histogram, made on first use (server/base/latency.c) */
};

/* command_table.c: registers all families at start (names hashed, case-insensitive). */
void command_table_init(void);
void command_table_init_sentinel(void); /* instead: the few that Sentinel has */
void command_table_done(void);
struct command_entry *command_find(struct bytes name);                /* NULL: unknown; "config|set" form too */
/* The same by the names that the commands have without rename-command: those of ACL rules. */
struct command_entry *command_find_original(struct bytes name);
struct command_entry *command_find_sub(struct command_entry *, struct bytes name);
/* What argv[0] (and argv[1]) mean. NULL: unknown command. A container with an unknown subcommand gives the container
 * itself; the caller tells by `row->flags & CMD_CONTAINER`. */
struct command_entry *command_resolve(const struct bytes *argv, int argc);
/* For the stream of a master and the append-only file: they hold names as clients typed them, and original names in
 * all that a server writes by itself (SELECT, MULTI, DEL, SET with PXAT). So an original name works there even if
 * rename-command took it from the clients. */
struct command_entry *command_resolve_replicated(const struct bytes *argv, int argc);
/* An unknown command there that may be passed over: it changes no data (XCFGSET and XIDMPRECORD of Redis 8.6, which
 * say how a master recognizes entries that it gets twice). */
bool command_is_for_masters(struct bytes name);
/* As command_resolve, but NULL for an unknown subcommand as well. */
const struct command_entry *command_resolve_whole(const struct bytes *argv, int argc);
int command_rename(struct bytes old_name, struct bytes new_name); /* rename-command; "" removes; 0 or -errno */
/* Returns the next name that rename-command has given, and its command, or NULL. `*cursor` begins at 0. */
const char *command_next_renamed(int *cursor, const struct command_entry **ret_command);
/* A name as it was typed, in upper case, for "Try X HELP.": the name that the client can use. Cut to fit. */
void command_upper(struct bytes typed, char ret_name[static 64]);
int command_count(void);                                          /* top level */
struct command_entry *command_at(int i);                          /* 0 <= i < command_count(), order of registration */
/* Those that rename-command has not removed and that have none of the `hidden` flags; the first after NULL, NULL after
 * the last. */
int command_shown_count(unsigned hidden);
const struct command_entry *command_shown_after(const struct command_entry *, unsigned hidden);
int command_ids(void);                                            /* entries in all, subcommands included */
struct command_entry *command_by_id(int id);
static inline bool command_arity_ok(const struct command *row, int argc)
{
    return row->arity >= 0 ? argc == row->arity : argc >= -row->arity;
}
/* For ROUTING_SPLIT: the number of arguments at the end that every part needs, such as the path of JSON.MGET. */
static inline int command_arguments_after_keys(const struct command *row)
{
    return row->keys.last < 0 ? -row->keys.last - 1 : 0;
}
/* A subcommand that has neither a key nor a class of its own has the class of its container. */
static inline enum command_routing command_routing(const struct command_entry *e)
{
    bool inherits = e->parent && e->row->routing == ROUTING_KEYS && !e->row->keys.first;
    return (inherits ? e->parent : e)->row->routing;
}
bool command_is(const struct command_entry *, const char *name); /* of the top level, by its original name */
bool command_is_exec(const struct command_entry *);
/* False for those that run inside of MULTI as well: EXEC DISCARD MULTI WATCH QUIT RESET. */
bool command_is_queued(const struct command_entry *);

/* command_keys.c: where the keys of a request are. */
struct key_ref {
    int index;      /* into argv */
    unsigned flags; /* enum key_flags */
};
enum key_flags {
    KEY_RO = 1 << 0, KEY_RW = 1 << 1, KEY_OW = 1 << 2, KEY_RM = 1 << 3,
    KEY_ACCESS = 1 << 4, KEY_UPDATE = 1 << 5, KEY_INSERT = 1 << 6, KEY_DELETE = 1 << 7,
    KEY_NOT_KEY = 1 << 8, KEY_INCOMPLETE = 1 << 9, KEY_VARIABLE_FLAGS = 1 << 10,
};
struct key_refs {
    int n;
    struct key_ref *refs; /* `small` or allocated */
    struct key_ref small[16];
};
/* 0, or -EINVAL when the arguments make no sense for the command (COMMAND GETKEYS says so). */
int command_keys(const struct command_entry *, const struct bytes *argv, int argc, struct key_refs *ret_keys);
void key_refs_done(struct key_refs *);
