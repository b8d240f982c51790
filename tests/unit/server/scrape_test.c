/* Bounds the work of each /metrics step. Time cannot be tested reliably, so the memory of slots and clients is made
 * unreadable during a step, and each part that the step touches is counted and made readable again. */
#include "server/http/scrape.h"

#include <signal.h>
#include <sys/mman.h>

#include "server/clients/clients.h"
#include "server/keyspace/inner.h"
#include "server/keyspace/slots.h"
#include "tests/unit/server/cluster_node.h"

TestSuite(scrape, .init = start_in_cluster, .fini = stop_in_cluster, .timeout = 60);

enum { PARTS_MAX = 512, CLIENTS = 200, PAGE = 4096 };

static struct parts {
    int n;
    size_t size; /* of each */
    char *at[PARTS_MAX];
    bool closed[PARTS_MAX];
    int touched; /* in this step */
    int most;    /* in any */
} slot_pages = { .size = sizeof(struct slot_page) }, client_pages = { .size = PAGE };

static void set_closed(struct parts *of, int i, bool closed)
{
    of->closed[i] = closed;
    if (mprotect(of->at[i], of->size, closed ? PROT_NONE : PROT_READ | PROT_WRITE) < 0)
        abort();
}

static bool open_part(struct parts *of, const char *at)
{
    for (int i = 0; i < of->n; i++) {
        if (!of->closed[i] || at < of->at[i] || at >= of->at[i] + of->size)
            continue;
        set_closed(of, i, false);
        of->touched++;
        return true;
    }
    return false;
}

static void on_fault(int signo, siginfo_t *info, void *ctx)
{
    (void)ctx;
    if (!open_part(&slot_pages, info->si_addr) && !open_part(&client_pages, info->si_addr))
        (void)signal(signo, SIG_DFL); /* a fault like any other */
}

static void add_part(struct parts *of, void *at)
{
    char *begin = (char *)((uintptr_t)at / of->size * of->size);
    for (int i = 0; i < of->n; i++)
        if (of->at[i] == begin)
            return;
    cr_assert_lt(of->n, PARTS_MAX);
    of->at[of->n++] = begin;
}

static void find_parts(struct node *n)
{
    const struct slots *slots = ks_db(node_keyspace(n), 0)->slots;
    for (unsigned i = 0; i < SLOT_PAGES; i++)
        add_part(&slot_pages, slots->pages[i]);
    LIST_EACH(clients_list(node_clients(n)), at) {
        add_part(&client_pages, LIST_ITEM(at, struct client, all));
    }
}

static void set_all_closed(struct parts *of, bool closed)
{
    for (int i = 0; i < of->n; i++)
        if (of->closed[i] != closed)
            set_closed(of, i, closed);
}

static void end_step(struct parts *of)
{
    of->most = of->touched > of->most ? of->touched : of->most;
    of->touched = 0;
    set_all_closed(of, true);
}

static void scrape_once(struct call *c, void *ctx)
{
    int *steps = ctx;
    struct scrape *s = scrape_new(c->node);
    struct sigaction before, action = { .sa_sigaction = on_fault, .sa_flags = SA_SIGINFO | SA_NODEFER };
    find_parts(c->node);
    sigaction(SIGSEGV, &action, &before);
    set_all_closed(&slot_pages, true);
    set_all_closed(&client_pages, true);
    for (bool more = true; more; ++*steps) {
        more = scrape_step(s);
        end_step(&slot_pages);
        end_step(&client_pages);
    }
    set_all_closed(&slot_pages, false);
    set_all_closed(&client_pages, false);
    sigaction(SIGSEGV, &before, NULL);
    scrape_free(s);
}

Test(scrape, no_step_looks_at_all_slots_or_all_clients)
{
    struct peer *peers[CLIENTS];
    char line[32];
    int steps = 0;
    for (int i = 0; i < 600; i++) { /* some for each page of slots */
        snprintf(line, sizeof(line), "SET %d x", i);
        cr_assert_str_eq(ask(p, line), "OK");
    }
    for (int i = 0; i < CLIENTS; i++) {
        peers[i] = node_dial(&h);
        cr_assert_str_eq(ask(peers[i], "PING"), "PONG");
    }
    node_probe(&h, scrape_once, &steps);
    cr_expect_eq(slot_pages.n, SLOT_PAGES);
    cr_expect_gt(client_pages.n, 16);
    /* the ten heaviest by time and by memory may lie anywhere */
    cr_expect(slot_pages.most > 0 && slot_pages.most <= 20, "%d of %d", slot_pages.most, slot_pages.n);
    cr_expect_leq(client_pages.most, 4, "%d of %d", client_pages.most, client_pages.n);
    cr_expect_gt(steps, 30);
    for (int i = 0; i < CLIENTS; i++)
        peer_hang_up(peers[i]);
}
