/* The frames of the cluster bus, as bytes and as a struct. Pure; trusts nothing it reads.
 *
 *   0 "RCmb"  4 length  8 version 1  10 port  12 type  14 count  16 current epoch  24 config epoch  32 offset
 *   40 sender[40]  80 slots[2048]  2128 master[40]  2168 ip[46]  2214 extensions
 *   2216 reserved[30]: of Ouro nodes 2216 secret  2224 echo (trust.c)  2232 lineage  2240 quiet  2244 protection
 *     2245 ownership, which others leave zero and ignore
 *   2246 other port  2248 bus port  2250 flags  2252 state  2253 mflags[3]                        2256 bytes, then
 *   PING PONG MEET  count entries of 104, then extensions      FAIL  name[40]
 *   PUBLISH(SHARD)  u32 channel, u32 message, both             UPDATE  u64 epoch, name[40], slots[2048]
 *   MODULE          u64 id, u32 length, u8 type, payload       FAILOVER_AUTH_*, MFSTART  nothing
 *
 * PUBLISH(SHARD) may instead have Valkey's short header, which names no sender:
 *   0 "RCmb"  4 length  8 version 1  10 zero  12 type + 0x8000  14 zero                           16 bytes
 *
 * All integers are big-endian. A frame is exactly as long as its type and counts say.
 *
 * Strict in what matters, forgiving in what is optional: a frame is refused for a wrong version, kind, length, sender
 * or master. Left out are texts that nodes.conf cannot hold (an address, a hostname, a name for people), gossip entries
 * that name no node, and broken extensions. Extensions that are unknown or longer than expected are accepted. */
#pragma once

#include "cluster/cluster.h"
#include "common/protocol.h"

#define WIRE_HEADER 2256
#define WIRE_SHORT_HEADER 16
#define WIRE_GOSSIP 104
#define WIRE_SLOTS  (CLUSTER_SLOTS / 8)

enum wire_type {
    WIRE_PING,
    WIRE_PONG,
    WIRE_MEET,
    WIRE_FAIL,
    WIRE_PUBLISH,
    WIRE_AUTH_REQUEST,
    WIRE_AUTH_ACK,
    WIRE_UPDATE,
    WIRE_MFSTART,
    WIRE_MODULE,
    WIRE_PUBLISHSHARD,
    WIRE_TYPES
};

enum { WIRE_TAKES_SHORT = 2048 }; /* of flags: the sender accepts the short header */
enum { WIRE_PAUSED = 1, WIRE_FORCEACK = 2, WIRE_EXT_DATA = 4 }; /* of mflags[0] */
enum { WIRE_LACKS_LITTLE = 128, WIRE_LACKS_MUCH = 64 }; /* of mflags[0], only between Ouro nodes (missed_writes.c) */
enum { WIRE_OURO = 128 }; /* of mflags[1], whose other bits then have the protocol number; 0 means that of Ouro 0.6.0 */
enum { WIRE_EXT_HOSTNAME, WIRE_EXT_NODENAME, WIRE_EXT_FORGOTTEN, WIRE_EXT_SHARD };
#define WIRE_EXT_ZONE 8         /* of Valkey 9.1: the availability zone */
#define WIRE_EXT_FIGURES 0x4f75 /* of Ouro only, far from the numbers that others give */
#define WIRE_EXT_WITNESS 0x4f90    /* for Ouro nodes only: a message from or to a witness (witnesses.c) */
#define WIRE_EXT_HISTORY 0x4fc0    /* for Ouro nodes only: a replica's replication history (histories.c) */
#define WIRE_EXT_MESSAGES 0x4fe8   /* for Ouro nodes only: a count of Pub/Sub messages (message_counts.c) */
#define WIRE_EXT_ADMISSION 0x4ff0  /* from protocol 7: a line of the proof that follows a MEET (admission.c) */
#define WIRE_EXT_OWNERSHIP 0x4fb0  /* for nodes with WIRE_MAP_SPEAKS only (ownership/notes.c) */
/* The sender understands that extension, has cluster-ownership-map set, and is using a map. */
enum {
    WIRE_MAP_SPEAKS = 1,
    WIRE_MAP_WANTED = 2,
    WIRE_MAP_LIVE = 4,
    WIRE_MAP_SEATS = 8,    /* The sender can read a map with seats. */
    WIRE_MAP_WILLING = 16, /* It may hold one. */
    WIRE_MAP_NO_DATA = 32, /* It takes neither slots nor a master. */
    WIRE_OUTDATED = 128,   /* The receiver has missed too many writes to be elected (outdated.c). */
};

/* Decoded: texts and bitmaps point into the frame; on encoding from anywhere. Names are 40 bytes without NUL. */
struct frame {
    uint16_t type, count, port, other_port, bus_port, flags, extensions;
    uint8_t state, mflags[3];
    bool is_short;          /* only `type` and `publish` are on the wire */
    uint64_t current_epoch, config_epoch, offset;
    uint64_t secret, echo;  /* 0: none */
    uint64_t lineage;       /* of the offset (struct cluster_repl); 0: not said */
    uint32_t quiet;
    uint8_t protection;     /* see cluster_protection; 0: unknown */
    uint8_t defaults;       /* see defaults.h; the upper half of the same byte */
    uint8_t ownership;      /* the WIRE_MAP_ flags */
    const char *sender;
    const uint8_t *slots;   /* WIRE_SLOTS bytes */
    const char *master;     /* NULL: forty zero bytes */
    char ip[CLUSTER_IP];    /* NUL-terminated */
    struct bytes gossip;    /* count * WIRE_GOSSIP */
    struct bytes ext;
    union {
        struct {
            const char *name;
        } fail;
        struct {
            struct bytes channel, message;
        } publish;
        struct {
            uint64_t epoch;
            const char *name;
            const uint8_t *slots;
        } update;
        struct {
            uint64_t id;
            uint8_t type;
            struct bytes payload;
        } module;
    };
};

struct gossip_entry {
    const char *name;
    uint32_t ping_sent_s, pong_received_s;
    char ip[CLUSTER_IP];
    uint16_t port, bus_port, flags, other_port;
};

struct wire_ext {
    uint16_t type;
    struct bytes text;      /* hostname, nodename: without NUL; shard: 40 bytes */
    const char *name;       /* forgotten node */
    uint64_t ttl_s;
    struct cluster_figures figures;
    struct {
        struct witness_line line;
        bool needs_successor, strong, serves; /* of the sender */
    } witness;
};

/* False: the frame is to be dropped (wrong version, length, or a name that is none). */
bool wire_decode(struct bytes, struct frame *ret);
unsigned wire_protocol(const struct frame *); /* of the sender (common/protocol.h); needs the full header */
bool wire_is_short(struct bytes);       /* needs the first WIRE_SHORT_HEADER bytes */
size_t wire_size(const struct frame *); /* of the encoded frame */
void wire_encode(const struct frame *, char *dst);

/* False: the entry names no node. Its address is "" when it has none that we can hold. */
bool wire_gossip_get(struct bytes gossip, size_t i, struct gossip_entry *ret);
void wire_gossip_put(char *dst, const struct gossip_entry *);
/* Walks the extensions that we can hold: *at begins as 0. False at the end, or where their lengths make no sense. Types
 * unknown to us come with their bytes in `text`. */
bool wire_ext_next(struct bytes ext, size_t *at, struct wire_ext *ret);
bool wire_ext_find(struct bytes ext, uint16_t type, size_t *at, struct wire_ext *ret); /* skips other types */
size_t wire_ext_put(char *dst, const struct wire_ext *); /* dst NULL: only the size */

bool wire_name_ok(const char *name);         /* forty lower-case hex digits */
bool wire_text_ok(struct bytes);             /* may stand in nodes.conf: no control, space, comma, quote, equals */
const char *wire_type_name(unsigned type);   /* as in CLUSTER INFO: "auth-req" */
