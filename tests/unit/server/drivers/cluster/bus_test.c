/* The connections of the bus: bytes become frames however they are cut, and what is no frame ends its connection
 * only. */
#include "server/drivers/cluster/bus.h"

#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>

#include "cluster/wire.h"
#include "tests/unit/server/cluster_node.h"

TestSuite(bus, .init = start_in_cluster, .fini = stop_in_cluster, .timeout = 60);

static int dial_bus(void)
{
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_port = htons((uint16_t)(h.port + 10000)) };
    a.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    cr_assert_eq(connect(fd, (struct sockaddr *)&a, sizeof(a)), 0);
    return fd;
}

static void put(int fd, const char *bytes, size_t n)
{
    cr_assert_eq(send(fd, bytes, n, MSG_NOSIGNAL), (ssize_t)n);
}

/* Reads one frame; 0: the connection ended, -1: nothing comes. */
static int hear_frame(int fd, char *ret_bytes)
{
    size_t n = 0;
    while (n < WIRE_HEADER) {
        struct pollfd poll_fd = { .fd = fd, .events = POLLIN };
        if (poll(&poll_fd, 1, 30000) <= 0)
            return -1;
        ssize_t r = recv(fd, ret_bytes + n, WIRE_HEADER - n, 0);
        if (r <= 0)
            return 0;
        n += (size_t)r;
    }
    return 1;
}

static bool stays_silent(int fd)
{
    return poll(&(struct pollfd){ .fd = fd, .events = POLLIN }, 1, 300) == 0;
}

static size_t ping(char *dst)
{
    static const uint8_t none[WIRE_SLOTS];
    struct frame f = { .type = WIRE_PING, .sender = "cccccccccccccccccccccccccccccccccccccccc", .slots = none,
                       .port = 1, .bus_port = 2, .flags = CLUSTER_NODE_MASTER | CLUSTER_NODE_MYSELF };
    wire_encode(&f, dst);
    return wire_size(&f);
}

static bool is_pong(const char *bytes)
{
    struct frame f;
    return wire_decode(bytes_of(bytes, WIRE_HEADER), &f) && f.type == WIRE_PONG && memcmp(f.sender, ME, 40) == 0;
}

Test(bus, a_frame_may_come_in_pieces_and_several_at_once)
{
    char out[2 * WIRE_HEADER], in[WIRE_HEADER];
    size_t n = ping(out);
    (void)ping(out + n);
    int fd = dial_bus();
    for (size_t at = 0; at < n; at += 500) {
        put(fd, out + at, n - at < 500 ? n - at : 500);
        usleep(2000);
    }
    cr_assert_eq(hear_frame(fd, in), 1);
    cr_assert(is_pong(in));
    put(fd, out, 2 * n);
    for (int i = 0; i < 2; i++) {
        cr_assert_eq(hear_frame(fd, in), 1);
        cr_assert(is_pong(in));
    }
    cr_assert(stays_silent(fd), "that was all");
    close(fd);
}

Test(bus, what_is_no_frame_ends_its_connection_and_no_other)
{
    static const char *const wrong[] = { "GET / HTTP/1.1\r\n\r\n", "RCmb\0\0\0\x07", "RCmb\xff\xff\xff\xff" };
    char out[WIRE_HEADER], in[WIRE_HEADER];
    size_t n = ping(out);
    int good = dial_bus();
    for (size_t i = 0; i < sizeof(wrong) / sizeof(*wrong); i++) {
        int fd = dial_bus();
        put(fd, wrong[i], 8);
        cr_assert_eq(hear_frame(fd, in), 0, "%zu", i);
        close(fd);
    }
    put(good, out, n);
    cr_assert_eq(hear_frame(good, in), 1);
    cr_assert_str_eq(ask(p, "PING"), "PONG");
    close(good);
}

Test(bus, a_frame_of_another_version_is_passed_over)
{
    char out[WIRE_HEADER], in[WIRE_HEADER];
    size_t n = ping(out);
    int fd = dial_bus();
    out[9] = 2;
    put(fd, out, n);
    cr_assert(stays_silent(fd));
    out[9] = 1;
    put(fd, out, n);
    cr_assert_eq(hear_frame(fd, in), 1);
    close(fd);
}
