/* ouro-slots plan: a dry run with a picture before and after. */
#include <errno.h>
#include <unistd.h>

#include "common/json.h"
#include "common/memory/alloc.h"
#include "keyfile.h"
#include "picture.h"
#include "plan.h"
#include "planfile.h"
#include "survey.h"
#include "tools/slots/commands.h"

enum { LIMIT_TEXT_MAX = 400 };

struct planning {
    const struct options *o;
    struct slot_map map;
    struct plan plan;
};

static bool read_table(struct planning *p)
{
    FILE *f = fopen(p->o->what, "r");
    struct sheet_report said = SHEET_REPORT_INIT;
    if (!f)
        return complain("%s: %s", p->o->what, strerror(errno)) == 0;
    bool ok = slotfile_read(f, &p->o->input, &p->map, &said);
    (void)fclose(f);
    sheet_report_print(&said, p->o->what);
    return ok;
}

/* Planning goes on: the plan that began a move may be at hand. */
static void warn_of_open_slots(const struct fleet *f)
{
    for (const struct slot_mark *mark = f->marks; mark && mark < f->marks + f->marks_n; mark++)
        if (mark->importing)
            (void)complain("warning: slot %d is migrating from %s to %s, and both have its keys. To finish the "
                           "migration, rerun the plan that started it or run ouro-slots fix",
                           mark->slot, mark->peer ? mark->peer->id : "an unknown node", mark->at->id);
}

static bool read_cluster(struct planning *p)
{
    struct fleet *f = survey_open(p->o, &p->map);
    if (f->group)
        (void)fleet_fail(f, "%s is not a cluster node", p->o->what);
    warn_of_open_slots(f);
    EACH_MEMBER(f, m)
        if (m->reachable && !m->replica && !(info_find(m->info, "used_memory") && info_find(m->info, "maxmemory")))
            (void)fleet_fail(f, "%s: INFO does not report used_memory and maxmemory", m->address);
    bool ok = !fleet_error(f) && fleet_loads(f, p->map.loads);
    if (!ok)
        (void)complain("%s", fleet_error(f));
    fleet_free(f);
    return ok;
}

/* ---- results ---- */

/* Writes the reason why the result is not even; empty if it is. */
static void describe_limit(const struct planning *p, char *text, size_t size)
{
    const struct plan *plan = &p->plan;
    double total = 0;
    for (int s = 0; s < SLOTS; s++)
        total += p->map.loads[s].of[p->o->by];
    text[0] = '\0';
    if (plan->limit == PLANNER_LARGE_SLOT)
        (void)snprintf(text, size,
                       "slot %d alone has %.0f%% of the total, and a slot cannot be split. To find its key or hash "
                       "tag, run `ouro-slots analyze --by %s`",
                       plan->limit_slot, 100 * p->map.loads[plan->limit_slot].of[p->o->by] / total,
                       metric_names[p->o->by]);
    else if (plan->limit == PLANNER_NO_MEMORY)
        (void)snprintf(text, size, "%s:%d cannot receive more slots without exceeding %.0f%% of its maxmemory",
                       p->map.masters[plan->limit_master].host, p->map.masters[plan->limit_master].port,
                       PLANNER_FILL * 100);
}

static void report_text(const struct planning *p)
{
    const struct plan *plan = &p->plan;
    bool colour = !p->o->no_color && isatty(STDOUT_FILENO);
    printf("before (by %s): the most loaded master is at %.2f times the mean\n", metric_names[p->o->by], plan->before);
    picture_bars(stdout, &p->map, p->map.owner, p->o->by);
    if (p->o->map)
        picture_text(stdout, &p->map, p->map.owner, p->o->by, colour);
    printf("after: the most loaded master is at %.2f times the mean\n", plan->after);
    picture_bars(stdout, &p->map, plan->owner, p->o->by);
    if (p->o->map)
        picture_text(stdout, &p->map, plan->owner, p->o->by, colour);
    char memory[METRIC_TEXT_MAX];
    printf("\n%d slot%s to move: %.0f key%s, %s\n", PLURAL(plan->moves_n), PLURAL(plan->moved_load.of[BY_KEYS]),
           metric_format(memory, BY_MEMORY, plan->moved_load.of[BY_MEMORY]));
    printf("the best possible balance is at least %.4f times the mean; this plan is %.1f%% above that\n", plan->bound,
           (plan->after / plan->bound - 1) * 100);
    char limit[LIMIT_TEXT_MAX];
    describe_limit(p, limit, sizeof(limit));
    if (limit[0])
        puts(limit);
    if (plan->moves_n && !p->o->out)
        printf("nothing was moved; --out FILE writes the plan for `ouro-slots run FILE`\n");
}

static void json_masters(struct json *j, const struct planning *p)
{
    double *before = mem_alloc((size_t)p->map.masters_n * sizeof(*before));
    double *after = mem_alloc((size_t)p->map.masters_n * sizeof(*after));
    (void)loads_by_master(&p->map, p->map.owner, p->o->by, before);
    (void)loads_by_master(&p->map, p->plan.owner, p->o->by, after);
    json_array(j, "masters");
    for (int i = 0; i < p->map.masters_n; i++) {
        json_object(j, NULL);
        json_str(j, "id", p->map.masters[i].id);
        json_str(j, "host", p->map.masters[i].host);
        json_number(j, "port", p->map.masters[i].port);
        json_number(j, "before", before[i]);
        json_number(j, "after", after[i]);
        json_end_object(j);
    }
    json_end_array(j);
    mem_free(before);
    mem_free(after);
}

static void report_json(const struct planning *p)
{
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "by", metric_names[p->o->by]);
    json_number(&j, "before", p->plan.before);
    json_number(&j, "after", p->plan.after);
    json_number(&j, "bound", p->plan.bound);
    json_number(&j, "above_bound", p->plan.after / p->plan.bound - 1);
    json_number(&j, "moved_keys", p->plan.moved_load.of[BY_KEYS]);
    json_number(&j, "moved_bytes", p->plan.moved_load.of[BY_MEMORY]);
    char limit[LIMIT_TEXT_MAX];
    describe_limit(p, limit, sizeof(limit));
    if (limit[0])
        json_str(&j, "limit", limit);
    json_masters(&j, p);
    json_array(&j, "moves");
    for (int i = 0; i < p->plan.moves_n; i++) {
        const struct move *m = &p->plan.moves[i];
        json_object(&j, NULL);
        json_number(&j, "slot", m->slot);
        if (m->from >= 0)
            json_str(&j, "from", p->map.masters[m->from].id);
        json_str(&j, "to", p->map.masters[m->to].id);
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
}

static int write_files(const struct planning *p)
{
    if (p->o->svg) {
        FILE *f = open_for_writing(p->o->svg);
        if (!f)
            return 1;
        char title[160];
        (void)snprintf(title, sizeof(title), "%.100s: %d slot%s to move", p->o->what, PLURAL(p->plan.moves_n));
        picture_svg(f, &p->map, p->plan.owner, p->o->by, title);
        if (fclose(f) != 0)
            return complain("%s: could not be written", p->o->svg);
    }
    if (!p->o->out)
        return 0;
    if (!p->o->live)
        return complain("--out requires a live cluster; a plan computed from a table cannot be run");
    FILE *f = open_for_writing(p->o->out);
    if (!f)
        return 1;
    int r = planfile_write(f, &p->map, &p->plan, p->o->server.host, p->o->server.port);
    if (fclose(f) != 0 || r < 0)
        return complain("%s: could not be written", p->o->out);
    if (!p->o->json)
        printf("ouro-slots run %s    # executes this plan\n", p->o->out);
    return 0;
}

int cmd_plan(const struct options *o)
{
    struct planning *p = mem_zalloc(sizeof(*p));
    p->o = o;
    slot_map_init(&p->map);
    int code = 1;
    if (o->live ? read_cluster(p) : read_table(p)) {
        plan_make(&p->map, o->by, o->within, &p->plan);
        if (o->json)
            report_json(p);
        else
            report_text(p);
        code = write_files(p);
        plan_done(&p->plan);
    }
    slot_map_done(&p->map);
    mem_free(p);
    return code;
}
