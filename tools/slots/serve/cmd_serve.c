/* ouro-slots serve: runs a persistent cluster on the CPUs of one host, behind one port, until interrupted. */
#include <errno.h>
#include <unistd.h>

#include "common/notify.h"
#include "serve.h"
#include "tools/slots/commands.h"

/* The nodes run in their own directories. The path can be a pattern, so it is not resolved any further. */
static bool locate_config(struct served *s, const char *path)
{
    char current[PATH_MAX] = "";
    if (!path)
        return true;
    if ((!strpbrk(path, "*?[") && access(path, R_OK) < 0) || (path[0] != '/' && !getcwd(current, sizeof(current))))
        return SERVE_FAIL(s, "%s: %s", path, strerror(errno));
    (void)snprintf(s->config, sizeof(s->config), "%s%s%s", current, current[0] ? "/" : "", path);
    return true;
}

static void announce(const struct served *s, const struct options *o)
{
    int notified = notify_systemd("READY=1\n");
    if (notified < 0)
        progress_warn("cannot notify systemd: %s", strerror(-notified));
    if (!o->json) {
        progress_step("Ready. Connect with 'redis-cli -p %d', and inspect the cluster with 'ouro-slots status "
                      "127.0.0.1:%d'.",
                      s->gateway_port, s->nodes[0].port);
        return;
    }
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "event", "ready");
    json_int(&j, "gateway_port", s->gateway_port);
    json_array(&j, "servers");
    for (int i = 0; i < serve_count(s); i++) {
        json_object(&j, NULL);
        json_int(&j, "port", s->nodes[i].port);
        json_int(&j, "pid", s->nodes[i].pid);
        json_str(&j, "role", i < s->n ? "master" : "gateway");
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
    (void)fflush(stdout);
}

enum { DESCRIPTION_SIZE = 64 };

static const char *describe(char text[DESCRIPTION_SIZE], const char *role, int n, int first_port)
{
    if (n == 1)
        (void)snprintf(text, DESCRIPTION_SIZE, "a %s on port %d", role, first_port);
    else
        (void)snprintf(text, DESCRIPTION_SIZE, "%ss on ports %d to %d", role, first_port, first_port + n - 1);
    return text;
}

static bool start(struct served *s, const struct options *o, bool resizes)
{
    if ((s->exists && !serve_lock_nodes(s)) || !serve_check_ports(s) || (!s->exists && !serve_create(s)))
        return false;
    if (resizes && !serve_resize(s, o))
        return false;
    if ((s->gateways != s->saved_gateways && !serve_save_layout(s, "nodes")) || !serve_start(s))
        return false;
    serve_allow_adoption(s);
    return true;
}

static void serve(struct served *s, const struct options *o)
{
    if (!locate_config(s, o->config) || !serve_open(s, o))
        return;
    char text[DESCRIPTION_SIZE];
    progress_step("%s cluster in %s, with %s and the shared port %d", s->exists ? "Start the" : "Create a", o->what,
                  describe(text, "master", s->shards, s->nodes[0].port), s->gateway_port);
    if (s->gateways)
        progress_step("Serve that port with %s",
                      describe(text, "gateway", s->gateways, s->nodes[0].port + (2 * s->shards)));
    bool resizes = s->shards != s->n || s->stable != s->n;
    if (resizes)
        progress_step("First change the number of shards to %d", s->shards);
    if (o->dry_run || !(!resizes && serve_adopt(s) ? serve_supervise(s, true) : start(s, o, resizes)))
        return;
    announce(s, o);
    (void)serve_supervise(s, false);
}

int cmd_serve(const struct options *o)
{
    progress_start(o, true);
    struct served s = { .gateway_port = o->server.port };
    serve(&s, o);
    return progress_finish(serve_stop(&s) ? NULL : s.error, "The cluster has stopped. Its data is in %s.", o->what);
}
