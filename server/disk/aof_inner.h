/* The append-only file from inside: aof.c switches it on and off, aof_rewrite.c makes its base anew, aof_write.c writes
 * and syncs the file that grows. */
#pragma once

#include "server/base/pacing.h"
#include "server/disk/aof.h"
#include "server/disk/aof_files.h"
#include "server/disk/aof_position.h"
#include "server/disk/whole_copy.h"
#include "server/io.h"
#include "server/snapshot/snapshot.h"

struct aof_marks {
    bool on;       /* This node takes part in replication, or has done so. */
    bool unmarked; /* The file has commands after its last mark. */
    uint64_t crc;  /* of the file and the first `summed` pending bytes */
    size_t summed, marked; /* The first `marked` pending bytes need no further mark. */
    uint64_t first_end;    /* the size of the file with this process's first mark; 0 before that */
    struct repl_past_key key;  /* These three are as last written. */
    int64_t offset, tail_from, served;
    usec_t lazy_at; /* the time of the last AOF_MARKED_LAZILY */
};

struct aof_record {
    struct io_spot *spot; /* NULL until the first write */
    int64_t seq;          /* of the file that it names */
    uint64_t size;
    bool has_history;
    usec_t at;
};

enum { /* see aof_choice.h */
    AOF_BEHIND = 1,
    AOF_UNCONFIGURED = 2,
    AOF_HAS_OWN_WRITES = 4, /* The server that left the log behind had not loaded it. */
};

struct aof_note {
    uint64_t flags;     /* 0: The manifest has no comment. */
    uint64_t snapshot;  /* file_fingerprint of the snapshot that is not newer than the log */
    uint64_t log_size;  /* of all files, with AOF_BEHIND */
    uint64_t saving_at; /* in Unix nanoseconds, while a snapshot is being saved beside an open log */
    uint64_t name;      /* a checksum of dbfilename */
};

struct aof_choice {
    struct aof_note note;       /* as it is on disk */
    uint64_t changes, log_size; /* of the keyspace and of the files, at the start or when the log ended */
    bool is_skipped;            /* The snapshot was loaded in spite of `appendonly yes`. */
    bool has_own_writes;        /* The log was not loaded, and is not known to be part of the snapshot. */
    bool was_behind;            /* at the start */
    bool was_switched_on;       /* by CONFIG SET */
};

struct aof {
    struct node *node;
    const struct persist_config *config;
    enum { AOF_OFF, AOF_BEGINS, AOF_ON } state;
    struct aof_files files;
    struct io_tail *tail; /* NULL while off */
    struct io_syncs syncs; /* of the tails before */
    struct {
        struct io_syncs seen; /* aof_syncs at that time */
        msec_t ms;
        usec_t at;
    } recent_fsync;
    struct aof_choice choice;
    struct aof_marks marks;
    struct aof_record record;
    char boot[64];         /* see aof_boot_id */
    int sink;
    struct buf pending; /* not in the file yet */
    usec_t filled_at;   /* when a write last used much of that buffer */
    int64_t told_offset; /* of the stream, that is on the disk */
    int64_t told_second; /* aof-timestamp-enabled: the last that was noted in it */
    int error;           /* of writing, or of the last sync: negative errno */
    bool last_write_failed; /* Only the end of an iteration tries again, and sets `error`. */
    size_t pending_at_error; /* the size of the buffer when a failed write was reported; 0 once a write succeeds */
    struct { /* valid while pending_at_error is set; see is_worth_keeping */
        size_t allowed;    /* for the buffer: half of the memory that was free at the error */
        size_t checked_at; /* the size of the buffer when the free memory was last read */
    } memory;
    struct whole_copy copy; /* for the next rewrite that starts automatically */
    bool writes_promptly;   /* see aof_write_promptly */
    bool is_sync_requested; /* see aof_request_sync */
    usec_t synced_at, postponed_at, retry_at, mark_retry_at;
    struct { /* under way, or done and not told */
        uint64_t size; /* of the file; 0: none */
        int64_t offset; /* of the stream */
    } sync;
    uint64_t always_synced; /* size of the file */
    msec_t always_took_ms;  /* duration of that fsync */
    uint64_t delayed_syncs, size_after_rewrite;
    struct { /* the base that is made */
        bool running, scheduled;
        struct snapshot_ticket ticket;
        int64_t seq, first_incr;
        bool as_commands;
        usec_t began;
        int64_t last_s;
        bool last_ok;
        bool early; /* changes since are in the early incr */
        uint64_t started, failures; /* failures: in a row */
        struct backoff backoff;     /* after too many of them */
        bool complete; /* The snapshot has ended with `result`, but a checkpoint needs the old files. */
        struct snapshot_result result;
        uint64_t settles; /* size of the file that is synced beside, before a rewrite that can wait; 0: none */
    } rewrite;
    struct rdb_replication base_history; /* of the base that is requested */
    struct { /* from a sync that failed or a buffer that was dropped: see "a spoilt file" */
        bool needed;
        bool dropped_changes; /* They exist only in the keyspace. */
        struct backoff backoff;
    } recovery;
    struct {
        struct supervised_node *shared; /* NULL unless this is a node of `ouro-slots serve` */
        uint64_t stale_version;         /* The offsets up to this version belong to another stream. */
        uint64_t seen_version;          /* the newest durable version, and when it was last known to be current */
        usec_t seen_at;
        bool requested, overdue;
    } checkpoint;
};

/* ---- aof.c ---- */
/* Changes go to a new file from now on. 0 or -errno, logged. `when`: for the log. */
int aof_turn_page(struct aof *, int64_t seq, const char *when);
void aof_close_tail(struct aof *); /* nothing is appended any more */
void aof_cancel_rewrite(struct aof *); /* One must be running. */

/* ---- aof_checkpoint.c ---- */
void aof_checkpoint_start(struct aof *);
void aof_checkpoint_turn(struct aof *, usec_t now, bool wrote_records); /* only if checkpoint.shared is set */
void aof_checkpoint_request(struct aof *);  /* Asks for a checkpoint at the end of this iteration. */
void aof_checkpoint_withdraw(struct aof *); /* Ensures that the file is never truncated below its current size. */
void aof_checkpoint_forget(struct aof *);   /* Ignores the offsets that have been published so far. */
bool aof_checkpoint_releases_files_before(struct aof *, int64_t sequence);

/* ---- aof_choice.c ---- */
void aof_choice_started(struct aof *);      /* The data has been loaded. */
bool aof_choice_make_room(struct aof *);    /* Returns true if it has deleted a log that was skipped at the start. */
void aof_choice_log_ended(struct aof *);    /* The files in the manifest get no further changes. */
void aof_choice_switched_off(struct aof *); /* after that, if the state is now AOF_OFF */
/* Calls aof_files_take_base with the right comment, and first sets the old files aside if they have writes of their
 * own. */
int aof_choice_take_base(struct aof *, int64_t seq, bool as_commands, int64_t first_incr, bool early);

/* ---- aof_marks.c ---- */
enum aof_marked { AOF_MARKED_NOTHING, AOF_MARKED_LAZILY, AOF_MARKED }; /* A lazy mark needs no fsync of its own. */
/* Appends a mark to the pending bytes if one is due. Call it only between commands. */
enum aof_marked aof_marks_put(struct aof *, usec_t now, bool may_wait);
void aof_marks_new_file(struct aof *, const char *name);
void aof_marks_sum(struct aof *, size_t at, struct bytes more); /* before a write; the arguments of aof_write_with */

/* ---- aof_record.c ---- */
/* Reports the position in the record, if it is exact or the caller takes a lower bound. */
bool aof_record_read(struct aof *, bool takes_bound, struct rdb_load_report *ret);
void aof_record_retire(struct aof *); /* Replaces that position with a mark. */
void aof_record_update(struct aof *, usec_t now, bool may_wait);
void aof_record_shutdown(struct aof *);   /* Call this only after a successful aof_sync. */
bool aof_record_shows_edit(struct aof *); /* The last file is shorter than it was at a clean shutdown. */

/* ---- aof_rewrite.c ---- */
void aof_time_fsyncs(struct aof *); /* for aof_recent_fsync_ms */
void aof_finish_rewrite(struct aof *); /* Installs a complete base file, unless a checkpoint needs the old files. */
void aof_fill_base_request(struct aof *, struct snapshot_request *ret); /* rewrite.seq and .as_commands are set */
/* If a sync has failed, abandons that file and continues as if the append-only file had just been enabled. */
void aof_leave_spoilt_file(struct aof *);
/* Drops the changes that cannot be written. Nothing more is appended to that file, and a rewrite replaces it. */
void aof_drop_pending(struct aof *);
int aof_rewrite_now(struct aof *); /* 0, or -EBUSY: it is scheduled, or -errno */

/* ---- aof_write.c ---- */
/* Writes a mark if one is due and nothing is pending. Returns true if the mark needs an fsync. */
bool aof_write_mark_alone(struct aof *, usec_t now, bool may_wait);
int aof_write_pending(struct aof *); /* with a mark; 0, or the -errno that left some of it pending */
/* The same without a mark, and with more bytes that belong at position `at` of the buffer. They are copied only if
 * the write fails, and the end of the iteration then tries again and reports the error. */
int aof_write_with(struct aof *, size_t at, struct bytes more);
/* Returns true if a change of about `n` bytes should go to aof_write_with, either because the buffer would become too
 * large, or because that avoids copying `uncopied` of these bytes. */
bool aof_should_write_at_once(struct aof *, size_t n, size_t uncopied);
void aof_tell_offset(struct aof *, int64_t offset);
void aof_publish_error(struct aof *); /* Updates the text that rejected writes get. */
void aof_note_error(struct aof *, int r, const char *doing); /* r: -errno, or 0: it is over */
_Noreturn void aof_give_up(struct aof *, int r, const char *doing); /* ends the process */
void aof_spoil(struct aof *, int r); /* a sync has failed */
void aof_recovery_done(struct aof *);
