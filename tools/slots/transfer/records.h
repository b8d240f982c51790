/* Reads RDB data one key at a time, with the server's decoder and all of its checks. */
#pragma once

#include "keyset.h"
#include "masters.h"
#include "server/persist/rdb_load.h"

enum { DIGEST_SIZE = 20, KEY_TEXT_SIZE = 256, CLOCK_SKEW_MS = 1000 };

struct record {
    int db, slot;
    struct bytes key;
    msec_t expire; /* NO_EXPIRE, or milliseconds since 1970 */
    const struct entry *entry;
    uint64_t encoded_size; /* approximately */
    uint64_t memory;       /* an upper bound of the bytes that it needs in a server, with its share of the tables */
    struct key_usage usage;
};

struct record_visitor {
    bool (*visit)(void *context, const struct record *); /* Returning false stops the read. */
    void *context;
    struct keyset *libraries; /* receives the function libraries; may be NULL */
    struct buf *ledger;       /* receives the records of gateway transactions; may be NULL */
};

/* On failure, the fleet has the error, unless the visitor has stopped the read. `name` is for messages. */
bool records_read(struct fleet *, struct rdb_reader *, const char *name, const struct record_visitor *,
                  struct rdb_load_report *ret_report);

/* Parses RDB data without decoding its values. Only one thread may use the functions of this file. */
enum rdb_failure records_skim(const struct rdb_source *, struct rdb_load_report *ret_report);

struct types_limits *records_limits(void); /* the encodings into which values are decoded; the caller may change them */
/* Decodes a DUMP reply into `entry`, `memory` and `encoded_size` of a record that has the other fields. Returns false
 * if Ouro cannot read it. Otherwise, call record_done later. */
bool record_decode(struct record *, struct bytes payload);
void record_done(struct record *);
/* Appends an uncompressed DUMP payload, and takes the value. `version` is as for rdb_dump_for. */
bool value_encode(struct rdb_value *, int version, struct buf *payload);
msec_t record_field_expiry(const struct record *); /* when its first hash field expires, or NO_EXPIRE */

/* Equal values have equal digests, regardless of their encodings. */
void record_digest(const struct record *, unsigned char ret_digest[DIGEST_SIZE]);
void value_digest(const struct rdb_value *, unsigned char ret_digest[DIGEST_SIZE]);
bool payload_has_digest(struct bytes payload, const unsigned char digest[DIGEST_SIZE]); /* of a DUMP reply */

msec_t wall_ms(void);
const char *key_text(int db, struct bytes key, char text[static KEY_TEXT_SIZE]); /* quoted, for messages */
