/* See view.h. */
#include "cluster/view.h"

#include "common/xxh3.h"

enum { ID, ADDRESS, FLAGS, MASTER, PING, PONG, EPOCH, LINK, FIELDS };

/* Takes the line at *at, and appends what belongs to the view. */
static void write_line(const char **at, struct buf *to)
{
    const char *next = *at, *end = next + strcspn(next, "\n");
    *at = end + (*end != '\0');
    struct bytes field[FIELDS];
    for (int i = 0; i < FIELDS; i++) {
        next += strspn(next, " ");
        field[i] = bytes_of(next, strcspn(next, " \r\n"));
        next += field[i].n;
    }
    if (!field[LINK].n || memmem(field[FLAGS].p, field[FLAGS].n, "handshake", strlen("handshake")))
        return;
    size_t own = strncmp(field[FLAGS].p, "myself,", strlen("myself,")) == 0 ? strlen("myself,") : 0;
    field[FLAGS] = bytes_of(field[FLAGS].p + own, field[FLAGS].n - own);
    field[PING] = field[PONG] = bytes_of_str("0");
    if (!bytes_is(field[MASTER], "-"))
        field[EPOCH] = bytes_of_str("0");
    for (int i = 0; i < LINK; i++) {
        (void)buf_append(to, field[i]);
        (void)buf_append_char(to, ' ');
    }
    (void)buf_append_str(to, "disconnected");
    size_t slots = strcspn(next, "[\r\n");
    while (slots && next[slots - 1] == ' ')
        slots--;
    (void)buf_append(to, bytes_of(next, slots));
    (void)buf_append_char(to, '\n');
}

void view_write(const char *nodes, const char *except_id, struct buf *to)
{
    while (*nodes) {
        size_t before = to->n;
        bool omitted = except_id && strncmp(nodes, except_id, strlen(except_id)) == 0;
        write_line(&nodes, to);
        to->n = omitted ? before : to->n;
    }
}

uint64_t view_digest(const char *nodes)
{
    uint64_t digest = 0;
    struct buf line = BUF_INIT(BUF_UNLIMITED);
    for (; *nodes; buf_clear(&line)) {
        write_line(&nodes, &line);
        digest += line.n ? xxh3(buf_bytes(&line)) : 0;
    }
    buf_done(&line);
    return digest;
}
