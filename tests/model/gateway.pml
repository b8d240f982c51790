/* A model of cross-shard transactions (docs/protocols/gateway.md) for the model checker Spin.
 *
 *     spin -DCASE=1 -a gateway.pml && cc -O1 -DSAFETY -DNOREDUCE -DCOLLAPSE -o pan pan.c && ./pan -w24
 *     spin -DCASE=1 -t -p gateway.pml           after an error: the steps that led to it
 *
 * Complete searches without an error, in states (each needs less than 600 MB). The cases are at the end of this file.
 *                              CASE=1     2          3        4         5        6         7        8         9
 *     -DFAULTS=2 -DREADER      825,949    185,758    81,135   264,146                      40,872   138,651   159,902
 *     -DFAULTS=3                                                        64,402   106,638
 *     -DFAULTS=2 -DASYNC       722,341    150,537    97,845   261,694                      7,243    316,438   738,981
 * With -DFAULTS=2, case 10 has 124,519 states, and case 11 has 62,885.
 * With power failures (-DPOWER=7), tests/model/run lists the searches. That of case 4 has 155,707 states.
 *
 * Planted bugs (-DBUG=n -DFAULTS=1), with the case that finds each and the property that fails:
 *      1  The home's requests bypass the fence.                       1  ISOLATED
 *      2  A participant's replies bypass the fence.                   1  ISOLATED
 *      3  A lock is not in the stream.                                1  ISOLATED
 *      4  A step's record is not replicated with its effects.         2  ONCE
 *      5  A repeated step reads again instead of using its record.    2  ISOLATED
 *      6  A participant unlocks after a timeout.                      1  ISOLATED
 *      7  ASK calls a transaction ended while it is still locking.    1  ISOLATED
 *      8  A participant forgets ended IDs.                            1  ONCE
 *      9  Rank depends on age alone.                                  5  ENDS
 *     10  There is no YIELD.                                          6  ENDS
 *     11  Open scripts do not lock slot 0.                            4  PAUSED
 *     12  A slot handoff waits for locks, but not for records.        1  ONCE
 *     13  A slot handoff does not pass on the ended IDs.              1  ONCE
 *     14  The second round of a read ignores locks (-DREADER).        1  SNAPSHOT
 *     15  BEGIN precedes a script's reads (-DASYNC -DFAULTS=2).       7  ONCE
 *     16  A borrower unlocks slot 0 before its END.                   8  PAUSED
 *     17  A slot is lent without an offer from its holder's home.     8  PAUSED
 *     18  A late script does not ask for slot 0 first.                9  ENDS
 *     19  A holder whose hashes a failover has lost shares its slot. 10  ISOLATED
 *     20  A batch shares a slot with a script.                       11  ISOLATED
 *     21  An unlock does not count as a change (-DREADER).            4  SNAPSHOT
 *     22  A read never takes a second round (-DREADER).               1  SNAPSHOT
 * With -DPOWER=7, these violate ISOLATED, ONCE or ENDS:
 *     23  GRANTED, 24 STEP, 25 REPLY or 26 RELEASE is not held.       1
 *     28  A script leaves its home with a provisional lock.          12
 *     29  The release of a provisional lock marks the ID as ended.   12
 *     30  That release also ends a lock that was confirmed since.    12
 *     31  A script at home waits for slot 0's disk (-DHUNG=1).       13
 *     32  A shard resumes without its best disk (-DRESUME=1).         2
 *     33  A master drops a member without a sync (-DRESUME=1).        2
 *     36  Slot 0 stays idle after a step has used its keys.          12
 *
 * Properties. With -DASYNC, only ONCE and ENDS are checked; -DASYNC -DCLAIM_ALL shows that the others do not hold.
 *     ONCE      The data of a shard never contains a step twice.
 *     ENDS      When faults stop, every transaction ends, and no lock or record remains.
 *     ATOMIC    In the end, a transaction has all of its effects or none, and all if it was acknowledged.
 *     ISOLATED  Unlocked and idle slots never show a part of a transaction, and the order of transactions has no cycle. A
 *               borrower counts as earlier than its lender, although it sees the lender's earlier writes.
 *     SNAPSHOT  A read without locks sees all of a transaction or none of it.
 *     PAUSED    A lender runs no step until its borrower has run all of its own.
 * With -DPOWER, an acknowledged transaction may vanish if its home has not synced, and PAUSED is not checked, because a
 * provisional lock of slot 0 can be lost. With -DHUNG=1, ENDS shows that no transaction of the case needs a sync.
 *
 * Abstractions, which are argued here and not checked:
 *   - A shard has one slot. Each step writes and returns the number of earlier writes to its slot. A script passes each
 *     reply as the argument of its next step, so a replay diverges if it gets another reply.
 *   - A batch may name a key, which is the same in all of its slots. Batches with different keys share slots and have no
 *     order. A slot for which a request waits is treated like one whose hashes are lost.
 *   - Before its first write, a script is tentative: it can start again, and an open one can lock any of its shards. Its
 *     reads are omitted.
 *   - A request and its reply are one action, because a late reply is equivalent to a slow home. In addition, any request
 *     that a home could ever have sent may arrive at any later time, any number of times, with its reply lost.
 *   - RELEASE is equivalent to the answer to ASK, so the model relies on ASK alone.
 *   - At a failover, the successor keeps what is in the stream. With ASYNC, the old master continues as node OLD, and all
 *     that it does is lost. That covers both a lost end of the stream and two masters at once. In strong mode the fence
 *     silences OLD, which is assumed here.
 *   - A reader knows each shard's count of changes from the moment when it begins. An older count, or a change of another
 *     key in the same group, only causes a second round or a conflict. A read that conflicts never ends.
 *   - A disk begins to lag at any moment, and a power failure returns the shard to that moment. A held message would have
 *     moved that moment, so none leaves meanwhile. In a strong shard (-DRESUME=1), the lagging disk may be a replica's. The
 *     master's is then ahead, until a failover and the drop of that master leave only the replica's. No sync is overdue.
 *   - A slot handoff is one action that is never undone.
 *   - A retry has a new ID, so it is another transaction. Every action makes progress, so ENDS is checked in final states.
 * Not modeled: forwarding, blocking commands, WATCH, probes, lock queues and starvation, a script's calls before it becomes
 * a transaction, expiration, the compression of ended IDs, and older nodes, which stop a late script instead. */

#ifndef CASE
#define CASE 1
#endif
#ifndef FAULTS
#define FAULTS 2        /* failovers, slot handoffs and lock timeouts in total */
#endif
#ifndef BUG
#define BUG 0
#endif

#ifndef POWER
#define POWER 0         /* the set of shards that can lose power */
#endif
#ifndef RESUME
#define RESUME 0        /* 1: they are strong shards, which resume with the best disk of their members */
#endif
#ifndef HUNG
#define HUNG 0          /* 1: no sync ever finishes */
#endif
#ifndef LOOSE
#define LOOSE 0         /* the set of transactions that are pipelines, which never wait and need not be atomic */
#endif

#define S 3             /* shards; node s is the current master of shard s */
#define OLD S           /* the most recently replaced master */
#define T 3             /* transactions; a lower number is older */
#define K 3             /* steps per transaction */
#define NO 7

#ifdef ASYNC
#define OLD_SENDS true
#define OLD_REPLIES true
#else
#define OLD_SENDS (BUG == 1)
#define OLD_REPLIES (BUG == 2)
#endif
#if defined(ASYNC) && !defined(CLAIM_ALL)
#define STRONG false
#else
#define STRONG true
#endif

mtype = { BATCH, SCRIPT, OPEN,      /* kinds of programs */
          LOCKING, TENTATIVE, STARTED,  /* at the home; 0 means unknown */
          HELD, KEPT, ENDED };      /* at a participant: locked, unlocked with a record, and only the ID remembered */

typedef Program { mtype kind; byte home, declared, all, key; bool names_0; byte at[K] };     /* Key 0 means whole slots. */
typedef Entry {
    mtype phase;                    /* STARTED is in the stream, and the others only in memory */
    byte granted, answered, last;   /* in the home's memory: shards, steps and the latest reply */
    mtype state;                    /* the participant's record, which is in the stream */
    byte done;
    byte saved[K];                  /* 16 * argument + reply */
    byte effects;                   /* the data: the steps that it contains */
    bool hashed;                    /* in the participant's memory: it knows the holder's key */
    byte offered;                   /* in the participant's memory: the transactions that may borrow the slot */
    bool firm;                      /* in the home's memory: it has locked slot 0 again, with a sync */
    bool idle;                      /* in the participant's memory: no step has used this undeclared slot 0 */
    bool provisional                /* in the participant's memory: it has granted the lock only without a sync */
};
typedef Node { Entry e[T]; byte writes };

hidden Program p[T];
Node node[S + 1];
byte old_shard = NO, faults = FAULTS;
bool calm;                          /* no more faults or stray requests */
byte submitted, acknowledged, restarted;
byte lenders[T];                    /* the transactions from which this one has borrowed */
byte sent_lock[T], sent_step[T * K];    /* requests that can still arrive: shards, and 1 + argument */
byte after[T];                      /* the transactions whose effects this one has followed */
bool reading, must_confirm;
byte read_from, confirmed;          /* the shards that have answered the reader's first and second round */
byte changed;                       /* the shards that have changed since the read began, or since they answered it */
byte saw, missed;                   /* the transactions of which the reader has seen a step, or has missed one */
#if POWER
Node disk[S];                       /* what a shard in `lagging` would have after a power failure */
#endif
byte lagging;                       /* the shards whose disk has stopped at an earlier state */
byte ahead;                         /* of those, the strong ones in which another member's disk has more */
byte promoted;                      /* of those, the ones whose master has the lagging disk */
byte sent_release;                  /* the transactions whose release of a provisional lock can still arrive */
byte abandoned;                     /* the attempts that have ended before BEGIN, whose release waits for no sync */
hidden byte i, j, result;

#define BIT(x) (1 << (x))
#define HAS(set, x) (((set) >> (x)) & 1)
#define ALL (BIT(S) - 1)
#define E(n, t) node[n].e[t]
#define SHARD(n) (n == OLD -> old_shard : n)
#define FREE(n) (E(n, 0).state != HELD && E(n, 1).state != HELD && E(n, 2).state != HELD)
#define SPARES(n, t) (E(n, t).state != HELD || E(n, t).idle)
#define VISIBLE(n) (SPARES(n, 0) && SPARES(n, 1) && SPARES(n, 2))       /* to requests within one shard */
#define DISJOINT(t, u) (p[t].key && p[u].key && p[t].key != p[u].key)
#define SHARES(n, t, u) (E(n, t).hashed && DISJOINT(t, u) || p[u].key && (BUG == 19 && !E(n, t).hashed || BUG == 20 && !p[t].key))
#define LENDS(n, t, u) (E(n, t).state != HELD || HAS(E(n, t).offered, u) || SHARES(n, t, u))
#define AVAILABLE(n, u) (LENDS(n, 0, u) && LENDS(n, 1, u) && LENDS(n, 2, u))
#define EFFECTS(t) (E(0, t).effects | E(1, t).effects | E(2, t).effects)
#define STEPS_AT(t, s) ((p[t].at[0] == s) + 2 * (p[t].at[1] == s) + 4 * (p[t].at[2] == s))
#define HAS_EARLIER(n, t, k) (E(n, t).done == (STEPS_AT(t, SHARD(n)) & (BIT(k) - 1)))
#define NEXT(h, t, k) (E(h, t).phase == STARTED && HAS(p[t].all & ~E(h, t).answered, k) && \
                       (p[t].kind == BATCH || E(h, t).answered == BIT(k) - 1))
#define NEXT_AT(h, t, k, s) (p[t].at[k] == s && NEXT(h, t, k))
#define NEEDS(h, t, s) (!HAS(E(h, t).granted, s) && (NEXT_AT(h, t, 0, s) || NEXT_AT(h, t, 1, s) || NEXT_AT(h, t, 2, s)))
#define LATE(h, t) (p[t].kind == SCRIPT && !HAS(E(h, t).granted, 0) && (NEEDS(h, t, 0) || NEEDS(h, t, 1) || NEEDS(h, t, 2)))
/* A script that has declared only its home locks slot 0 provisionally, and again before it uses another shard. */
#define LOCAL(t) (POWER && p[t].home != 0 && p[t].kind != BATCH && (p[t].declared | 1) == (BIT(p[t].home) | 1) && BUG != 31)
#define LEAVES_AT(h, t, k) (NEXT(h, t, k) && p[t].at[k] != p[t].home)
#define RELOCKS(h, t) (LOCAL(t) && HAS(E(h, t).granted, 0) && !E(h, t).firm && BUG != 28 && \
                       (LEAVES_AT(h, t, 0) || LEAVES_AT(h, t, 1) || LEAVES_AT(h, t, 2)))
#define WANTS(h, t, s) (LATE(h, t) && BUG != 18 -> s == 0 : s == 0 && RELOCKS(h, t) || NEEDS(h, t, s) || !HAS(E(h, t).granted, s) && \
                        (E(h, t).phase == LOCKING && HAS(p[t].declared, s) || \
                         E(h, t).phase == TENTATIVE && p[t].kind == OPEN && STEPS_AT(t, s)))
#define WAITS(h, t) (WANTS(h, t, 0) || WANTS(h, t, 1) || WANTS(h, t, 2))
#define IS_OPEN(h, t) (p[t].kind == OPEN || p[t].kind == SCRIPT && HAS(E(h, t).granted, 0))
#define RANK(h, t) ((E(h, t).phase == LOCKING || BUG == 9 -> 0 : (IS_OPEN(h, t) -> 2 : 1)) * T + T - t)
#define ALIVE(n) (n != OLD || old_shard != NO && !calm)
/* Whether home h can call participant n. A node handles its own shard itself. */
#define LINK(h, n) (ALIVE(h) && ALIVE(n) && (h == n || SHARD(h) != SHARD(n) && \
                    (h != OLD || OLD_SENDS) && (n != OLD || OLD_REPLIES)))

/* Whether a message waits for the sender's disk. The planted bug with this number omits the wait. */
#define HOLDS(from, to, t, bug) (HAS(lagging, from) && from != to && !HAS(LOOSE, t) && BUG != bug)
/* A held message leaves only after a sync, which a lagging disk does not get. That of a strong shard may be a replica's. */
#define LEAVES(from, to, t, bug) (!HOLDS(from, to, t, bug) || RESUME && !HAS(promoted, from))

inline note_sync(from, to, t, bug) {
    ahead = ahead | (HOLDS(from, to, t, bug) -> BIT(from) : 0)
}

/* ---- the participant ---- */

inline note_change(n, happened) {
    changed = changed | (reading && n != OLD && !HAS(confirmed, n) && (happened) -> BIT(n) : 0)
}

inline forget(n, t, next) {
    note_change(n, E(n, t).state == HELD && BUG != 21);     /* An unlock counts as a change. */
    E(n, t).state = next; E(n, t).done = 0; E(n, t).saved[0] = 0; E(n, t).saved[1] = 0; E(n, t).saved[2] = 0;
    E(n, t).offered = 0; E(n, t).hashed = false; E(n, t).provisional = false; E(n, t).idle = false
}

inline grant(n, t, provisionally) {
    for (i : 0 .. T - 1) {
        lenders[t] = lenders[t] | (STRONG && !E(n, t).state && E(n, i).state == HELD && !p[t].key -> BIT(i) : 0)
    };
    E(n, t).provisional = provisionally && (!E(n, t).state || E(n, t).provisional);
    E(n, t).hashed = E(n, t).hashed || !E(n, t).state && p[t].key;
    E(n, t).idle = E(n, t).idle || POWER && n == 0 && !E(n, t).state && !p[t].names_0;
    E(n, t).state = (E(n, t).state == KEPT -> KEPT : HELD)
}

/* Sets result to the reply, or to 255 for a refusal. */
inline run_step(n, t, k, argument) {
    if
    :: HAS(E(n, t).done, k) ->
        result = (E(n, t).saved[k] / 16 != argument -> 255 : (BUG == 5 -> node[n].writes : E(n, t).saved[k] % 16))
    :: !HAS(E(n, t).done, k) && E(n, t).state == HELD && HAS_EARLIER(n, t, k) ->
        assert(!HAS(E(n, t).effects, k) && !(CASE == 7 && HAS(E(n, 1 - t).effects, k)) || !ONCE);
        for (i : 0 .. T - 1) {
            after[t] = after[t] | (STRONG && n != OLD && i != t && E(n, i).effects && !HAS(lenders[t], i) &&
                                   !DISJOINT(t, i) && !HAS(lagging, n) && !(LOOSE & (BIT(t) | BIT(i))) -> BIT(i) : 0);
            assert(n == OLD || POWER || !HAS(lenders[i], t) || EFFECTS(i) == p[i].all || !PAUSED)
        };
        result = (p[t].key -> 0 : node[n].writes);
        node[n].writes++; note_change(n, true);
        E(n, t).effects = E(n, t).effects | BIT(k);
        E(n, t).done = E(n, t).done | BIT(k);
        E(n, t).saved[k] = 16 * argument + result;
        E(n, t).state = (p[t].kind == BATCH -> KEPT : HELD); E(n, t).hashed = false;
        E(n, t).idle = E(n, t).idle && BUG == 36
    :: else -> result = 255
    fi
}

/* ---- the home ---- */

inline enter(h, t, next) {
    abandoned = abandoned | (POWER && E(h, t).phase && E(h, t).phase != STARTED && !(next) -> BIT(t) : 0);
    E(h, t).phase = next; E(h, t).answered = 0; E(h, t).last = 0; E(h, t).firm = false;
    E(h, t).granted = (E(h, t).phase == STARTED || E(h, t).phase == TENTATIVE -> p[t].declared : 0)
}

inline note_requests(h, t) {
    for (j : 0 .. S - 1) {          /* j is a shard in the first statement and a step in the second */
        sent_lock[t] = sent_lock[t] | (j != p[t].home && LINK(h, j) && WANTS(h, t, j) -> BIT(j) : 0);
        if
        :: NEXT(h, t, j) && p[t].at[j] != p[t].home && HAS(E(h, t).granted, p[t].at[j]) && (h != OLD || OLD_SENDS) &&
           !HOLDS(h, NO, t, 24) && !RELOCKS(h, t) ->
            sent_step[t * K + j] = 1 + E(h, t).last
        :: else
        fi
    };
    skip
}

#define PROVISIONAL(h, t, n) (n == 0 && LOCAL(t) && !RELOCKS(h, t))
inline call_lock(h, t, n) {
    d_step {
        E(h, t).phase && LINK(h, n) && WANTS(h, t, SHARD(n)) && (E(n, t).state || AVAILABLE(n, t)) &&
        (PROVISIONAL(h, t, n) || LEAVES(n, h, t, 23)) ->
        result = PROVISIONAL(h, t, n);
        if
        :: !result -> note_sync(n, h, t, 23); E(h, t).firm = E(h, t).firm || n == 0 && LOCAL(t)
        :: else
        fi;
        if
        :: E(n, t).state == ENDED -> enter(h, t, 0)
        :: else ->
            grant(n, t, result);
            E(h, t).granted = E(h, t).granted | BIT(SHARD(n)); note_requests(h, t)
        fi
    }
}

inline call_step(h, t, k, n) {
    d_step {
        NEXT(h, t, k) && LINK(h, n) && SHARD(n) == p[t].at[k] && HAS(E(h, t).granted, p[t].at[k]) &&
        !RELOCKS(h, t) && LEAVES(h, n, t, 24) && LEAVES(n, h, t, 25) ->
        note_sync(h, n, t, 24); note_sync(n, h, t, 25);
        run_step(n, t, k, E(h, t).last);
        if
        :: result == 255 -> enter(h, t, 0)
        :: else ->
            E(h, t).answered = E(h, t).answered | BIT(k);
            E(h, t).last = (p[t].kind == BATCH -> 0 : result);
            note_requests(h, t)
        fi
    }
}

/* ASK: a participant drops a record that its home does not know. */
inline answer_ask(h, t, n) {
    d_step {
        (E(n, t).state == HELD || E(n, t).state == KEPT) && SHARD(h) == p[t].home && LINK(h, n) &&
        (!E(h, t).phase || BUG == 7 && E(h, t).phase == LOCKING || BUG == 6 && !calm) && LEAVES(h, n, t, 26) ->
        note_sync(h, n, t, 26);
        forget(n, t, (BUG == 8 -> 0 : ENDED))
    }
}

/* YIELD: transaction u has a higher rank and needs a slot that t holds. */
#define BLOCKS(t, u, s) (E(s, t).state == HELD && WANTS(p[u].home, u, s) && !SHARES(s, t, u))
#define YIELDS(h, t, u) (h != OLD && E(h, t).phase && E(p[u].home, u).phase && RANK(p[u].home, u) > RANK(h, t) && BUG != 10)
inline give_way(h, t, u) {
    d_step {
        YIELDS(h, t, u) && E(h, t).phase == LOCKING && (BLOCKS(t, u, 0) || BLOCKS(t, u, 1) || BLOCKS(t, u, 2)) &&
        WAITS(h, t) -> enter(h, t, 0)
    }
}

/* OFFER: t waits for a lock, so the open script u may use its slot at n. If u has not written, it starts again instead. */
inline offer(h, t, u, n) {
    d_step {
        n != OLD && YIELDS(h, t, u) && BLOCKS(t, u, n) && !HAS(E(n, t).offered, u) && IS_OPEN(p[u].home, u) &&
        E(p[u].home, u).phase != LOCKING && E(h, t).phase != LOCKING && (WAITS(h, t) || BUG == 17) && LEAVES(h, n, t, 255) ->
        note_sync(h, n, t, 255);
        if
        :: E(p[u].home, u).phase == TENTATIVE -> j = p[u].home; enter(j, u, 0)
        :: else -> E(n, t).offered = E(n, t).offered | BIT(u)
        fi
    }
}

/* The names of the properties appear in the message of a failed assertion. */
hidden byte ONCE = 1, ENDS = 1, ATOMIC = 1, ISOLATED = 1, SNAPSHOT = 1, PAUSED = 1;

inline finish(h, t) {
    sent_release = sent_release | (LOCAL(t) && !E(h, t).firm -> BIT(t) : 0); enter(h, t, 0)
}

proctype drive(byte h, t) {
end:
    do
    :: d_step { h != OLD && !HAS(submitted, t) && (CASE != 7 || t == 0 || restarted) ->
                submitted = submitted | BIT(t); enter(h, t, LOCKING); note_requests(h, t) }
    :: d_step { E(h, t).phase == LOCKING && h != OLD && faults -> faults--; enter(h, t, 0) }                  /* timeout */
    :: d_step { E(h, t).phase == LOCKING && E(h, t).granted == p[t].declared && ALIVE(h) ->
                enter(h, t, (p[t].kind == BATCH -> STARTED : TENTATIVE)); note_requests(h, t) }
    :: d_step { E(h, t).phase == TENTATIVE && ALIVE(h) && HAS(E(h, t).granted, p[t].at[0]) ->                 /* BEGIN */
                E(h, t).phase = STARTED; note_requests(h, t) }
    :: d_step { E(h, t).phase == TENTATIVE && ALIVE(h) && faults -> faults--; restarted = CASE == 7; enter(h, t, 0) }
    :: d_step { E(h, t).phase == STARTED && E(h, t).answered == p[t].all && ALIVE(h) ->                       /* END */
                acknowledged = acknowledged | (STRONG && h != OLD && !HAS(lagging, h) -> BIT(t) : 0); finish(h, t) }
    :: d_step { /* A script ends early because of data that a power failure will take, so its next run goes further. */
                CASE == 12 && t == 0 && HAS(lagging, h) && !RESUME && E(h, t).answered == 1 && EFFECTS(t) == 1 &&
                !E(h, t).firm && !sent_step[1] -> finish(h, t) }
    :: d_step { BUG == 16 && lenders[t] && E(0, t).state == HELD -> E(0, t).state = KEPT }
    :: give_way(h, t, (t + 1) % T)
    :: give_way(h, t, (t + 2) % T)
    od
}

proctype link(byte h, t, n) {
end:
    do
    :: call_lock(h, t, n)
    :: call_step(h, t, 0, n)
    :: call_step(h, t, 1, n)
    :: call_step(h, t, 2, n)
    :: answer_ask(h, t, n)
    :: offer(h, t, (t + 1) % T, n)
    :: offer(h, t, (t + 2) % T, n)
    od
}

/* ---- faults ---- */

proctype stray(byte t, k) {         /* k is a shard in the first action and a step in the second */
end:
    do
    :: d_step { !calm && HAS(sent_lock[t], k) && !E(k, t).state && AVAILABLE(k, t) -> grant(k, t, (k == 0 && LOCAL(t))) }
    :: d_step { HAS(abandoned, t) && E(k, t).state == HELD -> forget(k, t, 0) }
    :: d_step { k == 0 && HAS(sent_release, t) && E(0, t).state == HELD && (E(0, t).provisional || BUG == 30) ->
                forget(0, t, (BUG == 29 -> ENDED : 0)) }
    :: d_step { !calm && sent_step[t * K + k] -> run_step(p[t].at[k], t, k, (sent_step[t * K + k] - 1)) }
    od
}

inline copy(to, from) {             /* what is in the stream */
    to.writes = from.writes;
    for (i : 0 .. T - 1) {
        to.e[i].phase = (from.e[i].phase == STARTED -> STARTED : 0); to.e[i].state = from.e[i].state;
        to.e[i].done = from.e[i].done; to.e[i].effects = from.e[i].effects;
        for (j : 0 .. K - 1) { to.e[i].saved[j] = from.e[i].saved[j] }
    }
}

inline lose_memory(s) {
    for (i : 0 .. T - 1) {
        enter(s, i, (E(s, i).phase == STARTED || BUG == 15 && E(s, i).phase == TENTATIVE -> STARTED : 0));
        E(s, i).state = (BUG == 3 && E(s, i).state == HELD && !E(s, i).done -> 0 : E(s, i).state);
        E(s, i).done = (BUG == 4 -> 0 : E(s, i).done); E(s, i).offered = 0; E(s, i).hashed = false;
        E(s, i).provisional = false; E(s, i).idle = false
    };
    skip
}

inline catch_up(s) {                /* Node OLD is empty in these searches. */
    copy(disk[s], node[OLD]); lagging = lagging & ~BIT(s); ahead = ahead & ~BIT(s); promoted = promoted & ~BIT(s)
}

#define NAMED(s, t) (E(s, t).phase || E(s, t).state == HELD || E(s, t).state == KEPT)
proctype shard(byte s) {
end:
    do
    :: d_step {                     /* failover or restart */
        faults -> faults--; note_change(s, true);
        if
        :: OLD_SENDS || OLD_REPLIES ->
            old_shard = s; node[OLD].writes = node[s].writes;
            for (i : 0 .. T - 1) {
                E(OLD, i).phase = E(s, i).phase; E(OLD, i).granted = E(s, i).granted; E(OLD, i).last = E(s, i).last;
                E(OLD, i).answered = E(s, i).answered; E(OLD, i).state = E(s, i).state; E(OLD, i).done = E(s, i).done;
                E(OLD, i).effects = E(s, i).effects; E(OLD, i).hashed = E(s, i).hashed;
                for (j : 0 .. K - 1) { E(OLD, i).saved[j] = E(s, i).saved[j] }
            }
        :: else
        fi;
        promoted = promoted | ahead & BIT(s); lose_memory(s) }
#if POWER
    :: d_step { HAS(POWER, s) && !HAS(lagging, s) && faults -> faults--; copy(disk[s], node[s]); lagging = lagging | BIT(s) }
    :: d_step {                     /* a power failure; a disk that is ahead makes it equal to a later one */
        HAS(lagging, s) && !HUNG && (!HAS(ahead, s) || BUG == 32) -> copy(node[s], disk[s]); catch_up(s); lose_memory(s) }
    :: d_step { HAS(ahead, s) -> catch_up(s) }
    :: d_step {                     /* The new master drops the old one, after it has synced its own file. */
        HAS(promoted & ahead, s) ->
        if
        :: BUG == 33 -> ahead = ahead & ~BIT(s)
        :: else -> catch_up(s)
        fi }
#endif
    :: d_step {                     /* slot handoff: the new owner gets the data and the ended IDs */
        faults && !HAS(lagging, s) && (BUG == 12 -> FREE(s) : !NAMED(s, 0) && !NAMED(s, 1) && !NAMED(s, 2)) -> faults--; note_change(s, true);
        for (i : 0 .. T - 1) { enter(s, i, 0); forget(s, i, (E(s, i).state == ENDED && BUG != 13 -> ENDED : 0)) };
        skip }
#ifdef READER
    :: d_step { s == 0 && !reading -> reading = true }
    :: d_step {                     /* the first round of a read, which suffices if no shard has changed since it began */
        reading && !HAS(read_from, s) && FREE(s) -> read_from = read_from | BIT(s);
        for (i : 0 .. T - 1) {
            saw = saw | (E(s, i).effects -> BIT(i) : 0);
            missed = missed | (E(s, i).effects != STEPS_AT(i, s) -> BIT(i) : 0)
        };
        must_confirm = must_confirm || HAS(changed, s) && BUG != 22;
        changed = changed & ~BIT(s);
        confirmed = (read_from != ALL -> 0 : (must_confirm -> BIT(s) : ALL));   /* The last shard need not confirm. */
        assert(confirmed != ALL || !(saw & missed) || !SNAPSHOT) }
    :: d_step {                     /* the second round */
        confirmed && !HAS(confirmed | changed, s) && (FREE(s) || BUG == 14) -> confirmed = confirmed | BIT(s);
        assert(confirmed != ALL || !(saw & missed) || !SNAPSHOT) }
#endif
    od
}

/* ---- programs and checks ---- */

inline program(t, its_kind, its_home, its_declared, a, b, c) {
    p[t].kind = its_kind; p[t].home = its_home; p[t].at[0] = a; p[t].at[1] = b; p[t].at[2] = c;
    p[t].declared = its_declared | (its_kind == OPEN && BUG != 11); p[t].names_0 = its_declared & 1;
    p[t].all = (a != NO) + 2 * (b != NO) + 4 * (c != NO)
}

#define AFTER(a, b) HAS(after[a], b)
#define PART(s) (VISIBLE(s) && E(s, t).effects)
#define GAP(s) (VISIBLE(s) && E(s, t).effects != STEPS_AT(t, s))
proctype observer(byte t) {
end:
    atomic {
        STRONG && !lagging && !HAS(LOOSE, t) && ((PART(0) || PART(1) || PART(2)) && (GAP(0) || GAP(1) || GAP(2)) ||
                   AFTER(t, (t + 1) % T) && AFTER((t + 1) % T, t) ||
                   AFTER(0, 1) && AFTER(1, 2) && AFTER(2, 0) || AFTER(0, 2) && AFTER(2, 1) && AFTER(1, 0)) ->
        assert(!ISOLATED)
    }
}

init {
    byte t, n;
    atomic {
        for (t : 0 .. T - 1) { program(t, 0, 0, 0, NO, NO, NO) };
        /* The arguments: number, kind, home, the set of declared shards, and the shard of each step. */
#if CASE == 1                       /* two batches; the first locks everything, like FLUSHALL or a backup */
        program(0, BATCH, 0, 7, 0, 1, 2); program(1, BATCH, 1, 6, 1, 2, NO);
#elif CASE == 2                     /* a script with declared keys, and a batch */
        program(0, SCRIPT, 0, 3, 1, 0, 1); program(1, BATCH, 1, 3, 0, 1, NO);
#elif CASE == 3                     /* two late scripts, each of which needs the slot of the other */
        program(0, SCRIPT, 0, 1, 0, 1, 0); program(1, SCRIPT, 1, 2, 1, 0, 1);
#elif CASE == 4                     /* two open scripts that do the same */
        program(0, OPEN, 1, 2, 1, 2, NO); program(1, OPEN, 2, 4, 2, 1, NO);
#elif CASE == 5                     /* a batch, a late script and an open script */
        program(0, BATCH, 1, 6, 1, 2, NO); program(1, SCRIPT, 2, 4, 2, 1, NO); program(2, OPEN, 1, 2, 1, 2, NO);
#elif CASE == 6                     /* three batches in a ring */
        program(0, BATCH, 0, 3, 0, 1, NO); program(1, BATCH, 1, 6, 1, 2, NO); program(2, BATCH, 2, 5, 2, 0, NO);
#elif CASE == 7                     /* an open script, and its second run after it has given its locks back */
        program(0, OPEN, 1, 2, 2, 1, NO); program(1, OPEN, 1, 2, 2, 1, NO);
#elif CASE == 8                     /* an open script that writes twice to the slot of a late one */
        program(0, OPEN, 0, 1, 0, 1, 1); program(1, SCRIPT, 1, 2, 1, 2, 1);
#elif CASE == 9                     /* like case 3, but neither script starts with slot 0 */
        program(0, SCRIPT, 1, 2, 1, 2, 1); program(1, SCRIPT, 2, 4, 2, 1, 2);
#elif CASE == 10                    /* three batches in the same slots; the first and the last have the same key */
        program(0, BATCH, 0, 3, 0, 1, NO); program(1, BATCH, 1, 3, 0, 1, NO); program(2, BATCH, 1, 3, 0, 1, NO);
        p[0].key = 1; p[1].key = 2; p[2].key = 1;
#elif CASE == 11                    /* two batches that share slots, and a late script that needs those slots */
        program(0, BATCH, 1, 6, 1, 2, NO); program(1, SCRIPT, 2, 4, 2, 1, NO); program(2, BATCH, 2, 6, 1, 2, NO);
        p[0].key = 1; p[2].key = 2;
#elif CASE == 12                    /* an open script that writes at home and then in slot 0, and one that stays at home */
        program(0, OPEN, 1, 2, 1, 0, 0); program(1, OPEN, 2, 4, 2, 2, NO);
#elif CASE == 13                    /* two open scripts that stay at home, and a batch in their slots */
        program(0, OPEN, 1, 2, 1, 1, NO); program(1, BATCH, 1, 7, 0, 1, 2); program(2, OPEN, 2, 4, 2, NO, NO);
#endif
        lagging = (HUNG -> ALL : 0);
        for (n : 0 .. S - 1) { run shard(n) };
        for (t : 0 .. (p[2].kind -> 2 : 1)) {
            run observer(t); run drive(p[t].home, t);
            for (n : 0 .. S - 1) { run link(p[t].home, t, n); run stray(t, n) };
            if
            :: OLD_SENDS || OLD_REPLIES ->
                run drive(OLD, t); run link(p[t].home, t, OLD);
                for (n : 0 .. S) { run link(OLD, t, n) }
            :: else
            fi
        }
    };
    d_step {                        /* Faults stop at an arbitrary moment. */
        !lagging || HUNG;
        for (i : 0 .. T - 1) {
            enter(OLD, i, 0); forget(OLD, i, 0); E(OLD, i).effects = 0
        };
        node[OLD].writes = 0; old_shard = NO; faults = 0; calm = true
    };
    timeout;
    d_step {
        for (i : 0 .. T - 1) {
            assert(!NAMED(0, i) && !NAMED(1, i) && !NAMED(2, i) || !ENDS);
            assert(!STRONG || HAS(LOOSE, i) || EFFECTS(i) == p[i].all || !EFFECTS(i) && !HAS(acknowledged, i) || !ATOMIC)
        };
        skip
    }
}
