/* Starts, restarts and stops the nodes of `ouro-slots serve` (see serve.h).
 *
 * A node reports that it has loaded its data as it would to systemd, so this process never has to log in. */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "serve.h"
#include "tools/slots/launch.h"

enum { RESTART_DELAY_S = 1, CONTACT_WAIT_S = 30, BUSY_POLL_MS = 10, IDLE_POLL_MS = 100 };
enum { UNKNOWN_FAILURE = -1 }; /* in place of the wait status of an adopted node */

#define EACH_SERVED(s, node)                                                                                           \
    for (struct served_node * (node) = (s)->nodes; (node) < (s)->nodes + serve_count(s); (node)++)

static pid_t launch_node(const struct served *s, const struct served_node *node, const char *notify_socket)
{
    char notify[128], supervision[64];
    (void)snprintf(notify, sizeof(notify), "NOTIFY_SOCKET=@%s", notify_socket);
    (void)snprintf(supervision, sizeof(supervision), SUPERVISION_VARIABLE "=%d %d", s->segment, (int)(node - s->nodes));
    char *variables[] = { notify, supervision, NULL };
    return launch_server(
        &(struct launch){ node->directory, RUNNING_CONFIG, .variables = variables, .death_signal = SIGTERM });
}

static struct supervised_node *state_of(const struct served *s, const struct served_node *node)
{
    return &s->shared->nodes[node - s->nodes];
}

/* Binding a socket without a name makes the kernel choose an abstract one, which has five characters. */
bool serve_open_notices(struct served *s, struct served_node *node)
{
    enum { NAME_LENGTH = 5 };
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    char *name = state_of(s, node)->notices;
    socklen_t size = sizeof(address), given = sizeof(address.sun_family) + (node->adopted ? 1 + NAME_LENGTH : 0);
    memcpy(address.sun_path + 1, name, NAME_LENGTH);
    node->notices = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (node->notices < 0 || bind(node->notices, (struct sockaddr *)&address, given) < 0 ||
        getsockname(node->notices, (struct sockaddr *)&address, &size) < 0)
        return false;
    memcpy(name, address.sun_path + 1, NAME_LENGTH);
    return true;
}

static bool start_node(struct served *s, struct served_node *node)
{
    node->start_at = progress_now() + RESTART_DELAY_S;
    if (node >= s->nodes + s->n && !serve_prepare_gateway(s, node))
        return false;
    atomic_store(&state_of(s, node)->process, 0);
    pid_t child = serve_open_notices(s, node) ? launch_node(s, node, state_of(s, node)->notices) : -1;
    if (child < 0) {
        (void)SERVE_FAIL(s, "cannot start a process: %s", strerror(errno));
        if (node->notices >= 0)
            (void)close(node->notices);
        return false;
    }
    node->pid = child;
    return true;
}

static bool has_exited(const struct served *s, const struct served_node *node, int *ret_status)
{
    if (!node->adopted)
        return waitpid(node->pid, ret_status, WNOHANG) == node->pid;
    if (!supervision_has_ended(state_of(s, node)->process))
        return false;
    *ret_status = state_of(s, node)->exited_cleanly ? 0 : UNKNOWN_FAILURE;
    return true;
}

/* Reads the node's notices. Returns true if it has just exited. */
static bool poll_node(struct served *s, struct served_node *node, int *ret_status)
{
    char text[256];
    if (!node->pid)
        return false;
    for (ssize_t n; (n = recv(node->notices, text, sizeof(text), 0)) > 0;) {
        bool loaded = memmem(text, (size_t)n, "READY=1", strlen("READY=1")) != NULL;
        for (int i = 0; loaded && i < serve_count(s); i++)
            s->shared->nodes[i].reaches_all = false;
        node->ready |= loaded;
        node->drained |= memmem(text, (size_t)n, "X_DRAINED=1", strlen("X_DRAINED=1")) != NULL;
    }
    if (!has_exited(s, node, ret_status))
        return false;
    (void)close(node->notices);
    node->pid = 0;
    node->adopted = node->ready = node->drained = false;
    return true;
}

/* Saves a checkpoint if one is due, and waits for a moment or until a node sends a notice. */
static void attend(struct served *s, int longest_ms)
{
    struct pollfd fds[SERVE_NODES_MAX];
    bool busy = serve_checkpoint(s, false);
    for (int i = 0; i < serve_count(s); i++)
        fds[i] = (struct pollfd){ .fd = s->nodes[i].pid ? s->nodes[i].notices : -1, .events = POLLIN };
    (void)poll(fds, (nfds_t)serve_count(s), busy ? BUSY_POLL_MS : longest_ms);
}

/* For a moment after a node has loaded its data, the others can still consider it failed. */
static int count_ready(const struct served *s, bool in_contact)
{
    int ready = 0;
    for (int i = 0; i < serve_count(s); i++)
        ready += s->nodes[i].ready && (!in_contact || s->shared->nodes[i].reaches_all);
    return ready;
}

static bool await_nodes(struct served *s, bool in_contact)
{
    double began = progress_now();
    for (int status; count_ready(s, in_contact) < serve_count(s); attend(s, BUSY_POLL_MS)) {
        if (progress_interrupted())
            return SERVE_FAIL(s, "stopped before all nodes were ready");
        if (in_contact && progress_now() - began > CONTACT_WAIT_S) { /* The repair may need running nodes. */
            progress_warn("not all nodes can reach each other; run 'ouro-slots status' for the reason");
            break;
        }
        progress_bar(count_ready(s, in_contact), serve_count(s), "waiting for the nodes to %s",
                     in_contact ? "reach each other" : "load their data");
        EACH_SERVED(s, node)
            if (poll_node(s, node, &status))
                return SERVE_FAIL(s, "the node on port %d did not start; its log has the reason", node->port);
    }
    return true;
}

bool serve_start(struct served *s)
{
    if (!serve_configure(s) || !serve_enroll_gateways(s) || !serve_checkpoints_start(s))
        return false;
    EACH_SERVED(s, node)
        if (!start_node(s, node))
            return false;
    if (!await_nodes(s, false))
        return false;
    EACH_SERVED(s, node)
        if (launch_probe_port(node->bus_port) == 0)
            return SERVE_FAIL(s, "the directive bind must include 127.0.0.1, where the nodes reach each other");
    return s->secret[0] || await_nodes(s, true); /* During a resize, some have not joined yet. */
}

static void report_exit(const struct served_node *node, int status)
{
    if (status == UNKNOWN_FAILURE)
        progress_step("The node on port %d exited unexpectedly. Restarting it.", node->port);
    else
        progress_step("The node on port %d exited with %s %d. Restarting it.", node->port,
                      WIFSIGNALED(status) ? "signal" : "status",
                      WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status));
}

bool serve_supervise(struct served *s, bool until_ready)
{
    double began = progress_now();
    bool was_ready = count_ready(s, true) == serve_count(s);
    for (int status; !progress_interrupted(); attend(s, IDLE_POLL_MS)) {
        EACH_SERVED(s, node) {
            bool exited = poll_node(s, node, &status);
            if (exited && node == s->nodes && atomic_exchange(&s->shared->stopping, false) && status == 0) {
                progress_step("A client has shut down the master. Stopping the gateways.");
                return false;
            }
            if (exited)
                report_exit(node, status);
            if (!node->pid && progress_now() >= node->start_at && !start_node(s, node))
                progress_warn("the node on port %d stays down for now: %s", node->port, s->error);
            s->error[0] = '\0';
        }
        if (until_ready && count_ready(s, progress_now() - began < CONTACT_WAIT_S) == serve_count(s))
            return true;
        bool ready = count_ready(s, true) == serve_count(s);
        if (ready && !was_ready)
            progress_step("All nodes are ready again.");
        was_ready = ready;
    }
    return false;
}

/* Sends the signal to all nodes, and waits until each has exited or, if that is enough, drained. */
static void signal_nodes(struct served *s, int signo, bool until_drained)
{
    EACH_SERVED(s, node)
        if (node->pid)
            (void)kill(node->pid, signo);
    for (;; attend(s, BUSY_POLL_MS)) {
        const struct served_node *awaited = NULL;
        int done = 0;
        EACH_SERVED(s, node) {
            int status;
            /* A node that is still starting has no signal handler yet, and has changed nothing. */
            bool failed =
                poll_node(s, node, &status) && status != 0 && !(WIFSIGNALED(status) && WTERMSIG(status) == signo);
            if (failed && !s->error[0])
                (void)SERVE_FAIL(s, "the node on port %d did not shut down cleanly; see its log", node->port);
            if (node->pid && !(until_drained && node->drained))
                awaited = node;
            else
                done++;
        }
        if (!awaited)
            return;
        progress_bar(done, serve_count(s), "waiting for the node on port %d to %s", awaited->port,
                     until_drained ? "answer its clients" : "save its data");
    }
}

/* A request of one node's client may need any other node, so none stops before all have drained. */
bool serve_stop(struct served *s)
{
    if (!s->checkpoints)
        return !s->error[0];
    serve_forbid_adoption();
    signal_nodes(s, SIGUSR1, true);
    signal_nodes(s, SIGTERM, false);
    serve_checkpoints_stop(s);
    return !s->error[0];
}
