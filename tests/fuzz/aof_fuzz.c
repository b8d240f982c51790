/* The commands of an append-only file. aof_read_command has a fast path for short commands, so each command that it
 * accepts is read again with the general RESP reader, which must find the same arguments and the same end. */
#include "server/persist/aof_read.h"

#include <stdlib.h>

#include "common/assert.h"
#include "common/resp/read.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct resp_token next_token(struct bytes *in)
{
    struct resp_token t;
    ASSERT(resp_read(*in, SIZE_MAX / 2, &t) == RESP_READ_TOKEN);
    ASSERT(!t.null);
    *in = bytes_of(in->p + t.used, in->n - t.used);
    return t;
}

static void check_tokens(struct bytes command, int argc, const struct bytes *argv)
{
    struct resp_token t = next_token(&command);
    ASSERT(t.kind == '*');
    ASSERT(t.n == argc);
    for (int i = 0; i < argc; i++) {
        t = next_token(&command);
        ASSERT(t.kind == '$');
        ASSERT(t.text.p == argv[i].p);
        ASSERT(t.text.n == argv[i].n);
    }
    ASSERT(command.n == 0);
}

/* The copy has the exact size, so that a sanitizer sees a read beyond it. */
static ssize_t read_copy(struct bytes in, struct arena *a)
{
    char *copy = memcpy(malloc(in.n), in.p, in.n);
    struct bytes *argv = NULL;
    int argc = 0;
    ssize_t used = aof_read_command(bytes_of(copy, in.n), a, &argc, &argv);
    ASSERT(used <= (ssize_t)in.n);
    if (used > 0 && argc > 0)
        check_tokens(bytes_of(copy, (size_t)used), argc, argv);
    if (used == 0)
        (void)aof_read_expected(bytes_of(copy, in.n));
    free(copy);
    return used;
}

/* A command needs none of the bytes after it. If a crash cuts it short, it is incomplete and not damaged. */
static void check_cuts(struct bytes command, struct arena *a)
{
    enum { CUTS_MAX = 24 };
    ASSERT(read_copy(command, a) == (ssize_t)command.n);
    for (size_t cut = 1; cut <= CUTS_MAX && cut < command.n; cut++) {
        ASSERT(read_copy(bytes_of(command.p, cut), a) == 0);
        ASSERT(read_copy(bytes_of(command.p, command.n - cut), a) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes in = bytes_of(data, size);
    struct arena a;
    arena_init(&a);
    for (ssize_t used; in.n > 0 && (used = read_copy(in, &a)) > 0;) {
        check_cuts(bytes_of(in.p, (size_t)used), &a);
        in = bytes_of(in.p + used, in.n - (size_t)used);
        arena_reset(&a);
    }
    arena_done(&a);
    return 0;
}
