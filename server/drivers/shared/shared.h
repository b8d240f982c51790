/* Users and settings that belong to the cluster (docs/protocols/shared-table.md): the driver of cluster/shared/.
 *
 * It runs only while this node has a cluster secret. It sets GATE_BEHIND while the node may have missed a change. */
#pragma once

#include "common/buf.h"
#include "common/clock.h"
#include "server/base/call.h"

struct config;
struct options;
struct shared_driver;
struct shared_request;

/* ---- life ---- */
/* Stores the saved table's directives over those of the files, before anything has used them. */
void shared_driver_preset(struct config *, const struct options *);
void shared_driver_new(struct node *); /* sets node->shared; after the users, the secret and the cluster driver */
void shared_driver_stop(struct shared_driver *); /* before the cluster driver and the clients are freed */
void shared_driver_free(struct shared_driver *);
void shared_driver_configured(struct node *); /* The secret may have changed. */

/* Whether the next three functions must be called. */
static inline bool shared_driver_runs(const struct shared_driver *d)
{
    return *(const bool *)d;
}
void shared_driver_after_wait(struct shared_driver *);
void shared_driver_turn(struct shared_driver *, bool script_is_suspended);
usec_t shared_driver_deadline(const struct shared_driver *); /* monotonic */

/* ---- catching up ---- */
/* These apply while GATE_BEHIND is set. */
msec_t shared_driver_behind_ms(const struct shared_driver *);
bool shared_driver_has_just_woken(const struct shared_driver *);  /* It has just started, or was suspended. */
void shared_driver_hold(struct shared_driver *, struct client *); /* Its request is tried again soon. */

/* ---- changes ---- */
enum shared_verb {
    SHARED_NO_CHANGE, /* The table is not in use, or the command does not concern it. */
    SHARED_CONFIG_SET,
    SHARED_CONFIG_SET_MIXED, /* It also names a directive that belongs to one node, which is an error. */
    SHARED_CONFIG_RESET,
    SHARED_ACL_SETUSER,
    SHARED_ACL_DELUSER,
    SHARED_ACL_RESET,
    SHARED_ACL_LOAD,
    SHARED_SAVE_USERS, /* This only records ACL SAVE or CONFIG REWRITE, which must also run on all reachable nodes. */
};

bool shared_driver_is_active(struct node *);
/* Returns a node without peers and slots to its files, at once or when it meets another node. Returns false for any
 * other node. */
bool shared_driver_discard(struct node *, bool at_once);
enum shared_verb shared_driver_classify(struct node *, const struct command_entry *, int argc,
                                        const struct bytes *argv);
/* Suspends the call until the change has ended, and replies. `words` follow the subcommand. */
void shared_driver_call(struct call *, enum shared_verb, int n, const struct bytes *words);

/* shared_driver_call in steps, for a command that also runs outside of the table, as in a transaction. */
struct shared_request *shared_request_new(struct node *, enum shared_verb, int n, const struct bytes *words);
/* `done` gets the reply in RESP, and frees the request. It is never called from here. */
void shared_request_submit(struct shared_request *, const struct client *author,
                           void (*done)(void *ctx, struct bytes reply), void *ctx);
void shared_request_free(struct shared_request *); /* A submitted change continues. Accepts NULL. */

/* ---- reports ---- */
struct shared_report {
    const char *state; /* "off", "inactive", "behind" or "current" */
    uint64_t entries, bytes;
};
struct shared_report shared_driver_report(struct node *);

enum shared_finding { SHARED_OVERRIDES_DIRECTIVE, SHARED_OVERRIDES_USER, SHARED_FAILURE };
/* Names the lines of this node's files that are overridden, and what it could not apply or save. */
void shared_driver_findings(struct node *, void (*emit)(void *ctx, enum shared_finding, const char *text), void *ctx);

/* One user or directive that the table has something about. */
struct shared_item {
    bool is_user;
    struct bytes name;
    const char *state;  /* "set", "deleted", or "revoked" if only the user's revoked logins remain */
    struct bytes value; /* for "revoked", those words of a user's line */
    const char *origin; /* of what is in effect on this node: "shared", "files" or "local" */
    const char *place;  /* of its line in this node's files, or "" */
    bool line_differs;  /* from what is in effect */
    struct bytes files_value; /* what this node's files give it now, which may be the default */
};
void shared_driver_items(struct node *, void (*emit)(void *ctx, const struct shared_item *), void *ctx);
void shared_driver_read_files(struct node *); /* The next reports describe the files as they are now. */
