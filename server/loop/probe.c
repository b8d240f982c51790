/* Whether io_uring can be used here: by trying, on a small ring of its own, everything the backend
 * relies on.
 *
 * A kernel may lack io_uring (ENOSYS), forbid it (EPERM: seccomp, sysctl io_uring_disabled), or be
 * too old for multishot receives with provided buffers (before 6.0). Asking for versions would be
 * wrong twice: distributions port features back, and sandboxes leave single operations out. */
#include "server/loop/backend.h"

#include <errno.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "server/loop/uring.h"
#include "server/loop/uring_wait.h"

int buf_ring_init(struct buf_ring *b, struct io_uring *ring, unsigned n, size_t bytes,
                  unsigned n_offered)
{
    ASSERT((n & (n - 1)) == 0 && n <= 32768);
    size_t n_ring = n * sizeof(struct io_uring_buf);
    void *entries = mmap(NULL, n_ring, PROT_READ | PROT_WRITE,
                         MAP_ANONYMOUS | MAP_PRIVATE | MAP_POPULATE, -1, 0);
    if (entries == MAP_FAILED)
        return -errno;
    void *bufs = mmap(NULL, n * bytes, PROT_READ | PROT_WRITE,
                      MAP_ANONYMOUS | MAP_PRIVATE | MAP_NORESERVE, -1, 0);
    if (bufs == MAP_FAILED) {
        int r = -errno;
        (void)munmap(entries, n_ring);
        return r;
    }
    (void)madvise(entries, n_ring, MADV_DONTFORK);
    (void)madvise(bufs, n * bytes, MADV_DONTFORK);
    mem_advise_small(bufs, n * bytes); /* Most buffers are never touched. */
    *b = (struct buf_ring){ .ring = entries, .bufs = bufs, .bytes = bytes, .n = n };
    struct io_uring_buf_reg reg = { .ring_addr = (__u64)(uintptr_t)entries,
                                    .ring_entries = n,
                                    .bgid = URING_BUF_GROUP };
    int r = io_uring_register_buf_ring(ring, &reg, 0);
    if (r < 0) {
        buf_ring_done(b);
        return r;
    }
    mem_populate(bufs, n_offered * bytes); /* The first requests would otherwise wait for page faults. */
    for (unsigned i = 0; i < n_offered; i++)
        buf_ring_put(b, i, bytes);
    buf_ring_publish(b);
    return 0;
}

void buf_ring_done(struct buf_ring *b)
{
    if (!b->ring)
        return;
    (void)munmap(b->ring, b->n * sizeof(struct io_uring_buf));
    (void)munmap(b->bufs, b->n * b->bytes);
    *b = (struct buf_ring){ 0 };
}

/* Deferred task runs cost least; before 6.1 there are cooperative ones, before 5.19 neither. */
int uring_setup(struct io_uring *ret_ring, unsigned n_sq, unsigned n_cq, unsigned *ret_setup_flags)
{
    static const unsigned choices[] = {
        IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_DEFER_TASKRUN,
        IORING_SETUP_SINGLE_ISSUER | IORING_SETUP_COOP_TASKRUN | IORING_SETUP_TASKRUN_FLAG,
        IORING_SETUP_COOP_TASKRUN | IORING_SETUP_TASKRUN_FLAG,
        0,
    };
    int r = -EINVAL;
    for (unsigned i = 0; i < sizeof choices / sizeof *choices && r == -EINVAL; i++) {
        struct io_uring_params p = { .flags = choices[i] | IORING_SETUP_CQSIZE |
                                              IORING_SETUP_SUBMIT_ALL | IORING_SETUP_CLAMP,
                                     .cq_entries = n_cq };
        r = uring_init_for_sleep(n_sq, ret_ring, &p);
        *ret_setup_flags = p.flags;
    }
    return r;
}

/* ---- the trial ---- */

struct trial {
    struct io_uring ring;
    struct buf_ring bufs;
    int pair[2];
    const char *step; /* under way; what the reason names */
};

static int check_operations(struct trial *t)
{
    static const struct {
        int op;
        const char *name;
    } ops[] = {
        { IORING_OP_ACCEPT, "operation accept" },
        { IORING_OP_CONNECT, "operation connect" },
        { IORING_OP_RECV, "operation recv" },
        { IORING_OP_SEND, "operation send" },
        { IORING_OP_SENDMSG, "operation sendmsg" },
        { IORING_OP_READ, "operation read" },
        { IORING_OP_ASYNC_CANCEL, "operation async_cancel" },
    };
    t->step = "io_uring_register probe";
    struct io_uring_probe *p = io_uring_get_probe_ring(&t->ring);
    if (!p)
        return -EINVAL;
    int r = 0;
    for (unsigned i = 0; i < sizeof ops / sizeof *ops && r == 0; i++) {
        t->step = ops[i].name;
        r = io_uring_opcode_supported(p, ops[i].op) ? 0 : -EOPNOTSUPP;
    }
    io_uring_free_probe(p);
    return r;
}

/* One completion, waited for at most a second. */
static int one_completion(struct trial *t, struct io_uring_cqe *ret_cqe)
{
    struct __kernel_timespec ts = { .tv_sec = 1 };
    int r = uring_submit_and_sleep(&t->ring, &ts);
    if (r < 0)
        return r;
    struct io_uring_cqe *cqe;
    r = io_uring_peek_cqe(&t->ring, &cqe);
    if (r < 0)
        return r;
    *ret_cqe = *cqe;
    io_uring_cqe_seen(&t->ring, cqe);
    return 0;
}

/* The receive must survive its first completion, and hand out one of our buffers. */
static int check_multishot_receive(struct trial *t)
{
    t->step = "provided buffers";
    int r = buf_ring_init(&t->bufs, &t->ring, 2, 4096, 2);
    if (r < 0)
        return r;
    t->step = "multishot receive";
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, t->pair) < 0)
        return -errno;
    struct io_uring_sqe *sqe = io_uring_get_sqe(&t->ring);
    io_uring_prep_recv_multishot(sqe, t->pair[0], NULL, 0, 0);
    sqe->flags |= IOSQE_BUFFER_SELECT;
    sqe->buf_group = URING_BUF_GROUP;
    if (write(t->pair[1], "x", 1) != 1)
        return -errno;
    struct io_uring_cqe cqe;
    r = one_completion(t, &cqe);
    if (r < 0)
        return r;
    if (cqe.res < 0)
        return cqe.res;
    unsigned need = IORING_CQE_F_MORE | IORING_CQE_F_BUFFER;
    if (cqe.res != 1 || (cqe.flags & need) != need)
        return -EOPNOTSUPP;
    if (*buf_ring_at(&t->bufs, cqe.flags >> IORING_CQE_BUFFER_SHIFT) != 'x')
        return -EIO;
    return 0;
}

/* Returns the result of a quiet send that does not fit into the socket, or 0 if it was not reported at once. */
static int overfill(struct trial *t, int fd, bool as_message)
{
    struct iovec iov = { t->bufs.bufs, t->bufs.n * t->bufs.bytes };
    struct msghdr message = { .msg_iov = &iov, .msg_iovlen = 1 };
    struct io_uring_sqe *sqe = io_uring_get_sqe(&t->ring);
    if (as_message)
        io_uring_prep_sendmsg(sqe, fd, &message, MSG_NOSIGNAL);
    else
        io_uring_prep_send(sqe, fd, iov.iov_base, iov.iov_len, MSG_NOSIGNAL);
    uring_make_quiet(sqe);
    struct io_uring_cqe *cqe;
    if (io_uring_submit(&t->ring) != 1 || !io_uring_cq_ready(&t->ring) || io_uring_peek_cqe(&t->ring, &cqe) < 0)
        return 0;
    int res = cqe->res;
    io_uring_cqe_seen(&t->ring, cqe);
    return res;
}

/* The backend takes a missing completion for success, so a short send and a failed one must both be reported before the
 * system call returns, and the short one with its exact length. */
static bool reports_quiet_failures(struct trial *t, bool as_message)
{
    int pair[2], queued = 0;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0)
        return false;
    (void)setsockopt(pair[0], SOL_SOCKET, SO_SNDBUF, &(int){ 1 }, sizeof(int)); /* the smallest possible */
    int sent = overfill(t, pair[0], as_message);
    bool reports = sent > 0 && ioctl(pair[1], FIONREAD, &queued) == 0 && queued == sent &&
                   overfill(t, pair[0], as_message) == -EAGAIN;
    (void)close(pair[0]);
    (void)close(pair[1]);
    return reports;
}

static int run_trial(struct trial *t, struct uring_probe *ret_probe)
{
    t->step = "io_uring_setup";
    int r = uring_setup(&t->ring, 4, 16, &ret_probe->setup_flags);
    if (r < 0)
        return r;
    const unsigned need = IORING_FEAT_NODROP | IORING_FEAT_SUBMIT_STABLE | IORING_FEAT_FAST_POLL |
                          IORING_FEAT_EXT_ARG | IORING_FEAT_CQE_SKIP;
    t->step = "io_uring features";
    r = (t->ring.features & need) == need ? check_operations(t) : -EOPNOTSUPP;
    if (r == 0)
        r = check_multishot_receive(t);
    ret_probe->quiet_sends = r == 0 && reports_quiet_failures(t, false) && reports_quiet_failures(t, true);
    if (t->pair[0] >= 0) {
        (void)close(t->pair[0]);
        (void)close(t->pair[1]);
    }
    io_uring_queue_exit(&t->ring);
    buf_ring_done(&t->bufs);
    return r;
}

/* Since Linux 6.18 rings count as locked memory again, so an ordinary limit is the usual reason of ENOMEM. */
void uring_explain(const char *step, int r, char *ret_reason, size_t n)
{
    struct rlimit limit;
    if (r == -ENOMEM && getrlimit(RLIMIT_MEMLOCK, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY)
        (void)snprintf(ret_reason, n, "%s: %s; the locked memory limit (RLIMIT_MEMLOCK) is %llu KiB", step,
                       strerror(-r), (unsigned long long)limit.rlim_cur / 1024);
    else
        (void)snprintf(ret_reason, n, "%s: %s", step, strerror(-r));
}

int probe_uring(struct uring_probe *ret_probe, char *ret_reason, size_t n)
{
    struct trial t = { .pair = { -1, -1 } };
    int r = run_trial(&t, ret_probe);
    if (r < 0)
        uring_explain(t.step, r, ret_reason, n);
    return r;
}
