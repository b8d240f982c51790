/* The frames on a gateway link (docs/protocols/gateway.md). Numbers are little-endian.
 *
 *     offset 0: kind    1: flags    2: payload size (48 bits)    8: session (32 bits)    12: payload */
#pragma once

#include <endian.h>

#include "common/buf.h"
#include "common/memory/blob.h"

#define FRAME_VERSION "3" /* in CLUSTER GATEWAY */

enum {
    FRAME_HEADER = 12,
    FRAME_SESSIONS = 1 << 22,   /* on one link */
    FRAME_WINDOW = 1024 * 1024, /* A session sends no more while this many bytes are in flight. */
    FRAME_PIECE_MAX = 256 * 1024,
};

enum frame_kind {
    /* from the gateway */
    FRAME_STATE = 1, /* Opens or updates a session. The payload is the client's identity. */
    FRAME_REQUEST,
    FRAME_UNWATCH,
    FRAME_CREDIT,  /* the number of payload bytes consumed; the owner sends it for the pieces of requests */
    FRAME_MESSAGE, /* of a transaction; it has no session */
    /* Each side sends this once. The session's number is free when both have. With flags, a reply was too large. */
    FRAME_CLOSE,
    /* from the owner */
    FRAME_REPLY,
    FRAME_REFUSED, /* The flags are an enum forward_refusal. The payload is a node ID or an error text. */
    FRAME_PUSH,
    FRAME_BYE, /* No unanswered request of any open session has run or will run. */
    /* From both sides. With FRAME_FIRST, the payload is the size of the session's next REQUEST or
     * REPLY. Otherwise it is a part of that frame's payload, or empty to report progress. */
    FRAME_PIECE,
    /* From a master that has become a replica. The payload is the ID of its successor if that has all of its writes,
     * and is empty otherwise. Ouro 0.6.0 would reject it. */
    FRAME_REPLACED,
    FRAME_KINDS,
};

/* The flags of FRAME_REQUEST. All others except FRAME_BUNDLE require FRAME_FIRST. */
enum frame_flags {
    FRAME_FIRST = 1 << 0, /* No earlier request is unanswered, so the session stops refusing. */
    FRAME_ASKING = 1 << 1,
    FRAME_UNCHECKED = 1 << 2,
    FRAME_NOTED = 1 << 3,      /* The prefix is a note. */
    FRAME_EXEC = 1 << 4,       /* The prefix has the watches and perhaps their keys. Queued commands precede EXEC. */
    FRAME_READS_HERE = 1 << 5, /* A read across shards, which a gateway sends only to its own node. */
    FRAME_BUNDLE = 1 << 6,     /* Without the flags above: see bundle.h. */
};

/* The flag of FRAME_REPLY. It means that no script of the request has written outside of the replying shard and the
 * slots of its declared keys. */
enum { FRAME_CONFINED = 1 << 0 };

/* The flag of a FRAME_CREDIT of zero bytes from the gateway. The client has left, so the session closes if its
 * request is waiting. */
enum { FRAME_LEFT = 1 << 0 };

struct link_frame {
    enum frame_kind kind;
    unsigned flags;
    uint32_t session;
    struct bytes payload;
};

static inline void frame_write_header(char dst[static FRAME_HEADER], const struct link_frame *f)
{
    uint64_t word = htole64((uint64_t)f->payload.n << 16 | f->flags << 8 | f->kind);
    uint32_t session = htole32(f->session);
    memcpy(dst, &word, sizeof(word));
    memcpy(dst + sizeof(word), &session, sizeof(session));
}

void frame_append(struct buf *, const struct link_frame *);

enum frame_status {
    FRAME_INCOMPLETE, /* The input is used up. */
    FRAME_INVALID,
    FRAME_IN_PLACE, /* The payload points into the input. */
    FRAME_COPIED,   /* The payload points into `partial`, which the caller must empty before the next call. */
};
/* Takes the next frame from `in`. `partial` collects a frame that arrives in pieces, and grows only as they arrive. */
enum frame_status frame_read(struct buf *partial, struct bytes *in, size_t payload_max, struct link_frame *ret_frame);

/* Takes the next piece off a large frame. The last one has the frame's kind and flags, and leaves `rest` zeroed. */
struct link_frame frame_take_piece(struct link_frame *rest);

/* Joins the pieces of one frame. */
struct frame_pieces {
    struct blob *blob;
    size_t filled;
};
bool frame_expect_pieces(struct frame_pieces *, size_t size);           /* false if there is no memory */
bool frame_add_piece(struct frame_pieces *, const struct link_frame *); /* false if it contradicts that size */
static inline struct blob *frame_take_pieces(struct frame_pieces *p)    /* may return NULL */
{
    struct blob *blob = p->blob;
    *p = (struct frame_pieces){ 0 };
    return blob;
}

/* The parts of payloads: 64-bit numbers, and prefixes, which are a number and that many bytes. */
void frame_put_number(struct buf *, uint64_t);
void frame_put_prefix(struct buf *, struct bytes);
bool frame_take_number(struct bytes *in, uint64_t *ret_number);
bool frame_take_prefix(struct bytes *in, struct bytes *ret_prefix);
