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
    for (int i = 0; i < s->n; i++) {
        json_object(&j, NULL);
        json_int(&j, "port", s->nodes[i].port);
        json_int(&j, "pid", s->nodes[i].pid);
        json_end_object(&j);
    }
    json_end_array(&j);
    json_end_object(&j);
    json_print(&j, stdout);
    (void)fflush(stdout);
}

static void serve(struct served *s, const struct options *o)
{
    if (!locate_config(s, o->config) || !serve_open(s, o))
        return;
    progress_step("%s cluster in %s, with masters on ports %d to %d and the shared port %d",
                  s->exists ? "Start the" : "Create a", o->what, s->nodes[0].port, s->nodes[0].port + s->shards - 1,
                  s->gateway_port);
    bool resizes = s->shards != s->n || s->stable != s->n;
    if (resizes)
        progress_step("First change the number of shards to %d", s->shards);
    if (o->dry_run || !serve_check_ports(s) || (!s->exists && !serve_create(s)) || (resizes && !serve_resize(s, o)) ||
        !serve_start(s))
        return;
    announce(s, o);
    serve_supervise(s);
}

int cmd_serve(const struct options *o)
{
    progress_start(o, true);
    struct served s = { .gateway_port = o->server.port };
    serve(&s, o);
    return progress_finish(serve_stop(&s) ? NULL : s.error, "The cluster has stopped. Its data is in %s.", o->what);
}
