/* ouro-slots run: moves the slots of a plan file, and appends a line to the file for each slot that has moved. */
#include <errno.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "mover.h"
#include "tools/slots/analyze/planfile.h"
#include "tools/slots/commands.h"

struct running {
    struct options o; /* with the address of the node that answered */
    struct planfile plan;
    struct fleet *fleet;
    struct mover *mover;
    FILE *journal;
    double told;
    int slots, left; /* done in this run, and still to do */
};

static void report(struct running *r, const char *result)
{
    const struct mover *v = r->mover;
    double seconds = progress_now() - v->started, keys = v->keys + v->copied.keys;
    double rate = seconds > 0 ? keys / seconds : 0;
    if (!r->o.json) {
        if (!result) {
            progress_bar(r->slots + v->copied.slots, r->slots + r->left, "%d slots left, %.0f keys, %.0f keys/s",
                         r->left, keys, rate);
            return;
        }
        progress_step("%d slots moved, %d left, %.0f keys, %.0f keys/s, %.0f s", r->slots, r->left, keys, rate,
                      seconds);
        return;
    }
    if (!result && progress_now() - r->told < 0.5)
        return;
    r->told = progress_now();
    struct json j = JSON_INIT;
    if (result)
        progress_result(&j, result);
    else
        json_object(&j, NULL);
    json_number(&j, "slots_done", r->slots);
    json_number(&j, "slots_left", r->left);
    json_number(&j, "keys", keys);
    json_number(&j, "keys_per_second", rate);
    json_number(&j, "seconds", seconds);
    json_end_object(&j);
    json_print(&j, stdout);
    (void)fflush(stdout);
}

static void on_progress(struct mover *v)
{
    report(v->context, NULL);
}

static void on_moved(struct mover *v, int slot)
{
    struct running *r = v->context;
    if (fprintf(r->journal, "done %d\n", slot) < 0 || fflush(r->journal) != 0)
        (void)fleet_fail(r->fleet, "%s: %s", r->o.what, strerror(errno));
    r->slots++;
    r->left--;
}

/* A master that has failed over is represented by its successor. */
static struct member *shard_of(const struct fleet *f, const char *id)
{
    struct member *m = fleet_by_id(f, id);
    return m ? member_shard(m) : NULL;
}

static bool check_move(struct fleet *f, const struct planned_move *planned, const struct transfer *t)
{
    if (!t->to || !t->to->reachable || t->to->replica)
        return fleet_fail_as(
            f, FAILURE_OUTDATED_PLAN,
            "the target of slot %d, %s, is not a reachable master; make a new plan or restore the node", t->slot,
            planned->to);
    if (f->owner[t->slot] == t->to)
        return true;
    if (f->owner[t->slot] != t->from || (!t->from && strcmp(planned->from, "-") != 0))
        return fleet_fail_as(f, FAILURE_OUTDATED_PLAN, "slot %d is no longer owned by %s; make a new plan", t->slot,
                             planned->from);
    if (t->from && !t->from->reachable)
        return member_failed(t->from);
    for (int i = 0; i < f->marks_n; i++) {
        const struct slot_mark *k = &f->marks[i];
        if (k->slot == t->slot &&
            (k->at != (k->importing ? t->to : t->from) || k->peer != (k->importing ? t->from : t->to)))
            return fleet_fail(f, "slot %d is already migrating %s %s; finish that with its plan or 'ouro-slots fix'",
                              t->slot, k->importing ? "from" : "to", k->peer ? k->peer->id : "an unknown node");
    }
    return true;
}

/* Lists the moves that are left. A slot may have arrived just before an earlier run was killed. */
static int list_moves(struct running *r, struct transfer *list)
{
    struct fleet *f = r->fleet;
    int n = 0;
    for (int i = 0; i < r->plan.moves_n && !fleet_error(f); i++) {
        const struct planned_move *m = &r->plan.moves[i];
        struct transfer t = { m->slot, shard_of(f, m->from), shard_of(f, m->to) };
        if (m->done || !check_move(f, m, &t))
            continue;
        if (f->owner[t.slot] != t.to)
            list[n++] = t;
        else if (!fleet_slot_is_open(f, t.slot) || repair_slot(r->mover, t.slot))
            on_moved(r->mover, t.slot);
    }
    return n;
}

static int work_off(struct running *r)
{
    struct fleet *f = r->fleet;
    struct mover *v = r->mover = mover_new(f);
    v->stops_within_slot = true;
    v->on_progress = on_progress;
    v->on_moved = on_moved;
    v->context = r;
    struct transfer *list = mem_alloc(SLOTS * sizeof(*list));
    if (fleet_lock(f) && fleet_wait(f, r->o.wait_s, fleet_is_quiet, NULL)) {
        fleet_refresh(f);
        int n = list_moves(r, list);
        if (n && !fleet_error(f) && fleet_loads(f, v->loads) && mover_check_memory(v, list, n))
            (void)mover_run(v, list, n);
    }
    mem_free(list);
    bool stopped = f->interrupted, failed = fleet_error(f) && !stopped;
    report(r, failed ? "failed" : r->left ? "stopped" : "done");
    if (failed)
        return complain("%s; progress has been saved%s", f->error,
                        f->failure == FAILURE_OUTDATED_PLAN ? "" : ", run the command again to resume");
    if (r->left)
        progress_step("stopped; run the command again to resume");
    return 0;
}

/* Connects to the node that the options name, or else to the first of the plan's nodes that answers. */
static bool connect_to_one(struct running *r)
{
    bool given = r->o.server.address_given;
    for (int i = 0; i < (given ? 1 : r->plan.seeds_n); i++) {
        if (!given) {
            (void)snprintf(r->o.server.host, sizeof(r->o.server.host), "%s", r->plan.seeds[i].host);
            r->o.server.port = r->plan.seeds[i].port;
        }
        fleet_free(r->fleet);
        r->fleet = fleet_new(&r->o);
        if (fleet_open(r->fleet))
            return true;
    }
    return false;
}

static int connect_and_work(struct running *r)
{
    progress_start(&r->o, false);
    if (!connect_to_one(r))
        return complain("%s", r->fleet->error);
    r->journal = fopen(r->o.what, "a");
    if (!r->journal)
        return complain("%s: %s", r->o.what, strerror(errno));
    /* A new line must not continue what a crash left of the last one. */
    bool ready =
        ftruncate(fileno(r->journal), r->plan.size) == 0 && (!r->plan.lacks_newline || fputc('\n', r->journal) != EOF);
    int code = ready ? work_off(r) : complain("%s: %s", r->o.what, strerror(errno));
    (void)fclose(r->journal);
    return code;
}

static bool read_plan(struct running *r)
{
    long line = 0;
    FILE *f = fopen(r->o.what, "r");
    if (!f)
        return complain("%s: %s", r->o.what, strerror(errno)) == 0;
    bool ok = planfile_read(f, &r->plan, &line);
    (void)fclose(f);
    if (!ok)
        (void)complain("%s, line %ld: not an ouro-slots plan%s", r->o.what, line,
                       r->plan.is_utf16 ? "; it is in UTF-16, so save it as UTF-8" : "");
    for (int i = 0; i < r->plan.moves_n; i++)
        r->left += !r->plan.moves[i].done;
    return ok;
}

static int report_dry_run(const struct running *r)
{
    if (!r->o.json)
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
    r->o = *o;
    r->o.by = BY_MEMORY;
    r->told = progress_now();
    int code = !read_plan(r) ? 1 : o->dry_run ? report_dry_run(r) : connect_and_work(r);
    mem_free(r->mover);
    fleet_free(r->fleet);
    planfile_done(&r->plan);
    mem_free(r);
    return code;
}
