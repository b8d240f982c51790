/* The kinds of clients. A kind says where a client's replies go, and which checks and limits apply to it.
 *
 * A normal client can become a replica or the link of a slot import. The other kinds are set when the client is
 * created. */
#pragma once

#include <stdbool.h>
#include <stddef.h>

struct client;
struct writer;

enum client_gates {
    CLIENT_GATES_ALL,    /* request/gates.c */
    CLIENT_GATES_GATEWAY, /* the same, but the gateway first decides where the request runs: gateway_intercept */
    CLIENT_GATES_IMPORT, /* only the user's permissions and the slots of the import: request/dispatch_import.c */
    CLIENT_GATES_NONE,   /* request/dispatch_stream.c */
};

/* Replaces the connection of a client whose peer is on another node. The functions are those of client.h. */
struct client_transport {
    struct writer *(*push_writer)(struct client *);
    size_t (*output_bytes)(const struct client *);
    bool (*is_loopback)(const struct client *);
    void (*exempt_output)(struct client *);
    void (*request_ended)(struct client *); /* The reply is complete. */
    void (*close)(struct client *);         /* client_closed must follow at the end of the event loop iteration. */
};

struct client_kind {
    /* Returns the writer for the next reply. If this is NULL, replies go to the connection. */
    struct writer *(*writer)(struct client *);
    enum client_gates gates;
    char letter;      /* among the flags of CLIENT LIST, or 0 */
    bool is_link;     /* The peer is a server, so `timeout` and maxmemory-clients do not apply. */
    bool replicates;  /* The replication driver owns the connection and limits its output. */
    bool is_scripted; /* The server itself issues the commands, and reads the replies with client_scripted_reply. */
    size_t extra;     /* the size of client_extra */
    const char *(*peer_name)(const struct client *); /* optional, for a client without a connection */
    size_t (*memory)(const struct client *);         /* optional: the bytes that client_extra holds */
    const struct client_transport *transport;        /* optional */
};

extern const struct client_kind client_kind_normal;
extern const struct client_kind client_kind_replica;
extern const struct client_kind client_kind_master;   /* runs the replication stream on a replica */
extern const struct client_kind client_kind_import;   /* the source of a slot migration */
extern const struct client_kind client_kind_scripted; /* for scripts, the append-only file and HTTP requests */
extern const struct client_kind client_kind_forked;   /* the caller of EVAL, in the child process of SCRIPT DEBUG */
