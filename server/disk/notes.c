/* See notes.h. A line has a fixed size, so a note is changed in place, which needs no free space on the disk. */
#include "server/disk/notes.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "common/num.h"
#include "common/sha.h"
#include "server/io.h"

enum { ID_SIZE = 2 * SHA1_BYTES, LINE_SIZE = 64, FILE_MAX = 1024 * LINE_SIZE };

static int overwrite(const char *path, struct bytes text)
{
    struct io_spot *spot = NULL;
    int r = io_spot_open(path, &spot);
    r = r < 0 ? r : io_spot_write(spot, text);
    r = r < 0 ? r : io_spot_sync(spot);
    io_spot_close(spot);
    return r;
}

static int access_line(const char *path, struct buf *text, struct bytes name, int64_t *value)
{
    char line[LINE_SIZE + 1];
    sha1_hex(line, name);
    (void)snprintf(line + ID_SIZE, sizeof(line) - ID_SIZE, " %-22" PRId64 "\n", *value);
    for (char *at = text->p; at < text->p + text->n; at += LINE_SIZE) {
        if (text->n % LINE_SIZE || at[LINE_SIZE - 1] != '\n')
            return -EBADMSG;
        if (memcmp(at, line, ID_SIZE) != 0)
            continue;
        if (*value < 0)
            return num_parse_i64(bytes_of(at + ID_SIZE + 1, strcspn(at + ID_SIZE + 1, " \n")), value) ? 0 : -EBADMSG;
        memcpy(at, line, LINE_SIZE);
        return overwrite(path, buf_bytes(text));
    }
    if (text->n >= FILE_MAX)
        return -EFBIG;
    if (*value < 0) {
        *value = 0;
        return io_may_write(".");
    }
    (void)buf_append(text, bytes_of(line, LINE_SIZE));
    return io_replace_file(path, buf_bytes(text), 0644);
}

int notes_access(int port, struct bytes name, int64_t *value)
{
    char path[32];
    struct buf text = BUF_INIT(BUF_UNLIMITED);
    (void)snprintf(path, sizeof(path), "notes-%d.ouro", port);
    int r = io_read_file(path, 2 * FILE_MAX, &text);
    if (r == 0 || r == -ENOENT)
        r = access_line(path, &text, name, value);
    buf_done(&text);
    return r > 0 ? -EIO : r; /* The directory could not be synced. */
}
