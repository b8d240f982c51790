/* The messages and the ledger records of transactions. Both have one encoding (docs/protocols/gateway.md). */
#pragma once

#include "cluster/gateway/tx_sets.h"
#include "common/buf.h"
#include "common/clock.h"

/* These values are stored in files. Every kind has `id`, and the comments name the other fields that it uses. */
enum tx_kind {
    /* records */
    TX_RECORD_LOCK = 1, /* slot (of the coordinator), anchor, slots, time, last (already unlocked), flags (TX_SHARED) */
    TX_RECORD_STEP,     /* count (earlier steps), tag (hash of the request), data (reply), last */
    TX_RECORD_RELEASE,  /* ended */
    TX_RECORD_BEGIN,    /* slot, rank, flags, time, tag (seed), count (recoveries), data (see TX_RECORD_SHARD) */
    TX_RECORD_END,
    TX_RECORD_SHARD, /* anchor, slots, last. The data of BEGIN is one of these per shard, and then the program. */
    TX_RECORD_ENDED, /* ended; also a message to the new owner of a slot */
    /* from the coordinator */
    TX_LOCK = 16, /* tag, slot, flags, rank, slots, keys, idle, data (check, or held slots once it has started) */
    TX_STEP,      /* tag, anchor, count, locks, flags, idle, data (request), last */
    TX_RELEASE,   /* ended, flags */
    /* answers, which repeat the tag */
    TX_GRANTED, /* anchor */
    TX_REPLY,   /* data */
    TX_REFUSAL, /* data */
    TX_RETRY,   /* data ("-" and an error if a gate is closed), flags */
    TX_LOST,    /* The request contradicts the participant's ledger. */
    /* from a participant */
    TX_ASK,   /* slot, flags (TX_UNSYNCED for a provisional lock without steps) */
    TX_YIELD, /* rank (of the waiter), flags (TX_LOANS if the holder need not stop) */
    /* the answer to ASK if the transaction is making progress */
    TX_BUSY,
    /* the answer to YIELD if the transaction has started and is waiting for a lock */
    TX_OFFER, /* rank (of the open script that may borrow its slots) */
};

/* These share the field `flags` with enum tx_flags. */
enum {
    TX_TENTATIVE = 1 << 5, /* In a LOCK, the script can still start again. In RETRY, it must do so. */
    TX_SHARED = 1 << 6,    /* Only in a LOCK record, whose slots may have other holders. */
    /* A LOCK with this flag locks nothing. GRANTED then means that a real one would not have to wait long. */
    TX_PROBE = 1 << 7,
};

/* A script may hold these slots only because the protocol needs them. Such a slot is idle until a step uses its keys:
 * it excludes other transactions, but no other request. Version 0.6.0 sends 0 and ignores the field. */
enum tx_idle { TX_IDLE_SLOT_0 = 1 << 0, TX_IDLE_COORDINATOR_SLOT = 1 << 1 };

struct tx_id {
    uint64_t term, number;
};

enum tx_level { TX_LEVEL_UNSTARTED, TX_LEVEL_STARTED, TX_LEVEL_OPEN };

struct tx_rank {
    uint64_t level;
    uint64_t born; /* the wall time of the first attempt */
    uint64_t tie;
};

struct tx_message {
    enum tx_kind kind;
    struct tx_id id;
    uint64_t tag, slot;
    uint64_t anchor; /* The first slot that a participant has granted. It is the address of that shard. */
    uint64_t count, flags;
    union {
        uint64_t time;
        uint64_t idle; /* of LOCK and STEP: enum tx_idle */
    };
    union {
        uint64_t last;
        uint64_t blocks_migration; /* of ASK and LOCK: A key-by-key migration waits for this transaction. */
    };
    uint64_t locks; /* the number of slots that the participant has granted */
    struct tx_rank rank;
    struct tx_slots slots;
    union {
        struct tx_ranges ended; /* numbers of the ID's term */
        struct tx_ranges keys;  /* of a LOCK */
    };
    struct bytes data;
    struct bytes data_rest; /* is written as the end of `data`, which saves joining the two */
};

void tx_message_write(const struct tx_message *, struct buf *);
/* Consumes one message, whose data points into the input. After a success, call tx_message_done. */
bool tx_message_read(struct bytes *in, struct tx_message *ret);
void tx_message_done(struct tx_message *);
