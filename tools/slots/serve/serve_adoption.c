/* Lets the nodes of `ouro-slots serve --gateways` outlive a killed supervisor, and the next one adopt them.
 *
 * The file names the memory that the nodes share, and the options that they were started with. It exists only between
 * a complete start and the beginning of a stop, so nodes that are starting or stopping are never left behind. */
#include <inttypes.h>
#include <stdlib.h>
#include <sys/shm.h>
#include <unistd.h>

#include "serve.h"

#define ADOPTION "nodes/" ADOPTION_FILE

static struct buf describe(const struct served *s)
{
    char directory[PATH_MAX];
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&text, "%d %" PRIu64 " " SUPERVISION_VARIABLE "\n%d %d %d\n%s\n%s\n", s->segment, s->shared->founder,
               s->gateway_port, s->n, s->gateways, getcwd(directory, sizeof(directory)) ? directory : "", s->config);
    return text;
}

void serve_allow_adoption(struct served *s)
{
    if (!s->gateways)
        return;
    struct buf text = describe(s);
    progress_delete_on_interrupt(ADOPTION);
    if (!serve_replace_file(s, ADOPTION, &text))
        progress_warn("the nodes will stop if this process is killed: %s", s->error);
    s->error[0] = '\0';
    buf_done(&text);
}

void serve_forbid_adoption(void)
{
    (void)unlink(ADOPTION);
}

/* After a reboot or in another container, the ID can belong to any memory. */
static bool attach(struct served *s, struct buf *file)
{
    struct shmid_ds segment;
    s->segment = (int)strtol(buf_cstr(file), NULL, 10);
    if (shmctl(s->segment, IPC_STAT, &segment) < 0 ||
        segment.shm_segsz != sizeof(*s->shared) + ((size_t)serve_count(s) * sizeof(*s->shared->nodes)))
        return false;
    s->shared = shmat(s->segment, NULL, 0);
    if ((intptr_t)s->shared == -1)
        return false;
    struct buf expected = describe(s);
    bool matches = bytes_eq(buf_bytes(&expected), buf_bytes(file));
    buf_done(&expected);
    if (!matches)
        (void)shmdt(s->shared);
    return matches;
}

/* Returns the number of running nodes, or 0 if one of them cannot be adopted. */
static int find_nodes(struct served *s)
{
    int running = 0;
    for (int i = 0; i < serve_count(s); i++) {
        struct served_node *node = &s->nodes[i];
        uint64_t process = atomic_load(&s->shared->nodes[i].process);
        if (supervision_has_ended(process))
            continue;
        node->pid = supervision_pid(process);
        node->adopted = node->ready = true;
        if (!serve_open_notices(s, node))
            return 0;
        running++;
    }
    return running;
}

static void release_nodes(struct served *s)
{
    for (struct served_node *node = s->nodes; node < s->nodes + serve_count(s); node++) {
        if (node->pid && node->notices >= 0)
            (void)close(node->notices);
        node->pid = 0;
        node->adopted = node->ready = false;
    }
    (void)shmdt(s->shared);
}

bool serve_adopt(struct served *s)
{
    struct buf file = BUF_INIT(BUF_UNLIMITED);
    bool attached = serve_read_file(s, ADOPTION, "", &file) && file.n && attach(s, &file);
    int running = attached && serve_choose_gateway_ids(s) ? find_nodes(s) : 0;
    buf_done(&file);
    s->error[0] = '\0';
    if (!running || !serve_share_node_lock()) {
        if (attached)
            release_nodes(s);
        return false;
    }
    progress_delete_on_interrupt(ADOPTION);
    progress_step("Adopt %d running node%s of the previous run. Changed configuration files apply after the next stop.",
                  PLURAL(running));
    for (int i = 0; i < serve_count(s); i++)
        s->shared->nodes[i].reaches_all = false;
    serve_checkpoints_resume(s);
    atomic_store(&s->shared->supervisor, supervision_process(getpid()));
    return true;
}
