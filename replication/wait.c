/* WAIT: clients that block until enough replicas have acknowledged an offset. The driver keeps the clients; here are
 * their numbers, by offset, by id and by deadline. */
#include "replication/inner.h"

#include "common/memory/alloc.h"

void wait_init(struct waits *w)
{
    for (int i = 0; i < BUCKETS; i++)
        list_init(&w->buckets[i]);
}

static struct heap *class_of(struct waits *w, const struct repl_wait *wait)
{
    if (wait->local)
        return &w->by_own_disk;
    int class = wait->replicas < 1 ? 0 : wait->replicas < WAIT_CLASSES ? wait->replicas : WAIT_CLASSES;
    return &w->by_offset[wait->fsynced][class > 0 ? class - 1 : 0];
}

static void waiter_free(struct waits *w, struct waiter *x)
{
    heap_remove(class_of(w, &x->wait), &x->by_offset);
    list_remove(&x->in_bucket);
    heap_remove(&w->deadlines, &x->in_heap);
    mem_free(x);
}

void wait_done(struct repl *r)
{
    for (int f = 0; f < 2; f++) {
        for (int i = 0; i < WAIT_CLASSES; i++) {
            struct heap *class = &r->waits.by_offset[f][i];
            while (class->n)
                waiter_free(&r->waits, HEAP_ITEM(heap_top(class), struct waiter, by_offset));
            heap_done(class);
        }
    }
    while (r->waits.by_own_disk.n)
        waiter_free(&r->waits, HEAP_ITEM(heap_top(&r->waits.by_own_disk), struct waiter, by_offset));
    heap_done(&r->waits.by_own_disk);
    heap_done(&r->waits.deadlines);
}

/* Writes from before the first replica attached all have offset 0, which a replica has only once it has loaded the
 * snapshot. Its first ACK says so. */
static bool counts(const struct replica *p)
{
    return p->state == ONLINE && p->acked_once;
}

int repl_acked(const struct repl *r, int64_t offset, bool fsynced)
{
    int count = 0;
    LIST_EACH(&r->replicas, n)
    {
        const struct replica *p = LIST_ITEM(n, struct replica, in_list);
        if (counts(p) && (fsynced ? p->fsynced : p->acked) >= offset)
            count++;
    }
    return count;
}

static void wake(struct repl *r, uint64_t id, int count)
{
    struct repl_action *a = repl_act(r, REPL_WAKE);
    a->wait_id = id;
    a->n = (uint64_t)count;
}

void wait_add(struct repl *r, const struct repl_wait *wait)
{
    struct waits *w = &r->waits;
    int have = repl_acked(r, wait->offset, wait->fsynced);
    bool local = wait->local && r->link.fsynced < wait->offset;
    if ((have >= wait->replicas && !local) || wait->deadline <= r->env.now) {
        wake(r, wait->id, have);
        return;
    }
    struct waiter *x = mem_zalloc(sizeof(*x));
    x->wait = *wait;
    x->wait.local = local;
    heap_set(class_of(w, &x->wait), &x->by_offset, wait->offset);
    list_push_back(&w->buckets[bucket_of(wait->id)], &x->in_bucket);
    if (wait->deadline != REPL_NEVER)
        heap_set(&w->deadlines, &x->in_heap, wait->deadline);
    r->getack_wanted = true;
}

void wait_remove(struct repl *r, uint64_t id)
{
    LIST_EACH(&r->waits.buckets[bucket_of(id)], n)
    {
        struct waiter *x = LIST_ITEM(n, struct waiter, in_bucket);
        if (x->wait.id != id)
            continue;
        waiter_free(&r->waits, x);
        return;
    }
}

void wait_fsynced(struct repl *r)
{
    struct heap *class = &r->waits.by_own_disk;
    while (heap_top_key(class) <= r->link.fsynced) {
        struct waiter *x = HEAP_ITEM(heap_top(class), struct waiter, by_offset);
        struct repl_wait wait = x->wait;
        waiter_free(&r->waits, x);
        wait_add(r, &wait); /* now for the replicas, if they are not there yet */
    }
}

static void settle_one(struct repl *r, struct waiter *x, int have)
{
    wake(r, x->wait.id, have);
    waiter_free(&r->waits, x);
}

/* The offsets that the best replicas have, highest first, at most WAIT_CLASSES; returns how many. */
static int best_offsets(const struct repl *r, bool fsynced, int64_t best[WAIT_CLASSES])
{
    int n = 0;
    LIST_EACH(&r->replicas, node)
    {
        const struct replica *p = LIST_ITEM(node, struct replica, in_list);
        int64_t have = fsynced ? p->fsynced : p->acked;
        int at = n;
        if (!counts(p) || (n == WAIT_CLASSES && have <= best[n - 1]))
            continue;
        n += n < WAIT_CLASSES;
        for (at = at < n ? at : n - 1; at > 0 && best[at - 1] < have; at--)
            best[at] = best[at - 1];
        best[at] = have;
    }
    return n;
}

/* Those who need at least WAIT_CLASSES replicas, each by himself; few will. */
static void wake_demanding(struct repl *r, struct heap *class)
{
    for (size_t i = 0; i < class->n;) {
        struct waiter *x = HEAP_ITEM(class->slots[i].node, struct waiter, by_offset);
        int have = repl_acked(r, x->wait.offset, x->wait.fsynced);
        if (have >= x->wait.replicas) {
            settle_one(r, x, have);
            i = 0; /* the others have moved */
        } else {
            i++;
        }
    }
}

void wait_acked(struct repl *r)
{
    for (int f = 0; f < 2; f++) {
        struct heap *classes = r->waits.by_offset[f];
        int64_t best[WAIT_CLASSES];
        int n = best_offsets(r, f, best);
        for (int i = 0; i < n && i < WAIT_CLASSES - 1; i++) {
            while (heap_top_key(&classes[i]) <= best[i]) {
                struct waiter *x = HEAP_ITEM(heap_top(&classes[i]), struct waiter, by_offset);
                settle_one(r, x, repl_acked(r, x->wait.offset, f));
            }
        }
        if (n == WAIT_CLASSES)
            wake_demanding(r, &classes[WAIT_CLASSES - 1]);
    }
}

void wait_tick(struct repl *r)
{
    while (heap_top_key(&r->waits.deadlines) <= r->env.now) {
        struct waiter *x = HEAP_ITEM(heap_top(&r->waits.deadlines), struct waiter, in_heap);
        settle_one(r, x, repl_acked(r, x->wait.offset, x->wait.fsynced));
    }
}
