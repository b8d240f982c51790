/* ouro-check-rdb: is a snapshot whole, and what of a damaged one can be kept? */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/durable.h"
#include "common/json.h"
#include "tools/cli/crash.h"
#include "tools/repair/options.h"

static const char usage[] =
    "Usage: ouro-check-rdb [OPTION]... FILE\n"
    "Reads an RDB file as the server does and reports the first corruption. Stop the server before a repair.\n"
    "\n"
    "Options:\n"
    "      --fix                 Replace FILE with a file that has the keys before the corruption. The original\n"
    "                            is kept as FILE.damaged.\n"
    "      --yes                 Do not ask for confirmation.\n"
    "      --skip-unsupported    Skip keys of types that Ouro does not support, as the directive\n"
    "                            rdb-skip-unsupported-keys does.\n"
    "      --json                Print the result as one line of JSON.\n"
    CLI_GENERAL_HELP
    "\n"
    "Exit status: 0 if the file is intact or was repaired, 1 otherwise.\n";

struct range {
    int fd;
    uint64_t at, end;
};

static ssize_t read_range(void *ctx, void *to, size_t n)
{
    struct range *r = ctx;
    ssize_t got = pread(r->fd, to, n < r->end - r->at ? n : r->end - r->at, (off_t)r->at);
    if (got < 0)
        return -errno;
    r->at += (uint64_t)got;
    return got;
}

/* Reads the first `end` bytes of a file of `size` bytes. */
static void read_image(struct image *m, const struct repair_options *o, int fd, uint64_t end, uint64_t size)
{
    struct range range = { fd, 0, end };
    struct rdb_source source = { read_range, &range, end };
    struct rdb_reader r;
    rdb_reader_init(&r, &source, true);
    image_read(m, &r, o, o->path, size, o->fix);
    rdb_reader_done(&r);
}

/* Where the zeros begin that the file ends with. */
static uint64_t end_of_data(int fd, uint64_t end)
{
    char block[16384];
    while (end > 0) {
        size_t n = end < sizeof(block) ? end : sizeof(block);
        if (pread(fd, block, n, (off_t)(end - n)) != (ssize_t)n)
            break;
        for (; n > 0; n--, end--)
            if (block[n - 1])
                return end;
    }
    return end;
}

static int complain(const char *path, int error)
{
    fprintf(stderr, "ouro-check-rdb: %s: %s\n", path, strerror(error));
    return 1;
}

/* Sound files of newer servers and unreadable disks are none of a repair's business. */
static bool is_damaged(const struct image *m)
{
    enum rdb_failure f = m->report.error.failure;
    return f == RDB_CORRUPT || f == RDB_CUT_SHORT;
}

/* A power loss can leave zeros in place of the end of a file. They read as the rest of a value and as an empty key, so
 * a damaged file is read again without them. */
static void read_sound_part(struct image *m, const struct repair_options *o, int fd, uint64_t size)
{
    enum { CHECKSUM_BYTES = 8 }; /* zeros in a file without a checksum */
    read_image(m, o, fd, size, size);
    uint64_t end = is_damaged(m) ? end_of_data(fd, size) : size;
    if (end == 0 || size - end <= CHECKSUM_BYTES)
        return;
    image_done(m);
    read_image(m, o, fd, end, size);
}

static void print_json(const struct repair_options *o, const struct image *m, bool repaired)
{
    const struct rdb_load_report *p = &m->report;
    char reason[512];
    struct json j = JSON_INIT;
    json_object(&j, NULL);
    json_str(&j, "file", o->path);
    json_bool(&j, "whole", p->error.failure == RDB_FINE);
    json_number(&j, "version", p->version);
    json_str(&j, "written_by", p->redis_ver);
    json_number(&j, "keys", (double)image_keys(m));
    json_number(&j, "bytes", (double)m->size);
    if (p->foreign)
        json_number(&j, "unsupported_keys", (double)p->foreign);
    if (p->error.failure != RDB_FINE) {
        json_bool(&j, "damaged", is_damaged(m));
        json_number(&j, "at", (double)p->error.offset);
        json_str(&j, "reason", image_reason(p, reason));
        json_bool(&j, "repaired", repaired);
    }
    json_end_object(&j);
    json_print(&j, stdout);
}

static void print_text(const struct repair_options *o, const struct image *m)
{
    const struct rdb_load_report *p = &m->report;
    char reason[512];
    if (p->error.failure != RDB_FINE) {
        printf("%s: %s at byte %" PRIu64 " of %" PRIu64 ": %s.\n%" PRIu64 " keys before that point are intact.\n",
               o->path, is_damaged(m) ? "DAMAGED" : "can't be read", p->error.offset, m->size, image_reason(p, reason),
               image_keys(m));
        return;
    }
    printf("%s: intact. RDB version %d%s%s, %" PRIu64 " keys, %" PRIu64 " bytes, %s.\n", o->path, p->version,
           !p->redis_ver[0] ? ""
           : p->of_valkey   ? " of Valkey "
                            : " of Redis ",
           p->redis_ver, image_keys(m), m->size, p->checked ? "checksum OK" : "no checksum");
    if (p->foreign)
        printf("%" PRIu64 " keys of unsupported types were not counted.\n", p->foreign);
}

/* The new file is whole and on the disk before the old one is touched. */
static bool exchange(const struct repair_options *o, struct image *m)
{
    char fresh[4096], damaged[4096], question[9000];
    snprintf(fresh, sizeof(fresh), "%s.repaired", o->path);
    snprintf(damaged, sizeof(damaged), "%s.damaged", o->path);
    if (image_keys(m) == 0 && m->functions_n == 0) {
        fprintf(stderr, "ouro-check-rdb: no data before the corruption can be recovered\n");
        return false;
    }
    snprintf(question, sizeof(question), "%s will contain %" PRIu64 " keys. The original will be saved as %s.", o->path,
             image_keys(m), damaged);
    if (!say_confirm(o, question))
        return false;
    int fd = image_write(m, fresh);
    if (fd < 0)
        return complain(fresh, -fd) == 0;
    if (link(o->path, damaged) < 0) {
        int error = errno;
        (void)close(fd);
        (void)unlink(fresh);
        return complain(damaged, error) == 0;
    }
    int r = durable_rename(AT_FDCWD, fd, fresh, o->path);
    (void)close(fd);
    if (r < 0)
        return complain(o->path, -r) == 0;
    if (!o->json)
        printf("%s was repaired.\n", o->path);
    return true;
}

int main(int argc, char **argv)
{
    crash_report_install();
    struct repair_options o;
    enum cli_result next = repair_options(argc, argv, false, usage, &o);
    if (next != CLI_RUN)
        return next == CLI_ERROR;
    int fd = open(o.path, O_RDONLY | O_CLOEXEC);
    struct stat st;
    if (fd < 0 || fstat(fd, &st) < 0)
        return complain(o.path, errno);
    if (!S_ISREG(st.st_mode))
        return complain(o.path, S_ISDIR(st.st_mode) ? EISDIR : EINVAL);
    struct image m;
    read_sound_part(&m, &o, fd, (uint64_t)st.st_size);
    (void)close(fd);
    bool whole = m.report.error.failure == RDB_FINE, repaired = false;
    if (!o.json)
        print_text(&o, &m);
    if (!whole && o.fix && !is_damaged(&m))
        fprintf(stderr, "ouro-check-rdb: the error is not corruption, so there is nothing to repair\n");
    else if (!whole && o.fix)
        repaired = exchange(&o, &m);
    if (o.json)
        print_json(&o, &m, repaired);
    image_done(&m);
    return !whole && !repaired;
}
