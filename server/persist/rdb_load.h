/* Loading: one value (DUMP payloads), or a whole RDB file of Redis or of Valkey (rdb_format.h).
 *
 * Nothing is believed, and nothing switches that off: lengths, order, counts, duplicates, the insides of flat encodings
 * and of streams, the checksum. What is loaded is brought to the encodings that the limits ask for. */
#pragma once

#include "server/keyspace/keyspace.h"
#include "server/persist/rdb_reader.h"
#include "server/types/limits.h"

/* ---- one value ---- */

/* A value that no key has yet. */
struct rdb_value {
    enum value_type type;
    bool empty; /* a collection without elements: there is no object, and no key can hold it */
    struct value_ref ref; /* collections */
    struct bytes s;       /* strings: of the reader's slot or of the blob; JSON: of the blob */
    struct blob *blob;
};

/* The value behind a type byte. False: the reader tells why, nothing is left behind. */
bool rdb_load_value(struct rdb_reader *, unsigned byte, const struct types_limits *,
                    struct rdb_value *ret);
void rdb_value_done(struct rdb_value *); /* frees what it has */
/* Makes an entry of it that is in no database yet (ks_put_made), and takes what it has. Not for empty ones. */
struct entry *rdb_value_make(struct rdb_value *, const struct db *, struct bytes key, msec_t expire);
/* Makes it the value of a key that is not there (asserted for collections) and takes what it has. Not for empty
 * ones. */
struct entry *rdb_value_store(struct rdb_value *, struct db *, struct bytes key, msec_t expire);

/* ---- DUMP payloads ---- */
struct buf;
/* Appends the payload of the entry's value. 0 or -ENOMEM. */
int rdb_dump(const struct entry *, bool compress, struct buf *);
/* The same for a reader of another age: what it holds is of `version` (RDB_VERSION or RDB_VERSION_7_0) at most, and it
 * is marked with the oldest version that can read it. A hash with fields that expire fits into neither. It has the form
 * of rdb_dump with RDB_VERSION, and with RDB_VERSION_7_0, which is the second try, that of the other dialect. */
int rdb_dump_for(const struct entry *, int version, bool compress, struct buf *);
/* The same without the times of fields, for streams of commands; rdb_field_times gives the commands that set them. */
int rdb_dump_timeless(const struct entry *, int version, bool compress, struct buf *);
struct stream;
int rdb_dump_stream(const struct stream *, struct buf *); /* the payload of a stream that has no key */
typedef void rdb_command(void *ctx, int argc, const struct bytes *argv);
void rdb_field_times(const struct entry *, rdb_command *put, void *ctx);
/* Applies rdb-save-version to rdb_dump, for the whole process. With RDB_VERSION_7_0, Redis 7.0 can read the payloads.
 * With RDB_VERSION_VALKEY, hashes with fields that expire have Valkey's form. */
void rdb_set_dump_version(int version);
void rdb_dump_functions(const struct bytes *sources, size_t n, bool compress, struct buf *); /* FUNCTION DUMP */
/* As rdb_dump_timeless, of an entry that was loaded from `payload`, which is used where it can be. */
void rdb_dump_again(const struct entry *, struct bytes payload, int version, bool compress, struct buf *);
/* The same for a body that 7.0 knows: libraries, and values of old types. */
void rdb_dump_mark_7_0(struct bytes body, struct buf *);
/* For tests, process wide: checksums of payloads and files are read, and believed. */
void rdb_skip_checksums(bool skip);
bool rdb_skips_checksums(void);
/* Values are always checked to the last byte. Redis does that with payloads only on demand (sanitize-dump-payload), and
 * counts it then: so do we. */
void rdb_count_checks(bool on);
uint64_t rdb_checks(void);
void rdb_reset_checks(void);
/* Whether the checksum of a payload is right; *ret_body is what is before version and checksum. `trusted`: it comes
 * from our master or from our own file, and may have none (8 zero bytes), as Redis 8.10 sends some. */
bool rdb_dump_check(struct bytes payload, bool trusted, struct bytes *ret_body);
int rdb_dump_version(struct bytes payload); /* that a checked payload is marked with */
/* The value that a body of that version holds, which must be nothing else and not empty. ret_error (may be NULL) tells
 * why not. Strings lie in the body, or in a blob. */
bool rdb_dump_load(struct bytes body, int version, const struct types_limits *, struct rdb_value *ret,
                   struct rdb_error *ret_error);

/* ---- a file ---- */

#define RDB_HEADER_BYTES 9
#define RDB_HEADER_NONE (-2)
#define RDB_HEADER_COMPRESSED (-3)
#define RDB_UNPROTECTED_REASON "keys lose their protection from eviction, because BLESS is not supported"
#define RDB_COMPRESSED_REASON \
    "Valkey has compressed the whole file, which is not supported. Set 'rdbcompression yes' there, and save again"
/* The version that the first bytes of a file say; -1: it is no number; RDB_HEADER_NONE: this is no RDB file;
 * RDB_HEADER_COMPRESSED: the version is inside a compressed stream. */
int rdb_header_version(const char header[RDB_HEADER_BYTES]);
bool rdb_header_is_possible(const char header[RDB_HEADER_BYTES], int version); /* that dialect has the version */

/* What the eviction policy knows about a key. A field is -1 if it is unknown. */
struct key_usage {
    int64_t freq, idle_s;
};

struct rdb_load_options {
    const struct types_limits *limits;
    msec_t now; /* ms since 1970 */
    /* Keys whose time has come are left out: a master's way. Replicas and append-only files keep them. */
    bool drop_expired;
    void (*dropped)(void *ctx, int db, struct bytes key); /* called for each key that is left out. May be NULL */
    void *dropped_ctx;
    /* A library of functions. False: it is refused, with a reason in `reason`. NULL: they are skipped and counted. */
    bool (*function)(void *ctx, struct bytes source, char *reason, size_t reason_max);
    void *function_ctx;
    bool (*ledger)(void *function_ctx, struct bytes); /* gets RDB_LEDGER_FIELD; false if that is damaged. May be NULL */
    /* The keyspace may have keys already, which stay: those of the file replace them, or are an error. A failure leaves
     * what has been loaded. */
    bool onto, replace;
    /* Keys of types that this server does not have, and other data of modules, are left out. Else they are failures
     * (RDB_FOREIGN). */
    bool skip_foreign;
    bool frees_lazily; /* Values that are dropped go to the keyspace's queue, which the caller works off. */
    bool is_smooth;    /* Keys go into the table a few at a time, because clients wait for each step. */
    bool keys_only; /* values are checked and dropped: each key gets an empty string */
    /* With `onto`: nothing is loaded. Values are passed over, not read: it is known then that this server has their
     * types, and all databases and libraries of functions. */
    bool skim;
    /* Called about every progress_bytes; false gives up. May be NULL. */
    bool (*progress)(void *ctx, uint64_t bytes, uint64_t keys);
    uint64_t progress_bytes;
    /* If set, each key is passed to it and then freed, instead of being stored. Returning false cancels the load. */
    bool (*visit)(void *ctx, int db, const struct entry *, struct key_usage);
    void *ctx; /* of progress and visit */
};

#define RDB_KEY_SHOWN 96
struct rdb_load_report {
    int version;
    uint64_t keys, expired, empty; /* loaded; dropped as expired; skipped as empty */
    uint64_t foreign;              /* skipped: skip_foreign */
    uint64_t unprotected;          /* keys that lose the protection from eviction that Redis 8.12 gave them */
    uint64_t functions, functions_skipped;
    uint64_t bytes; /* of the file, up to its end mark and sum: what follows is not ours */
    bool checked;   /* there was a checksum, and it was right */
    /* aux fields, zero where there were none */
    char redis_ver[32];
    bool of_valkey; /* redis_ver is a version of Valkey */
    int64_t ctime_s, used_memory;
    bool aof_base;
    bool has_replication;
    int repl_stream_db; /* -1 none */
    char repl_id[41];
    int64_t repl_offset;
    char repl_past[2048];
    /* Valkey's slot imports that were under way, as lines of "name first last [first last ...]". Those that do not fit
     * are left out. */
    char slot_imports[2048];
    /* after a failure */
    struct rdb_error error;
    char key[RDB_KEY_SHOWN]; /* in quotes; "" when it is not about a key */
};

/* Loads a file into a keyspace that is empty (unless `onto`). On a failure the keyspace is empty again, and the report
 * says what was wrong where. The reader (with checksum on) stays the caller's: bytes behind the file may be in it
 * (rdb_reader_rest). */
enum rdb_failure rdb_load(struct rdb_reader *, struct keyspace *, const struct rdb_load_options *,
                          struct rdb_load_report *ret_report);

/* Bytes that were read from the source and not used. */
static inline struct bytes rdb_reader_rest(const struct rdb_reader *r)
{
    return bytes_of(r->buf + r->at, r->end - r->at);
}
