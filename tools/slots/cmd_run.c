/* ouro-slots run: slots moved one after the other, stoppable anywhere.
 *
 * Of a slot under way the source says which keys are still there, so it is simply begun again: SETSLOT is repeatable,
 * and MIGRATE ... REPLACE settles a key that an interrupted run left on both sides (the source's is the newer: clients
 * go to the target only for keys that are not at the source). */
#include <errno.h>
#include <signal.h>
#include <unistd.h>

#include "commands.h"
#include "common/alloc.h"
#include "common/clock.h"
#include "common/json.h"
#include "live.h"
#include "open.h"
#include "planfile.h"

struct running {
    const struct options *o;
    struct options seed; /* o with the plan's address */
    struct slot_map map;
    struct planfile plan;
    struct open_slots open; /* when it began */
    struct live *live;
    FILE *journal; /* the plan, for appending */
    usec_t begun, told;
    double keys;     /* moved in this run */
    int slots, left; /* done in this run; to do */
};

static volatile sig_atomic_t stopped;

static void on_stop(int signo)
{
    (void)signo;
    stopped = 1;
}

static int find_master(const struct slot_map *map, const char *id)
{
    for (int i = 0; i < map->masters_n; i++)
        if (strcmp(map->masters[i].id, id) == 0)
            return i;
    return -1;
}

/* ---- what is told ---- */

static void tell(struct running *r, bool last)
{
    usec_t now = clock_monotonic_us();
    if (!last && now - r->told < 500 * 1000)
        return;
    r->told = now;
    double seconds = (double)(now - r->begun) / 1e6, rate = seconds > 0 ? r->keys / seconds : 0;
    double eta = r->slots ? seconds / r->slots * r->left : 0;
    if (r->o->json) {
        struct json j = JSON_INIT;
        json_object(&j, NULL);
        json_number(&j, "slots_done", r->slots);
        json_number(&j, "slots_left", r->left);
        json_number(&j, "keys", r->keys);
        json_number(&j, "keys_per_second", rate);
        json_number(&j, "seconds", seconds);
        if (last)
            json_str(&j, "result", live_error(r->live) ? "failed" : r->left ? "stopped" : "done");
        json_end_object(&j);
        json_print(&j, stdout);
    } else if (last || isatty(STDOUT_FILENO)) {
        printf("%s%d slots moved, %d left, %.0f keys, %.0f keys/s, %.0f s%s", isatty(STDOUT_FILENO) ? "\r" : "",
               r->slots, r->left, r->keys, rate, last ? seconds : eta, last ? "   \n" : " to go   ");
    }
    (void)fflush(stdout);
}

/* ---- one slot ---- */

static bool setslot(struct running *r, int master, int slot, const char *what, const char *id)
{
    char words[160];
    (void)snprintf(words, sizeof(words), "CLUSTER SETSLOT %d %s %s", slot, what, id);
    redisContext *c = live_master(r->live, master);
    redisReply *reply = c ? live_words(r->live, c, words) : NULL;
    if (reply)
        freeReplyObject(reply);
    return reply;
}

/* MIGRATE of the keys of one page, to the same database. */
static bool migrate(struct running *r, redisContext *from, int to, int db, const redisReply *keys)
{
    const struct master *m = &r->map.masters[to];
    char port[12], timeout[16], number[12];
    (void)snprintf(number, sizeof(number), "%d", db);
    (void)snprintf(port, sizeof(port), "%d", m->port);
    (void)snprintf(timeout, sizeof(timeout), "%d", r->o->timeout_ms);
    size_t max = keys->elements + 12;
    const char **argv = mem_alloc(max * sizeof(*argv));
    size_t *lens = mem_alloc(max * sizeof(*lens));
    int argc = 0;
    const char *head[] = { "MIGRATE", m->host, port, "", number, timeout, "REPLACE" };
    for (size_t i = 0; i < sizeof(head) / sizeof(*head); i++)
        argv[argc++] = head[i];
    if (r->o->server.password) {
        argv[argc++] = r->o->server.user ? "AUTH2" : "AUTH";
        if (r->o->server.user)
            argv[argc++] = r->o->server.user;
        argv[argc++] = r->o->server.password;
    }
    argv[argc++] = "KEYS";
    for (int i = 0; i < argc; i++)
        lens[i] = strlen(argv[i]);
    for (size_t i = 0; i < keys->elements; i++) {
        lens[argc] = (size_t)keys->element[i]->len;
        argv[argc++] = keys->element[i]->str;
    }
    redisReply *reply = live_command(r->live, from, argc, argv, lens);
    mem_free(argv);
    mem_free(lens);
    if (reply)
        freeReplyObject(reply);
    return reply;
}

/* Not faster than asked for. */
static void hold_back(const struct running *r)
{
    if (r->o->keys_per_second <= 0)
        return;
    double due = r->keys / r->o->keys_per_second * 1e6, now = (double)(clock_monotonic_us() - r->begun);
    if (due > now)
        (void)usleep((useconds_t)(due - now));
}

enum outcome { MOVED, STOPPED, FAILED };

/* Those of the selected database. */
static enum outcome move_database(struct running *r, redisContext *c, int slot, int to, int db)
{
    for (;;) {
        char words[80];
        (void)snprintf(words, sizeof(words), "CLUSTER GETKEYSINSLOT %d %d", slot, r->o->batch);
        redisReply *keys = live_words(r->live, c, words);
        if (!keys)
            return FAILED;
        size_t n = keys->elements;
        bool ok = n == 0 || migrate(r, c, to, db, keys);
        freeReplyObject(keys);
        if (!ok)
            return FAILED;
        if (n == 0)
            return MOVED;
        r->keys += (double)n;
        tell(r, false);
        if (stopped)
            return STOPPED;
        hold_back(r);
    }
}

/* The old owner deletes what is still there when the slot has changed hands, so all databases must be empty at one
 * moment: clients may move and copy keys between them meanwhile. */
static enum outcome move_keys(struct running *r, int slot, int from, int to)
{
    redisContext *c = live_master(r->live, from);
    enum outcome how = c && live_select(r->live, c, 0) ? move_database(r, c, slot, to, 0) : FAILED;
    while (how == MOVED && live_slot_keys(r->live, c, slot) > 0) {
        for (int db = 0; how == MOVED && (db = live_next_db(r->live, c, db)) >= 0; db++)
            how = live_select(r->live, c, db) ? move_database(r, c, slot, to, db) : FAILED;
        if (live_error(r->live) || !live_select(r->live, c, 0))
            return FAILED;
    }
    return live_error(r->live) ? FAILED : how;
}

/* The new owner first: it is the one that must know. Those that cannot be told hear it from the bus. The old owner may
 * have heard already, and be a replica now, if this was its last slot. */
static bool hand_over(struct running *r, int slot, int from, int to)
{
    const char *id = r->map.masters[to].id;
    if (!setslot(r, to, slot, "NODE", id))
        return false;
    if (from >= 0 && !setslot(r, from, slot, "NODE", id)) {
        if (!strstr(live_error(r->live), "only with masters"))
            return false;
        live_forget_error(r->live);
    }
    for (int i = 0; i < r->map.masters_n; i++) {
        if (i == from || i == to || setslot(r, i, slot, "NODE", id))
            continue;
        live_forget_error(r->live);
    }
    return true;
}

static enum outcome move_slot(struct running *r, const struct planned_move *m)
{
    const char *from_id = live_stands_for(r->live, m->from),
               *to_id = live_stands_for(r->live, m->to);
    int from = find_master(&r->map, from_id), to = find_master(&r->map, to_id),
        owner = r->map.owner[m->slot];
    if (to < 0) {
        live_fail(r->live, "the target of slot %d, %s, is not a reachable master; make a new plan or restore the node",
                  m->slot, m->to);
        return FAILED;
    }
    if (owner == to)
        return MOVED; /* stopped between the last word and its note */
    if (owner != from) {
        live_fail(r->live, "slot %d is no longer owned by %s; make a new plan", m->slot, m->from);
        return FAILED;
    }
    const struct open_slot *open = open_slots_conflict(&r->open, &r->map, m->slot, from_id, to_id);
    if (open) {
        live_fail(r->live,
                  "slot %d is already migrating %s %s; finish that migration first with its plan or with redis-cli "
                  "--cluster fix",
                  m->slot, open->importing ? "from" : "to", open->other);
        return FAILED;
    }
    if (from >= 0) {
        if (!setslot(r, to, m->slot, "IMPORTING", from_id) ||
            !setslot(r, from, m->slot, "MIGRATING", to_id))
            return FAILED;
        enum outcome how = move_keys(r, m->slot, from, to);
        if (how != MOVED)
            return how;
    }
    return hand_over(r, m->slot, from, to) ? MOVED : FAILED;
}

static void note_done(struct running *r, const struct planned_move *m)
{
    fprintf(r->journal, "done %d\n", m->slot);
    if (fflush(r->journal) != 0)
        live_fail(r->live, "%s: %s", r->o->what, strerror(errno));
    r->slots++;
    r->left--;
}

/* ---- the whole ---- */

static bool read_plan(struct running *r)
{
    long line = 0;
    FILE *f = fopen(r->o->what, "r");
    if (!f)
        return complain("%s: %s", r->o->what, strerror(errno)) == 0;
    bool ok = planfile_read(f, &r->plan, &line);
    (void)fclose(f);
    if (!ok)
        (void)complain("%s, line %ld: not an ouro-slots plan", r->o->what, line);
    for (int i = 0; i < r->plan.moves_n; i++)
        r->left += !r->plan.moves[i].done;
    return ok;
}

static int work_off(struct running *r)
{
    for (int i = 0; i < r->plan.moves_n && !stopped && !live_error(r->live); i++) {
        if (r->plan.moves[i].done)
            continue;
        if (move_slot(r, &r->plan.moves[i]) == MOVED)
            note_done(r, &r->plan.moves[i]);
        tell(r, false);
    }
    tell(r, true);
    if (live_error(r->live))
        return complain("%s; progress has been saved%s", live_error(r->live),
                        strstr(live_error(r->live), "make a new plan") ? "" : ", run the command again to resume");
    if (r->left && !r->o->json)
        printf("stopped; run the command again to resume\n");
    return 0;
}

/* Connects to the node that the options name, or else to the first of the plan's nodes that answers. */
static bool connect_to_one(struct running *r)
{
    bool given = r->o->server.address_given;
    for (int i = 0; i < (given ? 1 : r->plan.seeds_n); i++) {
        live_close(r->live);
        slot_map_done(&r->map);
        slot_map_init(&r->map);
        r->seed = *r->o;
        if (!given) {
            (void)snprintf(r->seed.server.host, sizeof(r->seed.server.host), "%s", r->plan.seeds[i].host);
            r->seed.server.port = r->plan.seeds[i].port;
        }
        r->live = live_open(&r->seed, &r->map);
        if (!live_error(r->live) && !live_is_cluster(r->live))
            live_fail(r->live, "%s:%d is not a cluster node", r->seed.server.host, r->seed.server.port);
        if (!live_error(r->live))
            return open_slots_find(r->live, &r->map, &r->open);
    }
    return false;
}

static int connect_and_work(struct running *r)
{
    if (!connect_to_one(r))
        return complain("%s", live_error(r->live));
    r->journal = fopen(r->o->what, "a");
    if (!r->journal)
        return complain("%s: %s", r->o->what, strerror(errno));
    struct sigaction act = { .sa_handler = on_stop };
    (void)sigaction(SIGINT, &act, NULL);
    (void)sigaction(SIGTERM, &act, NULL);
    r->begun = clock_monotonic_us();
    int code = work_off(r);
    (void)fclose(r->journal);
    return code;
}

static int report_dry_run(const struct running *r)
{
    if (!r->o->json)
        return printf("%d of %d slots are left to move\n", r->left, r->plan.moves_n) < 0;
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_int(&j, "slots_left", r->left);
    json_int(&j, "slots_total", r->plan.moves_n);
    json_end_object(&j);
    json_print(&j, stdout);
    return 0;
}

int cmd_run(const struct options *o)
{
    struct running *r = mem_zalloc(sizeof(*r));
    r->o = o;
    slot_map_init(&r->map);
    int code = 1;
    if (read_plan(r)) {
        if (o->dry_run)
            code = report_dry_run(r);
        else
            code = connect_and_work(r);
    }
    live_close(r->live);
    open_slots_done(&r->open);
    planfile_done(&r->plan);
    slot_map_done(&r->map);
    mem_free(r);
    return code;
}
