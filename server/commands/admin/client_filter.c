/* The options of CLIENT LIST and CLIENT KILL (see client_filter.h): those of Redis 7.2 and 7.4, and of Valkey 9. */
#include "server/commands/admin/client_filter.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/arena.h"
#include "common/num.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl.h"
#include "server/clients/client.h"

enum { CLASS_MASTER = CLIENT_CLASSES }; /* follows the CLIENT_CLASS_* values */

/* ---- values: each parser fills in the condition, or returns false after an error reply ---- */

/* The value at argv[i]. `name` is the option as shown in errors, including "NOT-". */
struct option_value {
    struct call *c;
    int i;
    const char *name;
    bool negated;
};

static bool take_text(const struct option_value *v, struct client_condition *ret)
{
    ret->text = v->c->argv[v->i];
    return true;
}

static bool take_type(const struct option_value *v, struct client_condition *ret)
{
    static const struct {
        const char *name;
        int type;
    } types[] = { { "normal", CLIENT_CLASS_NORMAL }, { "slave", CLIENT_CLASS_REPLICA },
                  { "replica", CLIENT_CLASS_REPLICA }, { "pubsub", CLIENT_CLASS_PUBSUB },
                  { "master", CLASS_MASTER }, { "primary", CLASS_MASTER } };
    for (size_t k = 0; k < sizeof(types) / sizeof(*types); k++) {
        if (!arg_is(v->c, v->i, types[k].name))
            continue;
        ret->number = types[k].type;
        return true;
    }
    struct bytes type = v->c->argv[v->i];
    resp_errorf(v->c->w, "ERR Unknown client type '%.*s'", (int)type.n, type.p);
    return false;
}

static bool take_user(const struct option_value *v, struct client_condition *ret)
{
    struct bytes name = v->c->argv[v->i];
    ret->user = acl_find(node_acl(v->c->node), name);
    if (!ret->user)
        resp_errorf(v->c->w, "ERR No such user '%.*s'", (int)name.n, name.p);
    return ret->user != NULL;
}

static bool take_number(const struct option_value *v, int64_t *ret_n)
{
    if (num_parse_i64(v->c->argv[v->i], ret_n))
        return true;
    resp_errorf(v->c->w, "ERR %s is not an integer or out of range", v->name);
    return false;
}

static bool take_db(const struct option_value *v, struct client_condition *ret)
{
    if (!take_number(v, &ret->number))
        return false;
    int last = ks_databases(v->c->ks) - 1;
    if (ret->number >= 0 && ret->number <= last)
        return true;
    resp_errorf(v->c->w, "ERR %s number should be between 0 and %d", v->name, last);
    return false;
}

static bool take_seconds(const struct option_value *v, struct client_condition *ret)
{
    if (!take_number(v, &ret->number))
        return false;
    if (ret->number < 1)
        resp_errorf(v->c->w, "ERR %s should be greater than 0", v->name);
    return ret->number >= 1;
}

/* Parses letters that must all be in `known`. A client matches if it has all of them. */
static bool take_letters(const struct option_value *v, const char *known, const char *what,
                         struct client_condition *ret)
{
    struct bytes text = ret->text = v->c->argv[v->i];
    size_t fine = 0;
    while (fine < text.n && text.p[fine] && strchr(known, text.p[fine]))
        fine++;
    if (fine == text.n)
        return true;
    resp_errorf(v->c->w, "ERR Unknown %s found in the %s filter: %.*s", what, v->negated ? v->name : "provided",
                (int)text.n, text.p);
    return false;
}

static bool take_flags(const struct option_value *v, struct client_condition *ret)
{
    /* includes flags of newer servers, which no client has */
    return take_letters(v, "ABEIMNOPRSTUbcdeirtux", "flags", ret);
}

static bool take_capa(const struct option_value *v, struct client_condition *ret)
{
    return take_letters(v, "r", "capa", ret);
}

/* ---- conditions ---- */

static bool is_text(const char *text, const struct client_condition *o)
{
    return text && bytes_eq(o->text, bytes_of_str(text));
}

static bool has_letters(const char *letters, const struct client_condition *o)
{
    for (size_t i = 0; i < o->text.n; i++)
        if (!strchr(letters, o->text.p[i]))
            return false;
    return true;
}

/* The master link matches only TYPE master, so that CLIENT KILL TYPE normal does not interrupt replication. */
static int type_of(const struct client *client)
{
    return client_is_master(client) ? CLASS_MASTER : client_class(client);
}

static bool holds(enum client_filter_by by, const struct client_condition *o, struct client *client, msec_t now)
{
    char letters[CLIENT_LETTERS];
    switch (by) {
    case FILTER_TYPE: return o->number == type_of(client);
    case FILTER_USER: return client->user == o->user;
    case FILTER_ADDR: return is_text(client_peer_name(client), o);
    case FILTER_LADDR: return is_text(client_local_name(client), o);
    case FILTER_IP: return bytes_eq(o->text, conn_name_host(client_peer_name(client)));
    case FILTER_NAME: return is_text(client->name, o);
    case FILTER_LIB_NAME: return is_text(client->lib_name, o);
    case FILTER_LIB_VER: return is_text(client->lib_ver, o);
    case FILTER_DB: return db_id(client->db) == o->number;
    case FILTER_FLAGS: client_flag_letters(client, letters); return has_letters(letters, o);
    case FILTER_CAPA: return has_letters(client->capabilities & CAPABLE_OF_REDIRECT ? "r" : "", o);
    case FILTER_MAXAGE: return (now - client->created) / 1000 >= o->number;
    case FILTER_IDLE: return (now - client->last_active) / 1000 >= o->number;
    case FILTERS_N: break;
    }
    return false;
}

/* ---- options ---- */

static const struct option {
    const char *name; /* as errors show it */
    bool (*take)(const struct option_value *, struct client_condition *ret);
    bool has_not;
} options[FILTERS_N] = {
    [FILTER_TYPE] = { "TYPE", take_type, true },
    [FILTER_USER] = { "USER", take_user, true },
    [FILTER_ADDR] = { "ADDR", take_text, true },
    [FILTER_LADDR] = { "LADDR", take_text, true },
    [FILTER_IP] = { "IP", take_text, true },
    [FILTER_NAME] = { "NAME", take_text, true },
    [FILTER_LIB_NAME] = { "LIB-NAME", take_text, true },
    [FILTER_LIB_VER] = { "LIB-VER", take_text, true },
    [FILTER_DB] = { "DB", take_db, true },
    [FILTER_FLAGS] = { "FLAGS", take_flags, true },
    [FILTER_CAPA] = { "CAPA", take_capa, true },
    [FILTER_MAXAGE] = { "maxage", take_seconds, false },
    [FILTER_IDLE] = { "idle", take_seconds, false },
};

/* The word argv[i] without a NOT- in front. */
static struct bytes option_word(const struct call *c, int i, bool *ret_negated)
{
    static const struct bytes not_ = BYTES("NOT-");
    struct bytes word = c->argv[i];
    *ret_negated = word.n > not_.n && bytes_is(bytes_of(word.p, not_.n), "not-");
    return *ret_negated ? bytes_of(word.p + not_.n, word.n - not_.n) : word;
}

/* Returns FILTERS_N if the option is unknown. */
static int find_condition(const struct call *c, int i, bool *ret_negated)
{
    struct bytes word = option_word(c, i, ret_negated);
    int by = 0;
    while (by < FILTERS_N && (!bytes_is(word, options[by].name) || (*ret_negated && !options[by].has_not)))
        by++;
    return by;
}

bool client_filter_is_option(const struct call *c, int i)
{
    bool negated;
    return arg_is(c, i, "id") || arg_is(c, i, "not-id") || arg_is(c, i, "skipme") ||
           find_condition(c, i, &negated) != FILTERS_N;
}

static bool parse_condition(struct call *c, int i, struct client_filter *f)
{
    bool negated;
    int by = find_condition(c, i, &negated);
    if (by == FILTERS_N) {
        reply_syntax_error(c);
        return false;
    }
    char name[16];
    snprintf(name, sizeof(name), "%s%s", negated ? "NOT-" : "", options[by].name);
    struct client_condition *condition = &f->by[by][negated];
    *condition = (struct client_condition){ 0 };
    f->given[negated] |= 1u << by;
    return options[by].take(&(struct option_value){ c, i + 1, name, negated }, condition);
}

/* Parses one or more IDs. Returns their number, or 0 after an error reply. */
static int parse_ids(struct call *c, int i, struct client_ids *ids)
{
    int n = 0;
    if (!ids->v)
        ids->v = arena_array(c->arena, (size_t)c->argc, sizeof(*ids->v));
    ids->set = true;
    for (int64_t id; i + n < c->argc && num_parse_i64(c->argv[i + n], &id) && id > 0; n++)
        ids->v[ids->n++] = (uint64_t)id;
    int64_t wrong;
    if (n > 0 && (i + n == c->argc || !num_parse_i64(c->argv[i + n], &wrong)))
        return n;
    reply_error(c, "ERR client-id should be greater than 0");
    return 0;
}

static int compare_ids(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return x < y ? -1 : x > y;
}

bool client_filter_parse(struct call *c, int from, struct client_filter *f)
{
    int step = 2;
    for (int i = from; i < c->argc; i += step) {
        step = 2;
        if (i + 1 == c->argc) {
            reply_syntax_error(c);
            return false;
        }
        if (arg_is(c, i, "id") || arg_is(c, i, "not-id")) {
            step = 1 + parse_ids(c, i + 1, &f->ids[arg_is(c, i, "not-id")]);
            if (step == 1)
                return false;
        } else if (arg_is(c, i, "skipme") && (arg_is(c, i + 1, "yes") || arg_is(c, i + 1, "no"))) {
            f->skip_me = arg_is(c, i + 1, "yes");
        } else if (!parse_condition(c, i, f)) {
            return false;
        }
    }
    for (int k = 0; k < 2; k++)
        if (f->ids[k].n > 1)
            qsort(f->ids[k].v, f->ids[k].n, sizeof(*f->ids[k].v), compare_ids);
    return true;
}

bool client_filter_chooses(const struct client_filter *f, struct client *client, msec_t now)
{
    for (int negated = 0; negated < 2; negated++) {
        const struct client_ids *ids = &f->ids[negated];
        bool named = ids->n && bsearch(&client->id, ids->v, ids->n, sizeof(*ids->v), compare_ids);
        if (ids->set && named == negated)
            return false;
        for (unsigned given = f->given[negated]; given; given &= given - 1) {
            enum client_filter_by by = (enum client_filter_by)__builtin_ctz(given);
            if (holds(by, &f->by[by][negated], client, now) == negated)
                return false;
        }
    }
    return true;
}

struct list_node *client_filter_skip(const struct client_filter *f, struct list_node *from, const struct list_node *end)
{
    if (!(f->given[0] & 1u << FILTER_TYPE))
        return from;
    int64_t type = f->by[FILTER_TYPE][0].number;
    while (from != end && type_of(LIST_ITEM(from, struct client, all)) != type)
        from = from->next;
    return from;
}
