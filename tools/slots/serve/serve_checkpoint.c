/* Saves the checkpoints of `ouro-slots serve`, and returns to the last one after a power failure (see
 * common/supervision.h). docs/protocols/files.md describes the file.
 *
 * Killing all processes loses nothing, so the files must then stay as they are. To tell that from a power failure, the
 * newest ends are also kept in UNSYNCED_FILE. The kernel's cache has survived if that file is from this boot, is not
 * older than the checkpoint, and describes no more data than there is.
 *
 * A server that runs without this supervisor, such as an earlier release, appends to the files and leaves the
 * checkpoint in place. Its writes must not be truncated, so each node's directory has a SEAL. Every release takes that
 * for a leftover and deletes it when it starts, unless a process has it open (see server/loop/leftovers.c). */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/shm.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <time.h>
#include <unistd.h>

#include "common/arena.h"
#include "common/clock.h"
#include "common/crc16.h"
#include "common/durable.h"
#include "common/num.h"
#include "common/text.h"
#include "serve.h"

#define CHECKPOINT    "nodes/" CHECKPOINT_FILE
#define DRAFT         "nodes/" CHECKPOINT_DRAFT
#define UNSYNCED_FILE CHECKPOINT ".unsynced"
#define DISCARDED     "discarded.aof"
#define SEAL          "temp-4194303.rdb"

enum { BOOT_SIZE = 96, PATH_SIZE = SUPERVISION_PATH_SIZE, TEXT_MAX = 1 << 18 };

struct checkpoint {
    char boot[BOOT_SIZE];
    int64_t number, time;
    uint64_t versions[SERVE_SHARDS_MAX];
    struct file_end ends[SERVE_SHARDS_MAX];
    int64_t checksums[SERVE_SHARDS_MAX]; /* of the last bytes before each end */
};

struct checkpoints {
    struct supervision *shared;
    struct checkpoint newest;
    int unsynced_fd;
    double saved_at;
    int error; /* of the last attempt */
};

/* A copy of a disk that is mounted on the same host has lost the cache too. Other devices have no stable number. */
static void read_boot(char boot[BOOT_SIZE])
{
    char id[64];
    struct stat directory;
    bool is_disk = stat("nodes", &directory) == 0 && major(directory.st_dev) != 0;
    (void)file_read_text("/proc/sys/kernel/random/boot_id", id, sizeof(id));
    (void)snprintf(boot, BOOT_SIZE, "%.*s:%jx", (int)strcspn(id, " \n"), id, is_disk ? (uintmax_t)directory.st_dev : 0);
}

static const char *path_of(const struct served *s, int node, const struct file_end *end, int64_t sequence,
                           char path[PATH_SIZE])
{
    return supervision_path(s->shared, "nodes", node, end, sequence, path);
}

static const char *seal_of(const struct served *s, int node, char path[PATH_SIZE])
{
    (void)snprintf(path, PATH_SIZE, "nodes/%d/" SEAL, s->nodes[node].port);
    return path;
}

/* Returns -1 if the file is missing or shorter. */
static int checksum_before(const struct served *s, int node, const struct file_end *end)
{
    char path[PATH_SIZE], block[1024];
    size_t n = end->size < (int64_t)sizeof(block) ? (size_t)end->size : sizeof(block);
    int fd = open(path_of(s, node, end, end->sequence, path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -1;
    bool complete = pread(fd, block, n, end->size - (off_t)n) == (ssize_t)n;
    (void)close(fd);
    return complete ? crc16(bytes_of(block, n)) : -1;
}

/* ---- the file ---- */

static struct buf format(const struct checkpoint *c, int n)
{
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    buf_printf(&text, "ouro-checkpoint 1 %s %" PRId64 " %" PRId64 "\n", c->boot, c->number, c->time);
    for (int i = 0; i < n; i++) {
        buf_printf(&text, "%" PRId64 " %" PRId64 " %" PRId64 " ", c->ends[i].sequence, c->ends[i].size,
                   c->checksums[i]);
        text_quote(&text, bytes_of_str(c->ends[i].prefix));
        buf_append_char(&text, '\n');
    }
    buf_append_str(&text, "end\n");
    return text;
}

/* Returns the words of the next line if there are exactly n, or NULL. */
static const struct bytes *take_words(char **rest, struct arena *arena, size_t n)
{
    const char *line = strsep(rest, "\n");
    struct bytes *words;
    size_t found;
    return line && text_split(bytes_of_str(line), arena, &words, &found) && found == n ? words : NULL;
}

static bool parse(char *text, struct arena *arena, int n, struct checkpoint *c)
{
    const struct bytes *w = take_words(&text, arena, 5);
    if (!w || !bytes_is(w[0], "ouro-checkpoint") || !bytes_is(w[1], "1") || !num_parse_i64(w[3], &c->number) ||
        !num_parse_i64(w[4], &c->time))
        return false;
    (void)snprintf(c->boot, sizeof(c->boot), "%.*s", (int)w[2].n, w[2].p);
    for (struct file_end *end = c->ends; end < c->ends + n; end++) {
        w = take_words(&text, arena, 4);
        if (!w || !num_parse_i64(w[0], &end->sequence) || !num_parse_i64(w[1], &end->size) || end->size < 0 ||
            !num_parse_i64(w[2], &c->checksums[end - c->ends]))
            return false;
        (void)snprintf(end->prefix, sizeof(end->prefix), "%.*s", (int)w[3].n, w[3].n ? w[3].p : "");
    }
    w = take_words(&text, arena, 1);
    return w && bytes_is(w[0], "end");
}

static bool load(const char *path, int n, struct checkpoint *c)
{
    static char text[TEXT_MAX];
    struct arena arena;
    arena_init(&arena);
    bool ok = file_read_text(path, text, sizeof(text)) && parse(text, &arena, n, c);
    arena_done(&arena);
    return ok;
}

/* ---- saving ---- */

/* Reads the ends that all nodes had at one instant. That fails if one is descheduled or dead in the middle of an
 * update.
 */
static bool read_ends(const struct supervision *shared, struct checkpoint *c)
{
    enum { TRIES = 10000 };
    for (int tries = 0; tries < TRIES; tries++) {
        bool stable = tries > 0;
        atomic_thread_fence(memory_order_acquire);
        for (int i = 0; i < shared->n; i++) {
            uint64_t version = atomic_load(&shared->nodes[i].version);
            if (tries > 0 && version == c->versions[i] && version % 2 == 0)
                continue;
            stable = false;
            c->versions[i] = version;
            c->ends[i] = shared->nodes[i].end;
        }
        if (stable)
            return true;
    }
    return false;
}

static bool note_ends(struct checkpoints *k)
{
    if (!read_ends(k->shared, &k->newest)) {
        memset(k->newest.versions, 0, sizeof(k->newest.versions));
        return false;
    }
    k->newest.time = time(NULL);
    struct buf text = format(&k->newest, k->shared->n);
    (void)!pwrite(k->unsynced_fd, text.p, text.n, 0); /* After a failure, the next start truncates the files. */
    buf_done(&text);
    return true;
}

/* Returns 0 if the files can no longer be truncated below these ends. */
static int install(struct checkpoints *k, int draft_fd, uint64_t withdrawals)
{
    bool possible = true;
    for (int i = 0; i < k->shared->n; i++)
        possible &= k->newest.ends[i].shared;
    if (!possible)
        return supervision_withdraw(k->shared, "nodes");
    struct buf text = format(&k->newest, k->shared->n);
    int r = draft_fd < 0 ? draft_fd : file_write_all(draft_fd, buf_bytes(&text));
    buf_done(&text);
    if (r == 0)
        r = durable_rename(AT_FDCWD, draft_fd, DRAFT, CHECKPOINT);
    if (r < 0 && r != -ENOENT && r != k->error) /* ENOENT means that a node has withdrawn it. */
        progress_warn("cannot save %s, so each transaction across shards waits for the disk: %s", CHECKPOINT,
                      strerror(-r));
    k->error = r;
    if (r != 0)
        return supervision_withdraw(k->shared, "nodes");
    atomic_store(&k->shared->replaced, withdrawals);
    return 0;
}

static void save(const struct served *s, struct checkpoints *k, int draft_fd, uint64_t withdrawals)
{
    k->newest.number++;
    if (!note_ends(k))
        return;
    k->saved_at = progress_now();
    for (int i = 0; i < s->n; i++) {
        const struct file_end *end = &k->newest.ends[i];
        bool changed = k->newest.versions[i] != atomic_load(&k->shared->nodes[i].durable_version);
        if (!end->shared || !changed)
            continue;
        if (!supervision_sync(k->shared, "nodes", i, end))
            return;
        k->newest.checksums[i] = checksum_before(s, i, end);
    }
    if (install(k, draft_fd, withdrawals) < 0)
        return;
    for (int i = 0; i < s->n; i++) {
        struct supervised_node *node = &k->shared->nodes[i];
        atomic_store(&node->durable_sequence, k->newest.ends[i].sequence);
        atomic_store(&node->durable_offset, k->newest.ends[i].offset);
        atomic_store(&node->durable_version, k->newest.versions[i]);
    }
}

bool serve_checkpoint(struct served *s, bool at_once)
{
    struct checkpoints *k = s->checkpoints;
    bool moved = false, due = at_once;
    uint64_t withdrawals = atomic_load(&k->shared->withdrawals);
    for (int i = 0; i < s->n; i++) {
        const struct supervised_node *node = &k->shared->nodes[i];
        if (atomic_load(&node->withdrawing))
            withdrawals = 0; /* The node may still delete the next checkpoint. */
        uint64_t version = atomic_load(&node->version), durable = atomic_load(&node->durable_version);
        moved |= version != k->newest.versions[i];
        due |= atomic_load(&node->wanted) > durable ||
               (version != durable && progress_now() - k->saved_at >= k->newest.ends[i].interval_s);
    }
    if (due) {
        int fd = open(DRAFT, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
        save(s, k, fd < 0 ? -errno : fd, withdrawals);
        if (fd >= 0)
            (void)close(fd);
    }
    if (moved || due)
        (void)note_ends(k);
    return moved;
}

/* ---- returning to a checkpoint ---- */

static bool cache_survived(const struct served *s, const struct checkpoint *c)
{
    static struct checkpoint newest;
    char boot[BOOT_SIZE], path[PATH_SIZE];
    read_boot(boot);
    if (!load(UNSYNCED_FILE, s->n, &newest) || strcmp(newest.boot, boot) != 0 || newest.number < c->number)
        return false;
    for (int i = 0; i < s->n; i++) {
        const struct file_end *end = &newest.ends[i];
        struct stat file;
        uint64_t written;
        if (end->sequence && (stat(path_of(s, i, end, end->sequence, path), &file) < 0 || file.st_size < end->size ||
                              file_written_size(path, &written) < 0 || written < (uint64_t)file.st_size))
            return false;
    }
    return true;
}

/* Returns the sequence of the node's last file. */
static int64_t last_file(const struct served *s, int node, const struct file_end *end)
{
    char path[PATH_SIZE];
    int64_t last = end->sequence;
    while (access(path_of(s, node, end, last + 1, path), F_OK) == 0)
        last++;
    return last;
}

/* On a file system without leases, no server deletes a seal, so the age of the last file has to decide. */
static bool is_sealed(const struct served *s, int node, const struct checkpoint *c)
{
    enum { LONG_AFTER_S = 3600 };
    const struct file_end *end = &c->ends[node];
    char path[PATH_SIZE];
    struct stat last;
    int fd = open(seal_of(s, node, path), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool has_leases = fcntl(fd, F_SETLEASE, F_WRLCK) == 0;
    (void)close(fd);
    int64_t sequence = last_file(s, node, end);
    return has_leases ||
           (stat(path_of(s, node, end, sequence, path), &last) == 0 &&
            (last.st_size == (sequence == end->sequence ? end->size : 0) || last.st_mtime <= c->time + LONG_AFTER_S));
}

/* Another server may have used the directory since, or someone may have replaced the files. */
static bool describes_files(const struct served *s, const struct checkpoint *c)
{
    for (int i = 0; i < s->n; i++) {
        int checksum = checksum_before(s, i, &c->ends[i]);
        if (checksum < 0 || checksum != c->checksums[i] || !is_sealed(s, i, c))
            return false;
    }
    return true;
}

/* Appends what the file has after `from` to *out, which it opens on first use. Returns the number of those bytes. */
static int64_t set_aside(const char *path, off_t from, int port, int *out)
{
    char block[1 << 16], name[64];
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    off_t at = from;
    (void)snprintf(name, sizeof(name), "nodes/%d/" DISCARDED, port);
    for (ssize_t n; fd >= 0 && (n = pread(fd, block, sizeof(block), at)) > 0; at += n) {
        if (*out < 0)
            *out = open(name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
        (void)file_write_all(*out, bytes_of(block, (size_t)n)); /* A full disk must not prevent the start. */
    }
    if (fd >= 0)
        (void)close(fd);
    return at - from;
}

/* Later files are replaced, because a replication offset that names the last file vouches for all earlier ones. */
static bool truncate_node(struct served *s, int node, const struct file_end *end, int64_t *discarded)
{
    char path[PATH_SIZE];
    int64_t last = last_file(s, node, end);
    int out = -1, r = 0;
    for (int64_t i = end->sequence; i <= last; i++)
        *discarded +=
            set_aside(path_of(s, node, end, i, path), i == end->sequence ? end->size : 0, s->nodes[node].port, &out);
    if (out >= 0)
        (void)close(out);
    for (int64_t i = last; r == 0 && i > end->sequence; i--)
        r = durable_replace(path_of(s, node, end, i, path), BYTES(""), 0644);
    if (r == 0)
        r = truncate(path_of(s, node, end, end->sequence, path), end->size) < 0 ? -errno : 0;
    return r == 0 || SERVE_FAIL(s, "cannot truncate %s: %s", path, strerror(r < 0 ? -r : EIO));
}

/* Afterward, the files are synced and no checkpoint exists. */
static bool recover(struct served *s)
{
    static struct checkpoint c;
    if (access(CHECKPOINT, F_OK) < 0)
        return true;
    bool usable = load(CHECKPOINT, s->n, &c), lost_power = !usable || !cache_survived(s, &c);
    int64_t discarded = 0;
    usable = usable && describes_files(s, &c);
    if (lost_power && !usable)
        progress_warn("%s is damaged or does not match the append-only files, so they are loaded as they are. After a "
                      "power failure, the last transactions may be partly applied.",
                      CHECKPOINT);
    for (int i = 0; usable && i < s->n; i++) {
        struct file_end end = c.ends[i];
        if (lost_power && !truncate_node(s, i, &end, &discarded))
            return false;
        for (int64_t last = last_file(s, i, &end); end.sequence <= last; end.sequence++)
            (void)supervision_sync(s->shared, "nodes", i, &end);
    }
    if (discarded)
        progress_step("The host did not shut down cleanly. All nodes return to the last instant at which their files "
                      "were complete, and the %" PRId64 " bytes after it are kept in nodes/*/" DISCARDED ".",
                      discarded);
    int r = supervision_withdraw(s->shared, "nodes");
    return r == 0 || SERVE_FAIL(s, "cannot delete " CHECKPOINT ": %s", strerror(-r));
}

/* ---- starting and stopping ---- */

static void begin(struct served *s)
{
    static struct checkpoints k;
    k = (struct checkpoints){ .shared = s->shared };
    for (int i = 0; i < s->n; i++) { /* The seals stay open until this process ends. */
        char path[PATH_SIZE];
        int r =
            open(seal_of(s, i, path), O_RDONLY | O_CREAT | O_CLOEXEC, 0600) < 0 ? -errno : durable_sync_folder_of(path);
        if (r < 0)
            progress_warn("cannot create %s, so a power failure can leave transactions partly applied: %s", path,
                          strerror(-r));
    }
    k.unsynced_fd = open(UNSYNCED_FILE, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    read_boot(k.newest.boot);
    s->checkpoints = &k;
}

bool serve_checkpoints_start(struct served *s)
{
    size_t size = sizeof(*s->shared) + ((size_t)serve_count(s) * sizeof(*s->shared->nodes));
    s->segment = shmget(IPC_PRIVATE, size, 0600);
    struct supervision *shared = s->shared = s->segment < 0 ? NULL : shmat(s->segment, NULL, 0);
    if (!shared || (intptr_t)shared == -1 || shmctl(s->segment, IPC_RMID, NULL) < 0)
        return SERVE_FAIL(s, "cannot create shared memory: %s", strerror(errno));
    shared->n = s->n;
    shared->first_port = s->nodes[0].port;
    shared->supervisor = shared->founder = supervision_process(getpid());
    shared->withdrawals = 1;
    if (serve_count(s) > s->n) {
        char random[sizeof(shared->password) / 2];
        clock_random(random, sizeof(random));
        text_hex(shared->password, random, sizeof(random));
    }
    if (!serve_has_outside_nodes(s)) {
        char random[sizeof(shared->bus_secret) / 2];
        clock_random(random, sizeof(random));
        text_hex(shared->bus_secret, random, sizeof(random));
    }
    if (!recover(s))
        return false;
    begin(s);
    return true;
}

/* The numbers of the checkpoints start again, so the last one must go. The next one then syncs every file. */
void serve_checkpoints_resume(struct served *s)
{
    int r = supervision_withdraw(s->shared, "nodes");
    if (r < 0)
        progress_warn("cannot delete " CHECKPOINT ": %s", strerror(-r));
    for (int i = 0; i < s->n; i++)
        atomic_store(&s->shared->nodes[i].durable_version, 0);
    begin(s);
}

void serve_checkpoints_stop(struct served *s)
{
    (void)serve_checkpoint(s, true); /* This syncs the file of a node that has crashed. */
    (void)supervision_withdraw(s->shared, "nodes");
    (void)unlink(UNSYNCED_FILE);
    for (int i = 0; i < s->n; i++) {
        char path[PATH_SIZE];
        (void)unlink(seal_of(s, i, path));
    }
    (void)close(s->checkpoints->unsynced_fd);
    (void)shmdt(s->shared);
    s->checkpoints = NULL;
}
