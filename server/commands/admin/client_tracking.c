/* CLIENT TRACKING, CACHING, GETREDIR, TRACKINGINFO. The machinery is server/clients/tracking.c. */
#include "server/commands/admin/client_cmd.h"

#include <limits.h>
#include <stdlib.h>

#include "common/arena.h"
#include "common/assert.h"
#include "server/base/parts.h"
#include "server/clients/tracking.h"
#include "server/commands/data/option_args.h"
#include "server/gateway/classes/classes.h"

struct request {
    int64_t redirect;
    struct option_texts prefixes;
};

enum {
    REDIRECT = 1 << 0,
    PREFIX = 1 << 1,
    BCAST = 1 << 2,
    OPTIN = 1 << 3,
    OPTOUT = 1 << 4,
    NOLOOP = 1 << 5,
    /* These describe the tracking that is already on. */
    HAD_KEYS = 1 << 6,
    HAD_BCAST = 1 << 7,
    HAD_OPTIN = 1 << 8,
    HAD_OPTOUT = 1 << 9,
};

/* A missing client of another gateway is noticed at the first invalidation, which breaks the redirection. */
static bool may_exist(const struct call *c, uint64_t id)
{
    const struct client *local = client_by_id(node_clients(c->node), id);
    return local ? !client_is_session(local) : client_is_gateway(c->client) && gateway_node_of_client(c->node, id);
}

static bool check_redirect(struct option_reader *r)
{
    int64_t id = ((const struct request *)r->target)->redirect;
    return (id > 0 && may_exist(r->context, (uint64_t)id)) ||
           option_fail(r, "ERR The client ID you want redirect to does not exist");
}

static const struct option_row tracking_rows[] = {
    { "REDIRECT", REDIRECT, { OPTION_INTEGER(struct request, redirect) },
      .rejected = { REDIRECT, "ERR A client can only redirect to a single other client" }, .check = check_redirect },
    { "PREFIX", PREFIX, { OPTION_TEXTS(struct request, prefixes) } },
    { "BCAST", BCAST },
    { "OPTIN", OPTIN },
    { "OPTOUT", OPTOUT },
    { "NOLOOP", NOLOOP },
    { NULL },
};
static const struct option_syntax tracking_syntax = { tracking_rows, err_syntax };

#define CANNOT_SWITCH(mode) \
    "ERR You can't switch " mode " before disabling tracking for this client, and then re-enabling it with a " \
    "different mode."

static const struct option_conflict tracking_conflicts[] = {
    { PREFIX, BCAST, "ERR PREFIX option requires BCAST mode to be enabled" },
    { HAD_KEYS | BCAST, 0, CANNOT_SWITCH("BCAST mode on/off") },
    { HAD_BCAST, BCAST, CANNOT_SWITCH("BCAST mode on/off") },
    { BCAST | OPTIN, 0, "ERR OPTIN and OPTOUT are not compatible with BCAST" },
    { BCAST | OPTOUT, 0, "ERR OPTIN and OPTOUT are not compatible with BCAST" },
    { OPTIN | OPTOUT, 0, "ERR You can't specify both OPTIN mode and OPTOUT mode" },
    { HAD_OPTOUT | OPTIN, 0, CANNOT_SWITCH("OPTIN/OPTOUT mode") },
    { HAD_OPTIN | OPTOUT, 0, CANNOT_SWITCH("OPTIN/OPTOUT mode") },
    { 0 },
};

static bool overlap(struct bytes a, struct bytes b)
{
    size_t n = a.n < b.n ? a.n : b.n;
    return memcmp(a.p, b.p, n) == 0;
}

struct candidate {
    struct bytes text;
    int place; /* among those given; -1: the client has it already */
};

static int by_text(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    int order = bytes_cmp(x->text, y->text);
    return order ? order : (x->place > y->place) - (x->place < y->place);
}

/* What the texts above one in the stack of beginnings are, itself included. */
struct beginning {
    const struct candidate *last;
    bool has;  /* one of them is the client's already */
    int first; /* the least place of those given; INT_MAX: none */
};

/* The place of the first prefix given that overlaps with what the client has or with one given later; INT_MAX: none
 * does. Sorted, a text comes right before those that begin with it. So a stack of the beginnings of the current text is
 * all that has to be looked at, however many prefixes there are. */
static int first_overlapping(struct arena *arena, const struct candidate *all, size_t n)
{
    struct beginning *stack = arena_array(arena, n, sizeof(*stack));
    size_t depth = 0;
    int found = INT_MAX;
    for (size_t i = 0; i < n; i++) {
        while (depth && !overlap(stack[depth - 1].last->text, all[i].text))
            depth--;
        struct beginning b = depth ? stack[depth - 1] : (struct beginning){ .first = INT_MAX };
        int place = all[i].place;
        if (b.first < found)
            found = b.first;
        if (place >= 0 && place < found && (b.has || b.first < INT_MAX))
            found = place;
        b.last = &all[i];
        b.has |= place < 0;
        if (place >= 0 && place < b.first)
            b.first = place;
        stack[depth++] = b;
    }
    return found;
}

/* False after an error reply: prefixes of a client may not overlap, and what it has already it may not give again. */
static bool prefixes_fit(struct call *c, const struct request *r)
{
    const struct client_tracking *t = c->client->tracking;
    if (r->prefixes.n == 0)
        return true;
    size_t n = 0, most = (size_t)r->prefixes.n + (t ? t->prefixes.links_n : 0);
    struct candidate *all = arena_array(c->arena, most, sizeof(*all));
    if (t)
        LIST_EACH(&t->prefixes.links, node)
            all[n++] = (struct candidate){ relation_text(LIST_ITEM(node, struct relation_link, in_side)->name), -1 };
    for (int i = 0; i < r->prefixes.n; i++)
        all[n++] = (struct candidate){ r->prefixes.items[i], i };
    qsort(all, n, sizeof(*all), by_text);
    int place = first_overlapping(c->arena, all, n);
    if (place == INT_MAX)
        return true;
    /* Named with it: the first of the client's in the order of their bytes, else the first given later. */
    struct bytes p = r->prefixes.items[place], other = BYTES("");
    const char *what = NULL;
    for (size_t i = 0; i < n && !what; i++)
        if (all[i].place < 0 && overlap(p, all[i].text)) {
            what = "an existing";
            other = all[i].text;
        }
    for (int i = place + 1; i < r->prefixes.n && !what; i++)
        if (overlap(p, r->prefixes.items[i])) {
            what = "another provided";
            other = r->prefixes.items[i];
        }
    ASSERT(what);
    resp_errorf(c->w,
                "ERR Prefix '%.*s' overlaps with %s prefix '%.*s'. Prefixes for a single client must not overlap.",
                (int)p.n, p.p, what, (int)other.n, other.p);
    return false;
}

static uint32_t current_mode(const struct client_tracking *t)
{
    if (!t)
        return 0;
    return (t->o.bcast ? HAD_BCAST : HAD_KEYS) | (t->o.optin ? HAD_OPTIN : 0) | (t->o.optout ? HAD_OPTOUT : 0);
}

void cmd_client_tracking(struct call *c)
{
    struct tracking *t = node_tracking(c->node);
    struct request r = { .prefixes.items = arena_array(c->arena, (size_t)c->argc, sizeof(struct bytes)) };
    struct option_reader options = arg_reader(c, 3, current_mode(c->client->tracking), &r);
    if (!arg_options(&options, &tracking_syntax))
        return;
    if (arg_is(c, 2, "off")) {
        tracking_forget(t, c->client);
        reply_ok(c);
        return;
    }
    if (!arg_is(c, 2, "on")) {
        reply_syntax_error(c);
        return;
    }
    if (!arg_compatible(&options, tracking_conflicts) || !prefixes_fit(c, &r))
        return;
    struct tracking_options o = { .redirect = (uint64_t)r.redirect,
                                  .bcast = options.seen & BCAST,
                                  .optin = options.seen & OPTIN,
                                  .optout = options.seen & OPTOUT,
                                  .noloop = options.seen & NOLOOP };
    tracking_enable(t, c->client, &o);
    for (int i = 0; i < r.prefixes.n; i++)
        tracking_add_prefix(t, c->client, r.prefixes.items[i]);
    if (o.bcast && r.prefixes.n == 0)
        tracking_add_prefix(t, c->client, BYTES("")); /* every key */
    reply_ok(c);
}

void cmd_client_caching(struct call *c)
{
    struct client_tracking *t = c->client->tracking;
    if (!t) {
        reply_error(c, "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT "
                       "mode enabled");
        return;
    }
    bool yes = arg_is(c, 2, "yes");
    if (!yes && !arg_is(c, 2, "no")) {
        reply_syntax_error(c);
        return;
    }
    if (yes && !t->o.optin) {
        reply_error(c, "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
        return;
    }
    if (!yes && !t->o.optout) {
        reply_error(c, "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
        return;
    }
    t->caching = true;
    reply_ok(c);
}

void cmd_client_getredir(struct call *c)
{
    reply_int(c, c->client->tracking ? (int64_t)c->client->tracking->o.redirect : -1);
}

static int by_bytes(const void *a, const void *b)
{
    return bytes_cmp(*(const struct bytes *)a, *(const struct bytes *)b);
}

void cmd_client_trackinginfo(struct call *c)
{
    const struct client_tracking *t = c->client->tracking;
    const char *flags[8];
    int n = 0;
    flags[n++] = t ? "on" : "off";
    if (t && t->o.bcast)
        flags[n++] = "bcast";
    if (t && t->o.optin) {
        flags[n++] = "optin";
        if (t->caching)
            flags[n++] = "caching-yes";
    }
    if (t && t->o.optout) {
        flags[n++] = "optout";
        if (t->caching)
            flags[n++] = "caching-no";
    }
    if (t && t->o.noloop)
        flags[n++] = "noloop";
    if (c->client->flags & CLIENT_TRACKING_BROKEN)
        flags[n++] = "broken_redirect";
    resp_map(c->w, 3);
    resp_bulk_str(c->w, "flags");
    resp_set(c->w, n);
    for (int i = 0; i < n; i++)
        resp_bulk_str(c->w, flags[i]);
    resp_bulk_str(c->w, "redirect");
    reply_int(c, t ? (int64_t)t->o.redirect : -1);
    resp_bulk_str(c->w, "prefixes");
    if (!t) {
        resp_empty_array(c->w);
        return;
    }
    size_t prefixes_n = 0;
    struct bytes *prefixes = arena_array(c->arena, t->prefixes.links_n + 1, sizeof(*prefixes));
    LIST_EACH(&t->prefixes.links, node)
        prefixes[prefixes_n++] = relation_text(LIST_ITEM(node, struct relation_link, in_side)->name);
    qsort(prefixes, prefixes_n, sizeof(*prefixes), by_bytes);
    reply_array(c, (int64_t)prefixes_n);
    for (size_t i = 0; i < prefixes_n; i++)
        reply_bulk(c, prefixes[i]);
}
