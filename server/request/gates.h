/* The gates a request passes before it runs, in Redis' order: known, arity, protected, authenticated, allowed in MULTI,
 * served here (cluster), memory, subscriber mode. A refusal is replied here, counted, and marks a transaction as
 * broken. */
#pragma once

#include "server/base/call.h"

struct buf;
struct route_hashes;

/* `cmd` NULL: unknown command. True: run (or queue) it. *slot: in a cluster, that of its keys if it
 * is known to be served here, else -1, and found here: -1 when there is none. */
#define GATES_ASK_MEMORY ((size_t)128 * 1024) /* bytes of a request whose elements may need a megabyte or more */
bool gates_pass(struct node *, struct client *, struct command_entry *cmd, int argc,
                const struct bytes *argv, const struct route_hashes *, int *slot);
/* Only the gates that concern the client and not this node, for a request that the gateway runs elsewhere. */
bool gates_pass_client(struct client *, struct command_entry *cmd, int argc, const struct bytes *argv);
/* Of a command that waited: what may have changed since, the rights of its user and whether there is room for data. */
bool gates_pass_again(struct client *, struct command_entry *cmd, int argc, const struct bytes *argv);
/* Strong mode: whether the request may read or change data. Other requests are never refused, and their replies are
 * exempt from the fence. */
bool gate_touches_data(const struct client *, const struct command_entry *, int argc, const struct bytes *argv);
/* For each command that EXEC runs. In strong mode or a cluster, a write must fail if this node has become a replica
 * since EXEC began, because no other node would get it. Returns false after replying with the error. */
bool gate_role_allows(struct client *, const struct command_entry *);
/* Strong mode would refuse the request now, but probably not in a moment, or a master is catching up with the shared
 * users and settings. The request should therefore wait. `cmd` may be NULL. */
bool gate_awaits_shard(struct client *, const struct command_entry *cmd, int argc, const struct bytes *argv);
/* The command's flags. A script that declares flags, or a function, has those of a command that does the same. */
unsigned gate_command_flags(struct node *, const struct command_entry *, int argc, const struct bytes *argv);
/* Whether a script may run here and now, by what it says of itself (flags: enum script_flags of scripting.h): the error
 * for its client, or NULL. */
const char *gate_script(struct node *, unsigned flags);
/* The gates of a command that a script calls. Between the two come the rights of the script's user. */
struct gate_script {
    unsigned flags;   /* of the script */
    bool obeyed;      /* it comes from a master or the append-only file: the state of the node is no obstacle */
    bool is_replicated; /* `obeyed` is also set for a client's script across shards, but this is not. */
    bool has_written; /* then it may go on: half of it would be worse than a write too many */
    bool no_memory; /* when it began, and it has not written since */
    bool allow_all; /* commands that scripts may not call, too: DEBUG SET-DISABLE-DENY-SCRIPTS */
    int *slot;      /* of the keys so far, -1: none. If this is NULL, the gateway checks the slots. */
};
bool gate_is_for_scripts(struct client *inner, struct command_entry *cmd, int argc, const struct bytes *argv,
                         const struct gate_script *);
bool gates_pass_scripted(struct client *inner, struct command_entry *cmd, int argc, const struct bytes *argv,
                         const struct gate_script *);
bool gate_lacks_memory(struct node *); /* over maxmemory, and nothing can be evicted */
/* The last gate. A large request, or all that EXEC runs, may need as much again, in the middle of what cannot be taken
 * back. `blobs`: as in struct call. */
bool gate_has_room(struct client *, struct command_entry *, int argc, struct blob **blobs);
/* What its user may not do: enum acl_verdict, noted in ACL LOG, and "User u has no permissions to run ..." unless
 * `ret_why` is NULL. For a client with CLIENT_RESTRICTED. */
int gate_forbids(struct client *, struct db *runs_in, const struct command_entry *, int argc, const struct bytes *argv,
                 int context, struct buf *ret_why);
/* Whether a command protected by `mode` (PROTECTED_* of options.h) may be used by this client. */
bool gate_protected_ok(struct client *, int mode);

/* Returns the flags of the commands that clients cannot see with the current settings. */
unsigned gate_hidden_flags(struct node *);
static inline bool gate_hides(struct node *node, const struct command_entry *cmd)
{
    return __builtin_expect(cmd->row->flags & CMD_JSON, 0) && gate_hidden_flags(node);
}
