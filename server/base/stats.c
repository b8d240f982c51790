/* Counters of the node (see stats.h). */
#include "server/base/stats.h"

#include "common/memory/alloc.h"
#include "server/base/command.h"

enum { CODES_MAX = 128, CODE_BYTES = 64 };

struct error_codes {
    int n;
    struct {
        char code[CODE_BYTES];
        uint64_t count;
    } list[CODES_MAX];
};

struct stats *stats_new(void)
{
    struct stats *s = mem_zalloc(sizeof(*s));
    s->error_codes = mem_zalloc(sizeof(struct error_codes));
    return s;
}

void stats_free(struct stats *s)
{
    if (!s)
        return;
    mem_free(s->error_codes);
    mem_free(s);
}

void stats_over_memory(struct stats *s, bool over, usec_t now)
{
    if (over && !s->over_memory_since) {
        s->over_memory_since = now;
    } else if (!over && s->over_memory_since) {
        s->over_memory_us += now - s->over_memory_since;
        s->over_memory_since = 0;
    }
}

void stats_reset(struct stats *s)
{
    struct error_codes *codes = s->error_codes;
    uint64_t startup = s->startup_memory;
    codes->n = 0;
    *s = (struct stats){
        .error_codes = codes, .startup_memory = startup, .backup = s->backup, .noreplicas_bytes = s->noreplicas_bytes
    };
}

int64_t stats_backup_age(const struct stats *s, msec_t started, msec_t now)
{
    msec_t since = s->backup.newest_s ? s->backup.current_at : started;
    return now > since ? (now - since) / 1000 : 0;
}

/* The first word of an error; "ERR" for texts without a code. */
static struct bytes code_of(struct bytes text)
{
    const char *space = memchr(text.p, ' ', text.n);
    size_t n = space ? (size_t)(space - text.p) : text.n;
    for (size_t i = 0; i < n; i++)
        if (text.p[i] == '\r' || text.p[i] == '\n')
            n = i;
    return bytes_of(text.p, n);
}

void stats_error(struct stats *s, struct bytes text)
{
    struct error_codes *codes = s->error_codes;
    struct bytes code = code_of(text);
    s->errors++;
    if (code.n == 0 || code.n >= CODE_BYTES)
        return;
    for (int i = 0; i < codes->n; i++) {
        if (!bytes_eq(code, bytes_of_str(codes->list[i].code)))
            continue;
        codes->list[i].count++;
        return;
    }
    if (codes->n == CODES_MAX) /* scripts can invent codes: the number of kinds is bounded */
        return;
    memcpy(codes->list[codes->n].code, code.p, code.n);
    codes->list[codes->n].code[code.n] = '\0';
    codes->list[codes->n++].count = 1;
}

void stats_each_error(const struct stats *s, void (*visit)(void *ctx, struct bytes code, uint64_t count), void *ctx)
{
    const struct error_codes *codes = s->error_codes;
    for (int i = 0; i < codes->n; i++)
        visit(ctx, bytes_of_str(codes->list[i].code), codes->list[i].count);
}
