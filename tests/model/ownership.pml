/* A model of the ownership map (docs/protocols/ownership.md) for the model checker Spin. README.md has the bounds, the
 * results and the commands. ELECTION selects part 1, FORCED part 3 and FOUNDING part 4; the default is part 2.
 *
 * One step is one thing that one node does. Steps come in any order, so any node can pause for any time, and a lost
 * message is one that is never taken. There are no clocks and no failure detection: any node may stand at any moment.
 *
 * Checked:
 *     AGREED       each version has one map, while the voters change
 *     ONE_OWNER    a master in its shard's present term serves the slot only if the newest map gives it to that shard
 *     WHOLE        a move commits only with the keys that the source last had
 *     KEPT         whoever serves has the keys of the last move, unless a promotion has ignored the floor since
 *     NO_ORPHAN    so does the owner's master at all times, unless it has lost data in a restart
 *     HANDED_OVER  CLUSTER FAILOVER without an option loses no write
 *     FRESH        in strong mode, the master and every member that may read show the last acknowledged write
 *     INCLUDES     a forced map undoes no change that one of the nodes that voted for it had accepted
 *     UNIQUE       one version gets only one forced map with the same voters, unless the old majority returns meanwhile
 *     EXCLUSIVE    the map never replaces a master that an election under the rules of Redis has already replaced
 *     SETTLES      no state is final in which one node has a map and another node has a different one, or none
 *
 * Shortcuts. Each is meant to hide no fault; that is argued here, not checked:
 *   - In part 1, an answer counts at once, since it can only enable a step. Only voters answer.
 *   - A proposer's own answer is a step like any other, so it counts only once it is saved. Votes never expire.
 *   - Part 2 replaces part 1 with its result: a proposal commits only on the newest map, and a commit voids all others.
 *   - A node hears only the newest map. Hearing an older one late is like hearing it early and then pausing.
 *   - A new term is proposed, committed and heard in one step, unless its node restarts in between (GHOSTS).
 *   - A replica copies its master's present data in one step, and lags by not doing so. It may copy a replaced master.
 *   - In part 4, a vote under the rules of Redis expires only if the election has ended and the voter knows the result.
 *   - Strong mode is the result of strong.pml: one node of a shard can commit, and all members have what it commits.
 * Not modeled: assign, drop, RESET, key-by-key migration, several slots or concurrent jobs,
 * nodes that change shards, leases, the restart checks, and that the cluster makes progress. */

#ifndef BUG
#define BUG 0
#endif
#ifndef GOAL
#define GOAL 0          /* 1 to 4: an "error" shows that something good can happen */
#endif
#define BIT(x)     (1 << (x))
#define IN(set, x) (((set) & BIT(x)) != 0)

#ifdef ELECTION
/* ==== Part 1: elections commit one map for each version ==== */

#ifndef N
#define N 3             /* nodes: 3 or 4 */
#endif
#ifndef FIRST
#define FIRST 7         /* the voters of version 0, as bits */
#endif
#ifndef TRIES
#define TRIES 3         /* elections: at most 4 */
#endif
#ifndef EPOCHS
#define EPOCHS TRIES
#endif
#ifndef AGAIN
#define AGAIN 0         /* further changes by a winner, without asking for votes again */
#endif
#ifndef SWAP
#define SWAP 2          /* at most this many nodes become or cease to be voters in one change */
#endif

#define VOTES_SUFFICE          (BUG == 1)   /* no second round, as in today's elections */
#define IGNORES_PROPOSALS      (BUG == 2)
#define ACCEPTS_AFTER_VOTE     (BUG == 3)
#define NEW_VOTERS_DECIDE      (BUG == 4)
#define VOTES_FOR_OLD_VERSION  (BUG == 5)
#define PROPOSAL_NOT_SAVED     (BUG == 6)
#define VOTES_TWICE            (BUG == 7)
#define AGAIN_WITH_NEW_VOTERS  (BUG == 8)   /* needs AGAIN */

/* A map is its voters and the number of the election that first proposed it. */
#define VOTERS(map)   ((map) & 15)
#define COUNT(s)      (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1) + ((s) >> 3 & 1))
#define DECIDERS(a)   (NEW_VOTERS_DECIDE -> VOTERS(value[a]) : VOTERS(chosen[base[a]]))
#define MAJORITY(a)   (2 * COUNT(answers[a]) > COUNT(DECIDERS(a)))
#define ASKING    1
#define PROPOSING 2

byte chosen[TRIES + AGAIN + 1];         /* the committed map of each version */
byte latest;
byte version[N], voted[N];      /* what a node has saved: its map, its last vote, */
byte held[N], held_in[N];       /* and the proposal for the next version, with the epoch in which it came */
byte phase[TRIES], base[TRIES], epoch[TRIES], value[TRIES], answers[TRIES];
byte best[TRIES];               /* the highest epoch of a proposal that came with a vote */
byte tries, again, n, a, v, e, q;

inline adopt(x, to) {
    if :: to > version[x] -> version[x] = to; held[x] = 0; held_in[x] = 0 :: else fi
}

/* The candidate's own change. Within SWAP, it may give the map any voters. */
inline change() {
    select (q : 1 .. BIT(N) - 1);
    value[a] = (a + 1) << 4 | (COUNT(q ^ VOTERS(chosen[base[a]])) <= SWAP -> q : VOTERS(chosen[base[a]]))
}

inline commit() {
    printf("election %d commits map %d as version %d\n", a, value[a], base[a] + 1);
    assert(!chosen[base[a] + 1] || chosen[base[a] + 1] == value[a]);                    /* AGREED */
    assert(!(GOAL == 1 && base[a] == 1 && value[a] >> 4 != a + 1));  /* it completes another's proposal */
    chosen[base[a] + 1] = value[a];
    latest = (base[a] == latest -> latest + 1 : latest);
    if
    :: again < AGAIN && (VOTERS(value[a]) == VOTERS(chosen[base[a]]) || AGAIN_WITH_NEW_VOTERS) -> again++; base[a]++
    :: else -> phase[a] = 0; base[a] = 0; epoch[a] = 0
    fi;
    value[a] = 0; answers[a] = 0
}

inline vote() {
    printf("node %d votes in election %d\n", n, a);
    adopt(n, base[a]); voted[n] = epoch[a]; answers[a] = answers[a] | BIT(n);
    if
    :: version[n] == base[a] && held_in[n] > best[a] && !IGNORES_PROPOSALS -> best[a] = held_in[n]; value[a] = held[n]
    :: else
    fi;
    if :: MAJORITY(a) -> phase[a] = PROPOSING; answers[a] = 0; best[a] = 0 :: else fi
}

inline accept() {
    printf("node %d accepts the proposal of election %d\n", n, a);
    adopt(n, base[a]); voted[n] = (epoch[a] > voted[n] -> epoch[a] : voted[n]);
    held[n] = value[a]; held_in[n] = epoch[a]; answers[a] = answers[a] | BIT(n);
    if :: MAJORITY(a) -> commit() :: else fi
}

#define MAY_ANSWER (IN(DECIDERS(a), n) && !IN(answers[a], n))

active proctype elections()
{
    chosen[0] = FIRST;
    do
    :: atomic {
        if
        :: tries < TRIES ->     /* any node, with any committed map, in any epoch */
            a = tries; tries++; select (v : 0 .. latest); select (e : 1 .. EPOCHS);
            printf("election %d begins on version %d in epoch %d\n", a, v, e);
            phase[a] = ASKING; base[a] = v; epoch[a] = e;
            if :: NEW_VOTERS_DECIDE -> change() :: else fi
        :: tries > 0 ->
            select (n : 0 .. N - 1); select (a : 0 .. tries - 1);
            if
            :: phase[a] == ASKING && MAY_ANSWER && epoch[a] + VOTES_TWICE > voted[n] &&
               (version[n] <= base[a] || VOTES_FOR_OLD_VERSION) -> d_step { vote() }
            :: phase[a] == PROPOSING && MAY_ANSWER && (epoch[a] >= voted[n] || ACCEPTS_AFTER_VOTE) &&
               (version[n] <= base[a] || VOTES_FOR_OLD_VERSION) -> d_step { accept() }
            :: PROPOSAL_NOT_SAVED && held[n] -> printf("node %d restarts\n", n); held[n] = 0; held_in[n] = 0
            :: else
            fi;
            if :: phase[a] == PROPOSING && !value[a] -> change() :: else fi;
            if :: phase[a] == PROPOSING && VOTES_SUFFICE -> d_step { commit() } :: else fi
        :: select (n : 0 .. N - 1); select (v : 0 .. latest);
            printf("node %d hears version %d\n", n, v); adopt(n, v)
        fi;
        n = 0; a = 0; v = 0; e = 0; q = 0
    }
    od
}

#elif defined(FORCED)
/* ==== Part 3: forced maps compete with each other, and with an ordinary change, for the successor of one version ==== */

/* Nodes 0 to 2 are the voters. A forced map replaces node 0 with node 3, or nodes 0 and 1 with nodes 3 and 4.
 * With CLAIM, node 3 takes slots of the lost nodes 0 and 1, and only the reachable nodes 2 and 3 decide. */
#ifndef TRIES
#define TRIES 3
#endif
#define KEEPS_VERSION      (BUG == 31)  /* a forced map is numbered like any other */
#define DROPS_PROPOSALS    (BUG == 32)
#define SKIPS_SECOND_ROUND (BUG == 33)

/* A value names the round that proposed its ordinary change, the round that forced it, or both. */
#define CHANGE(x)  ((x) & 3)
#define FORCER(x)  ((x) >> 2)
#define COUNT(s)   (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1) + ((s) >> 3 & 1) + ((s) >> 4 & 1))
#define OLD_VOTERS 7
#ifdef CLAIM
#define NEW_VOTERS 12
#else
#define NEW_VOTERS (WIDE -> 28 : 14)
#endif
#ifndef WIDE
#define WIDE 0
#endif

byte voted[5], held[5], held_in[5];
byte voters[TRIES], phase[TRIES], epoch[TRIES], value[TRIES], best[TRIES], answers[TRIES];
bit  saw[TRIES];        /* a vote for this round came with the ordinary change as the latest proposal */
bit  returned;          /* a majority of the old voters has voted in an ordinary round */
byte next, forced;      /* the committed successor with the next version, and the one with a much higher version */
byte tries, n, a, e;

inline commit() {
    if
    :: FORCER(value[a]) && !KEEPS_VERSION ->
        assert(!forced || forced == value[a] || returned);                              /* UNIQUE */
        assert(!saw[a] || CHANGE(value[a]));                                            /* INCLUDES */
        forced = value[a]
    :: else -> assert(!next || next == value[a]); next = value[a]                       /* AGREED */
    fi;
    phase[a] = 0; answers[a] = 0; value[a] = 0; epoch[a] = 0; voters[a] = 0; saw[a] = 0
}

inline propose() {
    phase[a] = 2; answers[a] = 0; best[a] = 0; saw[a] = (CHANGE(value[a]) != 0);
    returned = returned || voters[a] == OLD_VOTERS;
    if
    :: voters[a] == OLD_VOTERS && !value[a] -> value[a] = a + 1
    :: voters[a] != OLD_VOTERS && !FORCER(value[a]) -> value[a] = (a + 1) << 2 | (DROPS_PROPOSALS -> 0 : value[a])
    :: else
    fi;
    if :: FORCER(value[a]) && SKIPS_SECOND_ROUND -> commit() :: else fi
}

active proctype rounds()
{
    do
    :: atomic {
        if
        :: tries < TRIES ->
            a = tries; tries++; select (e : 1 .. TRIES); phase[a] = 1; epoch[a] = e;
            if :: voters[a] = OLD_VOTERS :: voters[a] = NEW_VOTERS fi
        :: tries > 0 ->
            select (n : 0 .. 4); select (a : 0 .. tries - 1);
            if
            :: phase[a] == 1 && IN(voters[a], n) && epoch[a] > voted[n] ->
                d_step {
                    voted[n] = epoch[a]; answers[a] = answers[a] | BIT(n);
                    if :: held_in[n] > best[a] -> best[a] = held_in[n]; value[a] = held[n] :: else fi;
                    if :: COUNT(answers[a]) == 2 -> propose() :: else fi
                }
            :: phase[a] == 2 && IN(voters[a], n) && !IN(answers[a], n) && epoch[a] >= voted[n] ->
                d_step {
                    voted[n] = epoch[a]; held[n] = value[a]; held_in[n] = epoch[a]; answers[a] = answers[a] | BIT(n);
                    if :: COUNT(answers[a]) == 2 -> commit() :: else fi
                }
            :: else
            fi
        fi;
        n = 0; a = 0; e = 0
    }
    od
}

#elif defined(FOUNDING)
/* ==== Part 4: founding and ending, against elections under the rules of Redis ==== */

/* Nodes 0 and 3 form one shard, and nodes 1 and 2 are the other masters. A slot table is reduced to the number of
 * failovers in the first shard, which stands for its config epoch. Node 3 is its master after an odd number. */
#ifndef MAPS
#define MAPS 2          /* foundings: at most 2 */
#endif
#ifndef FAILOVERS
#define FAILOVERS 1
#endif
#define ADOPTS_AFTER_VOTE   (BUG == 41)
#define VOTES_DESPITE_MAP   (BUG == 42)
#define ADOPTS_OLDER_TABLE  (BUG == 43)
#define NEVER_ABANDONS      (BUG == 44)     /* a node that has missed the end keeps its map for ever */

#define MASTER(t)    ((t) % 2 -> 3 : 0)
#define VOTES(x, t)  ((x) == 1 || (x) == 2 || (x) == MASTER(t))
#define AT(x, i, v)  (live[x] && id[x] == (i) && version[x] == (v))
#define PRESENT(x)   AT(x, id[n], version[n])
#define MAJORITY     (PRESENT(1) + PRESENT(2) + PRESENT(MASTER(table[n])) >= 2)
#define STRAY(x)     (id[x] != id[n] || left[x])
#define MAY_ADOPT    (!live[n] && live[m] && (id[n] != id[m] || version[m] > version[n]) && \
                      (!voted[n] || ADOPTS_AFTER_VOTE) && (table[n] <= table[m] || ADOPTS_OLDER_TABLE) && \
                      (!VOTES(n, table[m]) || IN(fresh[id[m]], n)))
#define BEHIND       (live[n] && id[m] == id[n] && version[m] > version[n] && !left[m])

byte id[4], version[4], table[4];   /* of a node's map; the table remains when the map ends */
bit  live[4], left[4], voted[4];    /* left: it has abandoned the map, which has not ended */
byte latest[MAPS + 1];
byte fresh[MAPS + 1];               /* the nodes whose announced term the founder has written into version 1 */
byte seen;                          /* 1 + the table that the founder has seen on all nodes */
byte standing, ballots, won;        /* under the rules of Redis: 1 + the candidate's table; its votes; the last result */
byte maps, failovers, n, m, i;

inline forget_terms(x) { for (i : 1 .. MAPS) { fresh[i] = fresh[i] & ~BIT(x) } skip }
inline take()          { id[n] = id[m]; version[n] = version[m]; table[n] = table[m]; live[n] = live[m]; left[n] = 0 }
inline advance()       { version[n]++; latest[id[n]] = version[n] }

active proctype founding()
{
    do
    :: atomic {
        if :: n = 0 :: n = 1 :: n = 2 :: n = 3 fi;
        if :: m = 0 :: m = 1 :: m = 2 :: m = 3 fi;
        if
        /* The rules of Redis. */
        :: !live[n] && !standing && failovers < FAILOVERS && n == MASTER(table[n] + 1) ->
            failovers++; standing = table[n] + 1
        :: standing && (!live[n] || VOTES_DESPITE_MAP) && !voted[n] && VOTES(n, table[n]) && table[n] < standing ->
            voted[n] = 1; ballots++
        :: standing && ballots >= 2 && !live[n] && n == MASTER(standing) && table[n] < standing ->
            table[n] = standing; won = standing; standing = 0; ballots = 0
        :: standing && n == 0 && m == 0 -> standing = 0; ballots = 0
        :: voted[n] && !standing && table[n] >= won -> voted[n] = 0
        :: !live[n] && table[m] > table[n] -> table[n] = table[m]

        /* Founding. A failed node without slots does not count. */
        :: n == 1 && m == 1 && !seen && maps < MAPS && !live[1] && !live[2] && !live[MASTER(table[1])] &&
           table[2] == table[1] && table[MASTER(table[1])] == table[1] -> seen = table[1] + 1; fresh[maps + 1] = 15
        :: n == 1 && m == 1 && seen ->
            if
            :: !live[1] && !voted[1] && table[1] == seen - 1 ->
                maps++; id[1] = maps; version[1] = 1; latest[maps] = 1; live[1] = 1; left[1] = 0; forget_terms(1)
            :: else
            fi;
            seen = 0
        :: MAY_ADOPT -> take(); forget_terms(n)

        /* With a map. Part 1 has shown that a majority at one version commits one successor. */
        :: BEHIND -> take()
        :: live[n] && version[n] == latest[id[n]] && MAJORITY && m == 0 && n == MASTER(table[n] + 1) &&
           failovers < FAILOVERS + 1 ->
            assert(won <= table[n] && !(standing == table[n] + 1 && ballots >= 2));     /* EXCLUSIVE */
            failovers++; table[n]++; advance()
        :: live[n] && version[n] == latest[id[n]] && MAJORITY && STRAY(m) -> live[n] = 0; advance()
        /* It leaves if half of the voters are strays or unreachable, and any voter may be unreachable. */
        :: live[n] && STRAY(m) && !NEVER_ABANDONS -> live[n] = 0; left[n] = 1
        :: else ->
            /* Node n is stuck if it has a map that two of its voters have replaced, and no rule lets it leave. */
            assert(!(m == 1 && live[n] && live[1] && live[2] && id[1] != id[n] && id[2] != id[n]))  /* SETTLES */
        fi;
        n = 0; m = 0; i = 0
    }
    od
}

#else
/* ==== Part 2: failovers and handoffs of one slot, on the maps that part 1 commits ==== */

#ifndef N
#define N 4             /* nodes 0 and 1 are shard 0, 2 and 3 are shard 1, and 4 is shard 2 */
#endif
#ifdef TRIO             /* node 4 is a third node of shard 1 instead */
#define SHARD(x) ((x) > 1)
#else
#define SHARD(x) ((x) / 2)
#endif
#ifndef COPIES
#define COPIES 2        /* imports that begin: at most 3 */
#endif
#ifndef WRITES
#define WRITES 1
#endif
#ifndef LOSSES
#define LOSSES 0        /* restarts from the last save; other restarts and failovers have no limit */
#endif
#ifndef GHOSTS
#define GHOSTS 0        /* restarts between the proposal of a term and its commit */
#endif
#ifndef PLANNED
#define PLANNED 0       /* uses of CLUSTER FAILOVER without an option */
#endif
#ifndef FORCES
#define FORCES 0        /* promotions that ignore the floor */
#endif
#ifndef STRONG
#define STRONG 0
#endif

#define MOVE_IGNORES_SOURCE_TERM (BUG == 11)
#define RESUMES_ON_TIMEOUT       (BUG == 12)
#define TERM_SURVIVES_RESTART    (BUG == 13)
#define NO_FLOOR                 (BUG == 14)
#define ANY_KEYS_PASS_THE_FLOOR  (BUG == 15)    /* even those from before an export */
#define DELETES_WHILE_PROPOSING  (BUG == 16)
#define DELETES_WITHOUT_TERM     (BUG == 17)
#define IMPORT_OUTLIVES_TERM     (BUG == 18)
#define COPY_NOT_SAVED           (BUG == 19)    /* needs LOSSES */
#define HANDOVER_TIMES_OUT       (BUG == 20)    /* needs PLANNED */
#define GRANTS_WITHOUT_COMMIT    (BUG == 21)    /* 21 to 24 need STRONG */
#define MEMBERS_NOT_TOLD         (BUG == 22)
#define MEMBER_READS_OLD_MAP     (BUG == 23)
#define PROMOTED_WITHOUT_TERM    (BUG == 24)
#define COPIES_ANY_MASTER        (BUG == 25)    /* needs TRIO and GHOSTS */

/* Terms are only compared, so a stored term is none (0), the shard's present one, or an older one. */
#define NOW 1
#define OLD 2
/* What a master has promised in its term. */
#define GRANTED 1
#define PAUSED  2
/* A dataset has a bit for each write in the slot, and a bit for each import in its replication history. */
#define KEYS(d)      ((d) & 15)
#define HAS_FLOOR(x) (!floor[SHARD(x)] || IN(data[x], 4 + floor[SHARD(x)]))

#define S          SHARD(n)
#define PENDING    (moving[n] || stood[n])
#define SERVES(x)  (term[x] && owns[x] && !promise[x])
#define COMMITS(x) (!STRONG || leader[SHARD(x)] == x)
#define CURRENT(x) (STRONG -> COMMITS(x) : term[x] == NOW)

byte owner, master[3], floor[3];    /* the newest committed map */
bit  owns[N], named[N];             /* a node's saved map gives the slot to its shard; names it as the master */
byte moving[N];                     /* the floor in its proposed move, which can be committed until another map is */
bit  stood[N];                      /* the same for a term that was proposed by a process that has ended */
bit  busy[N];                       /* the node has not heard what became of its proposal; this is saved */
byte proposed_on[N];                /* while its `lead` is undecided: 1 + the master that its map names */
byte term[N];                       /* of this process */
byte promise[N];
byte from[N], grant[N], mark[N];    /* an import: the source's shard and term, and the position of the copy */
byte heir[N];                       /* the term in which its master has paused for it */
byte data[N], disk[N];

byte leader[3];                     /* STRONG: the one node of a shard that can commit (strong.pml) */
bit  member[N];
bit  open[3];                       /* the stream says that a grant is open, */
byte needed[3], seen[N];            /* and which map a member needs for reads, counted in moves */

byte truth;                         /* for the checks: the keys that the slot's current master last had */
byte due;                           /* the keys of the last handoff, which no failover may lose */
bit  hurt[N];                       /* it has restarted without data that it had only in memory */
byte copies, writes, losses, ghosts, pauses, forces, moves;
byte n, m, i;

/* In strong mode, a change of the data counts only when all members have it. */
inline store(x, d) {
    data[x] = d;
    for (i : 0 .. N - 1) {
        if :: STRONG && member[i] && SHARD(i) == SHARD(x) -> data[i] = data[x] :: else fi
    }
    skip
}

inline end_import(x) { from[x] = 0; grant[x] = 0; mark[x] = 0 }
inline end_term(x)   { term[x] = 0; promise[x] = 0; if :: !IMPORT_OUTLIVES_TERM -> end_import(x) :: else fi }

/* A commit makes every other proposal for that version void. */
inline commit() {
    for (i : 0 .. N - 1) { moving[i] = 0; stood[i] = 0 }
    skip
}

inline commit_move() {
    printf("the move to node %d is committed\n", n);
    assert(KEYS(data[n]) == truth);                                                     /* WHOLE */
    owner = S; floor[S] = moving[n]; due = truth; moves++; commit()
}

inline commit_lead() {
    printf("node %d becomes the master in a new term\n", n);
    assert(heir[n] != NOW || KEYS(data[n]) == truth);                                   /* HANDED_OVER */
    for (i : 0 .. N - 1) {
        if :: SHARD(i) == S -> term[i] = (term[i] -> OLD : 0); heir[i] = 0 :: else fi;
        if :: grant[i] && from[i] == S -> grant[i] = OLD :: else fi
    }
    master[S] = n; commit()
}

/* The node receives the newest map. */
inline hear() {
    owns[n] = (owner == S); named[n] = (master[S] == n); seen[n] = (STRONG -> moves : 0);
    if :: term[n] == OLD -> end_term(n) :: else fi;
    if :: owns[n] -> end_import(n) :: !owns[n] && promise[n] == GRANTED -> promise[n] = 0 :: else fi;
    busy[n] = busy[n] && PENDING; proposed_on[n] = (busy[n] -> proposed_on[n] : 0)
}
#define HAS_NEWS (owns[n] != (owner == S) && (STRONG || named[n]) || named[n] != (master[S] == n) || STRONG && seen[n] != moves || \
                  term[n] == OLD || busy[n] && !PENDING)

inline lead() {
    hear(); commit_lead(); named[n] = 1; term[n] = NOW; promise[n] = 0
}

/* Everything up to the grant is one step. Without the grant, the copy is only a leftover. */
inline copy(granted) {
    printf("node %d copies the slot to node %d; granted: %d\n", n, m, granted);
    copies++; store(m, data[m] & 240 | BIT(4 + copies) | KEYS(data[n]));
    if :: LOSSES && !COPY_NOT_SAVED -> disk[m] = data[m] :: else fi;
    if
    :: granted ->
        promise[n] = GRANTED; from[m] = S; grant[m] = term[n]; mark[m] = copies;
        if :: STRONG && COMMITS(n) && !MEMBERS_NOT_TOLD -> open[S] = 1 :: else fi
    :: else
    fi
}

inline restart() {
    printf("node %d restarts with data %d\n", n, data[n]);
    if :: TERM_SURVIVES_RESTART -> promise[n] = 0 :: else -> end_term(n) fi;
    end_import(n); heir[n] = 0
}

inline check() {
    for (i : 0 .. N - 1) {
        if
        :: SERVES(i) && CURRENT(i) ->
            assert(SHARD(i) == owner);                                                  /* ONE_OWNER */
            assert((due & ~data[i]) == 0);                                              /* KEPT */
            assert(!STRONG || KEYS(data[i]) == truth);                                  /* FRESH */
            truth = KEYS(data[i]);
            /* 2: the slot returns, and the former replica serves it. 3: a source resumes after its grant.
             * 4: the target's replica serves the slot, although the target never heard of the move. */
            assert(!(GOAL == 2 && moves == 2 && i == 1 && due == 3));
            assert(!(GOAL == 3 && moves == 0 && i == 0 && grant[2]));
            assert(!(GOAL == 4 && moves == 1 && i == 3 && mark[2]))
        :: STRONG && member[i] && !COMMITS(i) && owns[i] && !open[SHARD(i)] &&
           (seen[i] >= needed[SHARD(i)] || MEMBER_READS_OLD_MAP) ->
            assert(SHARD(i) == owner && KEYS(data[i]) == truth)                         /* FRESH, on a replica */
        :: else
        fi
    }
    for (i : 0 .. N - 1) { owns[i] = owns[i] && (STRONG || named[i]) }  /* a replica's is never read */
    i = (STRONG -> leader[owner] : master[owner]);
    assert(hurt[i] || (due & ~data[i]) == 0)                                            /* NO_ORPHAN */
}

#define ELIGIBLE      (STRONG || HAS_FLOOR(n) || NO_FLOOR || ANY_KEYS_PASS_THE_FLOOR && KEYS(data[n]))
#define SIBLING(x)    (x != n && SHARD(x) == S)
#define FOLLOWS(x)    (!term[x] && (!busy[x] || proposed_on[x] == n + 1 || COPIES_ANY_MASTER) && \
                       (STRONG -> !COMMITS(x) : !named[x]))
#define IS_TARGET(x)  (SHARD(x) != S && term[x] && !owns[x] && !busy[x] && !mark[x] && COMMITS(x))

active proctype cluster()
{
    d_step {
        master[1] = 2; master[2] = 4; leader[1] = 2; leader[2] = 4; truth = 1; due = 1;
        for (i : 0 .. N - 1) {
            owns[i] = (SHARD(i) == 0); named[i] = (master[SHARD(i)] == i); term[i] = named[i];
            member[i] = STRONG; data[i] = owns[i]; disk[i] = (LOSSES -> data[i] : 0)
        }
        i = 0
    }
    do
    :: atomic {
        if :: n = 0 :: n = 1 :: n = 2 :: n = 3 :: N > 4 -> n = 4 fi;
        if
        :: HAS_NEWS -> d_step { printf("node %d hears the map\n", n); hear() }

        /* Terms. Any node may stand at any time: a replica, a restarted master, or a source that has waited enough. */
        :: !busy[n] && ELIGIBLE -> d_step { lead() }
        :: !busy[n] && !ELIGIBLE && forces < FORCES ->
            d_step { printf("node %d is forced\n", n); forces++; floor[S] = 0; due = (owner == S -> 0 : due); lead() }
        :: !busy[n] && ELIGIBLE && ghosts < GHOSTS ->
            d_step { printf("node %d proposes a new term\n", n); ghosts++; hear(); stood[n] = 1; busy[n] = 1;
                     proposed_on[n] = master[S] + 1; restart() }
        :: stood[n] -> d_step { commit_lead() }
        :: PENDING -> d_step { printf("an election without a change is committed\n"); commit() }

        /* A replaced master accepts writes until it hears of its successor. */
        :: writes < WRITES && SERVES(n) && COMMITS(n) ->
            d_step { printf("node %d executes a write\n", n); writes++; store(n, data[n] | BIT(writes));
                     if :: CURRENT(n) -> truth = KEYS(data[n]) :: else fi }

        /* What a master does with another node. */
        :: term[n] ->
            select (m : 0 .. N - 1);
            if
            :: SIBLING(m) && FOLLOWS(m) && COMMITS(n) ->
                d_step { printf("node %d catches up with node %d\n", m, n); data[m] = data[n]; member[m] = STRONG }
            :: SIBLING(m) && FOLLOWS(m) && !busy[m] && SERVES(n) && pauses < PLANNED ->
                d_step { printf("node %d pauses for node %d\n", n, m);
                         pauses++; promise[n] = PAUSED; data[m] = data[n]; heir[m] = term[n] }
            :: copies < COPIES && SERVES(n) && (COMMITS(n) || GRANTS_WITHOUT_COMMIT) && IS_TARGET(m) ->
                if :: d_step { copy(1) } :: d_step { copy(0) } fi
            :: else
            fi

        /* The end of a handoff. */
        :: !busy[n] && !HAS_NEWS && mark[n] && owner == from[n] && (grant[n] == NOW || MOVE_IGNORES_SOURCE_TERM) ->
            d_step { printf("node %d proposes the move\n", n); moving[n] = mark[n]; busy[n] = 1 }
        :: moving[n] -> d_step { commit_move() }
        :: !owns[n] && KEYS(data[n]) && COMMITS(n) && (term[n] || DELETES_WITHOUT_TERM && owner != S) &&
           (!busy[n] || DELETES_WHILE_PROPOSING) ->
            d_step { printf("node %d deletes the keys\n", n); end_import(n); store(n, data[n] & 240) }
        :: promise[n] == GRANTED && RESUMES_ON_TIMEOUT || promise[n] == PAUSED && HANDOVER_TIMES_OUT ->
            d_step { printf("node %d resumes\n", n); promise[n] = 0 }

        /* Restarts. */
        :: term[n] || heir[n] -> d_step { restart() }
        :: losses < LOSSES && disk[n] != data[n] ->
            d_step { losses++; hurt[n] = !mark[n]; data[n] = disk[n]; restart() }

        /* Strong mode. The witnesses may promote any member; the old master follows it, or is dropped unaware. */
        :: STRONG && member[n] && !COMMITS(n) && !busy[n] ->
            m = leader[S];
            if :: member[m] = 0 :: !busy[m] -> end_term(m) fi;
            d_step { printf("the witnesses promote node %d\n", n); leader[S] = n; term[n] = (PROMOTED_WITHOUT_TERM -> OLD : 0) }
        :: STRONG && member[n] && !COMMITS(n) -> d_step { printf("node %d is dropped\n", n); member[n] = 0 }
        :: STRONG && COMMITS(n) && term[n] && !promise[n] && open[S] ->
            d_step { printf("node %d tells its members the outcome\n", n); open[S] = 0; needed[S] = seen[n] }
        :: else
        fi;
        d_step { check(); n = 0; m = 0; i = 0 }
    }
    od
}
#endif
