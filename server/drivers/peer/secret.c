/* Keeps the secrets of this node current (see secret.h). */
#include "server/drivers/peer/secret_inner.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cluster/cluster.h"
#include "common/log.h"
#include "common/memory/alloc.h"
#include "common/stat_rows.h"
#include "server/base/config.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/acl_user.h"
#include "server/clients/client.h"
#include "server/loop/jobs.h"
#include "server/loop/supervisor.h"
#include "server/request/published.h"

enum { READ_EVERY_MS = 500, LOG_EVERY_MS = 10000 };

bool secret_is_set(const struct node *node)
{
    return node->secret && node->secret->set.n > 0;
}

bool secret_is_configured(const struct node *node)
{
    return secret_is_set(node) && !node->secret->set.is_generated;
}

bool secret_is_required(const struct node *node)
{
    return node->secret && secret_set_is_required(&node->secret->set);
}

bool secret_is_placeholder(const struct node *node)
{
    return node->secret && node->secret->set.has_placeholder;
}

msec_t secret_now(const struct secret *s)
{
    return io_now_monotonic(node_io(s->node)) / 1000;
}

const char *secret_own_id(const struct secret *s)
{
    const struct cluster *cluster = node_published(s->node)->cluster;
    return cluster ? cluster_myid(cluster) : PROOF_UNKNOWN;
}

/* ---- reporting ---- */

void secret_note_rejection(struct secret *s, const char *peer, const char *why)
{
    s->rejections++;
    s->rejected_at = secret_now(s);
    (void)snprintf(s->rejected_peer, sizeof(s->rejected_peer), "%s", peer);
    if (s->rejected_at < s->log_at) {
        s->unlogged++;
        return;
    }
    log_warning("Rejected a link with %s, which has not proven this node's cluster secret: %s (%" PRIu64
                " more rejections since the last such message)",
                peer, why, s->unlogged);
    s->unlogged = 0;
    s->log_at = s->rejected_at + LOG_EVERY_MS;
}

static const char *mode_of(const struct secret *s)
{
    if (s->set.n == 0)
        return "off";
    return s->set.none ? "optional" : "required";
}

void secret_write_info(struct node *node, struct stat_out *out)
{
    const struct secret *s = node->secret;
    if (!s || !node_options(node)->cluster.enabled)
        return;
    FIELD("cluster_secret", TEXT, ONE, "`required`, `optional` with the word `none`, or `off`", mode_of(s));
    if (s->set.n == 0)
        return;
    struct buf fingerprints = BUF_INIT(BUF_UNLIMITED);
    proof_write_fingerprints(&s->set, &fingerprints);
    FIELD("cluster_secret_fingerprints", TEXT, ONE, "Four digits for each secret, by which nodes can be compared",
          buf_cstr(&fingerprints));
    buf_done(&fingerprints);
    if (node_options(node)->cluster.secret_file[0])
        FIELD("cluster_secret_file_status", TEXT, WORST, "`ok`, or `err` while `cluster-secret-file` is unusable",
              s->file_error ? "err" : "ok");
    FIELD("cluster_secret_outdated_links", NUM, SUM, "Outgoing links that have not proven all of this node's secrets",
          secret_links_outdated(s));
    COUNTER("cluster_secret_rejections", NUM, SUM, "ouro_cluster_secret_rejections_total",
            "Links that failed to prove the cluster secret", s->rejections);
    if (s->rejections == 0)
        return;
    FIELD("cluster_secret_last_rejected", TEXT, ONE, "The peer's address on the latest of those links",
          (const char *)s->rejected_peer);
    FIELD("cluster_secret_last_rejected_seconds_ago", SEC, ONE, "The time since then",
          (secret_now(s) - s->rejected_at) / 1000);
}

/* ---- reading ---- */

/* The file is opened by its name each time, so a replaced symbolic link is followed. A pipe could block forever. */
static int read_file(const char *path, struct buf *ret_content)
{
    *ret_content = BUF_INIT(BUF_UNLIMITED);
    if (strcmp(path, "-") == 0 || io_file_kind(path) == IO_FILE_PIPE)
        return -ESPIPE;
    return io_read_file(path, SECRET_FILE_BYTES_MAX, ret_content);
}

static bool binds_other_address(const struct net_config *net)
{
    for (int i = 0; i < net->bind_n; i++) {
        const char *address = net->bind[i] + (net->bind[i][0] == '-');
        if (strcmp(address, "127.0.0.1") != 0 && strcmp(address, "::1") != 0 && strcmp(address, "localhost") != 0)
            return true;
    }
    return false;
}

/* `ouro-slots serve` has a secret for a bus that its operator has not protected, and has not opened with `none`. */
static void add_generated(const struct options *o, struct secret_set *set)
{
    if (!set->n && !set->none && !o->tls.cluster && binds_other_address(&o->net))
        supervisor_protect_bus();
    if (!supervisor_bus_secret()[0])
        return;
    set->is_generated = !set->n;
    (void)secret_set_add(set, bytes_of_str(supervisor_bus_secret()));
}

/* `result` and `content` come from read_file. Returns NULL, or what is wrong with the file. */
static const char *combine(const struct options *o, int result, struct bytes content, struct secret_set *ret_set)
{
    *ret_set = (struct secret_set){ 0 };
    (void)secret_set_add_words(ret_set, bytes_of_str(o->cluster.secret)); /* Its row has checked it. */
    const char *error = NULL;
    if (o->cluster.secret_file[0])
        error = result < 0 ? strerror(-result) : secret_set_add_file(ret_set, content);
    if (!error)
        add_generated(o, ret_set);
    return error;
}

static bool opens_protected_bus(const struct options *o, const struct secret_set *set)
{
    return o->cluster.enabled && o->cluster.bus_protected_mode && !o->tls.cluster && !secret_set_is_required(set);
}

static const char placeholder_error[] = "the cluster secret is a placeholder that is easy to guess. Replace it with "
                                        "the output of 'openssl rand -hex 32'";

static int read_secrets(struct node *node, bool allows_placeholder, const char **ret_error)
{
    const struct options *o = node_options(node);
    struct buf content = BUF_INIT(BUF_UNLIMITED);
    int result = o->cluster.secret_file[0] ? read_file(o->cluster.secret_file, &content) : 0;
    struct secret_set set;
    const char *error = combine(o, result, buf_bytes(&content), &set);
    buf_done(&content);
    if (error) {
        *ret_error = config_error("cannot use cluster-secret-file %s: %s", o->cluster.secret_file, error);
        return -EINVAL;
    }
    if (opens_protected_bus(o, &set)) {
        *ret_error = "cluster-bus-port-protected-mode is yes, but nothing protects the cluster bus. Set cluster-secret "
                     "without the word none, or set tls-cluster yes";
        return -EINVAL;
    }
    if (o->cluster.enabled && set.has_placeholder && !allows_placeholder) {
        *ret_error = placeholder_error;
        return -EINVAL;
    }
    node->secret->next = set;
    return 0;
}

/* A node that has a placeholder may keep it, because it needs it while the cluster changes to a real secret. */
int secret_prepare(struct node *node, struct call *call, const char **ret_error)
{
    (void)call;
    return read_secrets(node, secret_is_placeholder(node), ret_error);
}

static void put_in_effect(struct secret *s)
{
    if (!node_options(s->node)->cluster.enabled || secret_set_equal(&s->set, &s->next))
        return;
    s->set = s->next;
    if (s->set.n == 0)
        log_warning("This node no longer has a cluster secret, so any node that reaches its cluster bus can join");
    else
        log_notice("This node has %d cluster secret%s, and %s nodes without one", s->set.n, s->set.n == 1 ? "" : "s",
                   s->set.none ? "still accepts" : "rejects");
    secret_links_changed(s);
}

/* ---- watching the file ---- */

struct reading {
    struct secret *secret;
    char *path;
    struct buf content;
    int result;
};

static void reading_run(void *arg)
{
    struct reading *r = arg;
    r->result = read_file(r->path, &r->content);
}

static void reading_free(void *arg)
{
    struct reading *r = arg;
    buf_done(&r->content);
    mem_free(r->path);
    mem_free(r);
}

/* A file that is being written in place may hold half a secret, so a change must be seen twice. */
static void reading_done(void *arg)
{
    struct reading *r = arg;
    struct secret *s = r->secret;
    const struct options *o = node_options(s->node);
    struct secret_set set;
    const char *error = combine(o, r->result, buf_bytes(&r->content), &set);
    if (!error && opens_protected_bus(o, &set))
        error = "cluster-bus-port-protected-mode does not allow the word none";
    if (!error && set.has_placeholder && !s->set.has_placeholder)
        error = placeholder_error;
    if (error && !s->file_error)
        log_warning("Cannot use cluster-secret-file %s: %s. The previous secrets stay in effect.", r->path, error);
    s->file_error = error;
    s->reading = NULL;
    if (!error && secret_set_equal(&set, &s->next))
        put_in_effect(s);
    s->next = error ? s->set : set;
    reading_free(r);
}

static void watch_file(struct secret *s, msec_t now)
{
    static struct job_queue queue = { .name = "secret-file", .stays = true };
    const struct cluster_settings *settings = &node_options(s->node)->cluster;
    if (!settings->enabled || !settings->secret_file[0] || s->reading || now < s->read_at)
        return;
    struct reading *r = mem_alloc(sizeof(*r));
    *r = (struct reading){ .secret = s, .path = mem_strdup(settings->secret_file), .content = BUF_INIT(BUF_UNLIMITED) };
    s->read_at = now + READ_EVERY_MS;
    s->reading = job_start(node_io(s->node), &queue, reading_run, reading_done, r);
}

static void cancel_reading(struct secret *s)
{
    if (s->reading)
        job_cancel(s->reading, reading_free);
    s->reading = NULL;
}

void secret_commit(struct node *node)
{
    cancel_reading(node->secret);
    node->secret->file_error = NULL;
    put_in_effect(node->secret);
}

/* Another node of `ouro-slots serve` may have begun to protect the bus, or `bind` may have changed. */
static void follow_supervisor(struct secret *s)
{
    const struct options *o = node_options(s->node);
    if (!supervisor_state() || o->cluster.secret_file[0])
        return;
    (void)combine(o, 0, BYTES(""), &s->next);
    put_in_effect(s);
}

void secret_cron(struct secret *s)
{
    follow_supervisor(s);
    watch_file(s, secret_now(s));
    secret_links_review(s, secret_now(s));
}

/* ---- beginning and end ---- */

/* The user is not in the table of users, so no ACL command can reach it. */
static struct acl_user *superuser_new(struct bytes name)
{
    struct acl_user *user = acl_user_new(name, true);
    (void)acl_user_apply(user, BYTES("~*"), true);
    (void)acl_user_apply(user, BYTES("+@all"), true);
    user->on = true;
    return user;
}

int secret_new(struct node *node, struct secret **ret_secret)
{
    struct secret *s = *ret_secret = mem_zalloc(sizeof(*s));
    s->node = node;
    s->node_user = superuser_new(BYTES("(node)"));
    s->operator_user = superuser_new(BYTES("(operator)"));
    list_init(&s->links);
    clock_random(s->seed, sizeof(s->seed));
    const char *error = NULL;
    bool has_run_before = io_file_kind(node_options(node)->cluster.config_file) == IO_FILE_REGULAR;
    if (read_secrets(node, has_run_before, &error) < 0) {
        log_warning("Aborting startup: %s", error);
        return -EINVAL;
    }
    put_in_effect(s);
    return 0;
}

void secret_stop(struct secret *s)
{
    cancel_reading(s);
    s->stopped = true;
}

void secret_free(struct secret *s)
{
    if (!s)
        return;
    secret_links_free(s);
    acl_user_free(s->operator_user);
    acl_user_free(s->node_user);
    mem_free(s);
}
