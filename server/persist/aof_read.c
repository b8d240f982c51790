/* See aof_read.h. */
#include "server/persist/aof_read.h"

#include <string.h>

#include "common/num.h"
#include "common/resp/read.h"

ssize_t aof_read_command(struct bytes in, struct arena *a, int *ret_argc, struct bytes **ret_argv)
{
    const char *line_end = in.n ? memchr(in.p, '\n', in.n) : NULL;
    *ret_argc = 0;
    if (in.n && *in.p == '#')
        return line_end ? line_end - in.p + 1 : 0;
    struct resp_token t;
    enum resp_read_status st = resp_read(in, SIZE_MAX / 2, &t);
    if (st != RESP_READ_TOKEN)
        return st == RESP_READ_MORE ? 0 : -1;
    enum { ARGS_MAX = 1 << 30 };
    if (t.kind != '*' || t.null || t.n < 1 || t.n > ARGS_MAX)
        return -1;
    if ((size_t)t.n > in.n) /* each takes some bytes */
        return 0;
    struct bytes *argv = arena_array(a, (size_t)t.n, sizeof(*argv));
    size_t argc = (size_t)t.n, at = t.used;
    for (size_t i = 0; i < argc; i++) {
        st = resp_read(bytes_of(in.p + at, in.n - at), SIZE_MAX / 2, &t);
        if (st == RESP_READ_MORE)
            return 0;
        if (st != RESP_READ_TOKEN || t.kind != '$' || t.null)
            return -1;
        argv[i] = t.text;
        at += t.used;
    }
    *ret_argc = (int)argc;
    *ret_argv = argv;
    return (ssize_t)at;
}

bool aof_read_timestamp(struct bytes line, int64_t *ret_seconds)
{
    while (line.n && (line.p[line.n - 1] == '\n' || line.p[line.n - 1] == '\r'))
        line.n--;
    return line.n > 4 && memcmp(line.p, "#TS:", 4) == 0 && num_parse_i64(bytes_of(line.p + 4, line.n - 4), ret_seconds);
}
