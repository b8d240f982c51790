/* Reports of the nodes without slots (see reports.h). */
#include "server/gateway/classes/reports.h"

#include <stdio.h>

#include "common/memory/alloc.h"
#include "server/gateway/identity.h"
#include "server/gateway/merge.h"

enum { KEPT_US = 10 * 1000 * 1000 }; /* INFO uses a report of this age if the node is slow. */

struct report {
    struct list_node in_all;
    struct gateway_classes *all;
    char node[NODE_ID_SIZE];
    struct client *asker;            /* a stand-in, while a request is in flight */
    struct gateway_channel *channel; /* likewise */
    usec_t asked_at;                 /* classes_running_us */
    usec_t answered_at;              /* monotonic */
    bool with_users;
    bool was_slow;
    struct buf reply; /* empty if the request has failed */
};

#define EACH_REPORT(all, r)                                                                                            \
    for (struct report * (r) = (struct report *)list_first(&(all)->reports); (r);                                      \
         (r) = (struct report *)list_next(&(all)->reports, &(r)->in_all))

static struct report *find(const struct gateway_classes *all, const char *node, bool with_users)
{
    EACH_REPORT(all, r)
    if (r->with_users == with_users && strcmp(r->node, node) == 0)
        return r;
    return NULL;
}

/* Every Ouro node may have a gateway, because a Unix socket is not announced. Only Ouro nodes send load metrics. */
static bool has_report(struct node *node, const struct cluster_node_view *v)
{
    if (v->slots || (v->flags & CLUSTER_NODE_MYSELF) || !classes_is_reachable(v))
        return false;
    const struct cluster *cluster = classes_cluster(node);
    struct cluster_figures f;
    return cluster_figures(cluster, cluster_find(cluster, bytes_of_str(v->name)), &f);
}

static bool is_younger(const struct report *r, usec_t age_us)
{
    return r->reply.n && classes_now(r->all->node) - r->answered_at < age_us;
}

static bool is_overdue(const struct report *r)
{
    return r->channel && classes_running_us(r->all) - r->asked_at >= (usec_t)REPLICA_PATIENCE_MS * 1000;
}

/* ---- asking ---- */

static void end_request(struct report *r)
{
    r->all->reports_in_flight -= r->channel != NULL;
    gateway_channel_free(r->channel);
    gateway_identity_client_free(r->asker);
    r->channel = NULL;
    r->asker = NULL;
}

static void on_answer(void *ctx, const struct gateway_answer *a)
{
    struct report *r = ctx;
    struct gateway_classes *all = r->all;
    bool is_valid = a->outcome == GATEWAY_REPLIED && !token_is_error(a->reply);
    buf_clear(&r->reply);
    if (is_valid)
        (void)buf_append(&r->reply, a->reply);
    r->answered_at = classes_now(all->node);
    r->was_slow = classes_running_us(all) - r->asked_at > (usec_t)PROMPT_MS * 1000;
    end_request(r);
    if (reports_are_expected(all))
        return;
    LIST_EACH(&all->awaiting_reports, at)
        wait_wake(LIST_ITEM(at, struct wait, in_queue));
}

static struct report *ask(struct client *c, const char *node, bool with_users)
{
    struct gateway_classes *all = node_classes(c->node);
    struct report *r = find(all, node, with_users);
    if (!r) {
        r = mem_alloc(sizeof(*r));
        *r = (struct report){ .all = all, .with_users = with_users, .reply = BUF_INIT(BUF_UNLIMITED) };
        (void)snprintf(r->node, sizeof(r->node), "%s", node);
        list_push_back(&all->reports, &r->in_all);
    }
    if (r->channel)
        return r;
    r->asker = classes_new_stand_in(c);
    if (!r->asker)
        return r;
    r->channel = gateway_channel_new(r->asker, NULL, NULL);
    r->asked_at = classes_running_us(all);
    all->reports_in_flight++;
    struct bytes argv[MERGE_INFO_WORDS_MAX];
    const char note = NOTE_RUN;
    const struct gateway_ask request = { .node = r->node,
                                         .argc = merge_info_request(with_users, argv),
                                         .argv = argv,
                                         .note = bytes_of(&note, 1),
                                         .flags = GATEWAY_UNCHECKED,
                                         .done = on_answer,
                                         .ctx = r };
    gateway_ask(r->channel, &request);
    return r;
}

void reports_ask(struct client *c, bool with_users)
{
    struct cluster_node_view v;
    for (size_t i = 0; classes_view_at(c->node, i, &v); i++)
        if (has_report(c->node, &v))
            (void)ask(c, v.name, with_users);
}

void report_lagging(struct client *c, const char *node)
{
    ask(c, node, false)->asked_at -= (usec_t)REPLICA_PATIENCE_MS * 1000;
}

/* ---- what they say ---- */

bool report_is_overdue(const struct gateway_classes *all, const char *node)
{
    const struct report *plain = find(all, node, false);
    const struct report *with_users = find(all, node, true);
    return (plain && is_overdue(plain)) || (with_users && is_overdue(with_users));
}

bool reports_are_expected(const struct gateway_classes *all)
{
    EACH_REPORT(all, r)
    {
        if (!r->channel || report_is_overdue(all, r->node))
            continue;
        if (r->was_slow && is_younger(r, KEPT_US))
            continue; /* A distant node would delay every INFO, so its previous report is used. */
        return true;
    }
    return false;
}

size_t reports_collect(const struct gateway_classes *all, bool with_users, struct bytes *ret_replies)
{
    size_t n = 0;
    EACH_REPORT(all, r)
    {
        struct cluster_node_view v = classes_view(all->node, r->node);
        if (r->with_users == with_users && is_younger(r, KEPT_US) && has_report(all->node, &v))
            ret_replies[n++] = buf_bytes(&r->reply);
    }
    return n;
}

/* ---- their end ---- */

static void report_free(struct report *r)
{
    end_request(r);
    list_remove(&r->in_all);
    buf_done(&r->reply);
    mem_free(r);
}

void reports_expire(struct gateway_classes *all)
{
    EACH_REPORT(all, r)
    buf_clear(&r->reply);
    all->info_allowance = all->users_allowance = (struct allowance){ 0 };
}

void reports_tick(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->reports, at) {
        struct report *r = LIST_ITEM(at, struct report, in_all);
        if (!r->channel && classes_now(all->node) - r->answered_at >= KEPT_US)
            report_free(r);
    }
}

void reports_free(struct gateway_classes *all)
{
    LIST_EACH_SAFE(&all->reports, at)
        report_free(LIST_ITEM(at, struct report, in_all));
}
