/* See pieces.h. The commands come from the code that migrates slots. Only RESTORE can set a key's access frequency, so
 * it first creates the key with a placeholder element, which is removed at the end. */
#include "pieces.h"

#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/resp/read.h"
#include "server/persist/rdb_format.h"
#include "server/snapshot/value_copy.h"

#define PLACEHOLDER   "ouro-slots-placeholder-5f0c2a91"
#define ORPHAN_TTL_MS "86400000" /* after which the server deletes what a killed tool has left */

struct builder {
    const struct record *record;
    struct bytes name;
    piece_sink *sink;
    void *context;
};

const char *pieces_name(int slot, char name[static PIECES_NAME_SIZE])
{
    char tag[NUM_I64_MAX];
    int n = 0;
    while ((int)key_slot(bytes_of(tag, num_format_i64(tag, n))) != slot)
        n++;
    (void)snprintf(name, PIECES_NAME_SIZE, "ouro-slots-incomplete:{%d}", n);
    return name;
}

int usage_append(struct key_usage usage, struct bytes *argv, int argc, char text[static NUM_I64_MAX])
{
    if (usage.freq < 0 && usage.idle_s < 0)
        return argc;
    argv[argc++] = usage.freq >= 0 ? BYTES("FREQ") : BYTES("IDLETIME");
    argv[argc++] = bytes_of(text, num_format_i64(text, usage.freq >= 0 ? usage.freq : usage.idle_s));
    return argc;
}

static bool create(const struct builder *b, struct bytes payload)
{
    char text[NUM_I64_MAX];
    struct bytes argv[7] = { BYTES("RESTORE"), b->name, BYTES(ORPHAN_TTL_MS), payload, BYTES("REPLACE") };
    return b->sink(b->context, usage_append(b->record->usage, argv, 5, text), argv, 1);
}

/* The encoding of a value with only the placeholder, and the command that removes it. */
struct placeholder {
    enum rdb_type rdb_type;
    const char *remove;
};

static struct placeholder placeholder_of(enum value_type type)
{
    switch (type) {
    case TYPE_STRING: return (struct placeholder){ RDB_STRING, NULL };
    case TYPE_LIST: return (struct placeholder){ RDB_LIST, "LPOP" };
    case TYPE_SET: return (struct placeholder){ RDB_SET, "SREM" };
    case TYPE_ZSET: return (struct placeholder){ RDB_ZSET_2, "ZREM" };
    case TYPE_HASH: return (struct placeholder){ RDB_HASH, "HDEL" };
    case TYPE_STREAM: /* Its first piece creates it. */
    case TYPE_JSON:   /* It is never written in pieces. */
    case TYPES_N: break;
    }
    PANIC("the type has no placeholder");
}

static bool create_with_placeholder(const struct builder *b, enum value_type type)
{
    static const char zeros[sizeof(double)];
    struct buf body = BUF_INIT(BUF_UNLIMITED);
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    (void)buf_append_char(&body, (char)placeholder_of(type).rdb_type);
    if (type != TYPE_STRING)
        (void)buf_printf(&body, "%c%c%s", 1, (int)strlen(PLACEHOLDER), PLACEHOLDER); /* the count and the length */
    if (type != TYPE_LIST && type != TYPE_SET)
        (void)buf_append(&body, bytes_of(zeros, type == TYPE_ZSET ? sizeof(double) : 1)); /* a score, or "" */
    rdb_dump_mark_7_0(buf_bytes(&body), &payload);
    bool ok = create(b, buf_bytes(&payload));
    buf_done(&body);
    buf_done(&payload);
    return ok;
}

/* The groups are encoded again, because the target may need an older format. */
static bool create_stream(const struct builder *b, struct bytes groups)
{
    struct record empty = { .key = b->name, .expire = NO_EXPIRE };
    if (!record_decode(&empty, groups))
        return create(b, groups);
    struct buf payload = BUF_INIT(BUF_UNLIMITED);
    (void)rdb_dump(empty.entry, false, &payload);
    record_done(&empty);
    bool ok = create(b, buf_bytes(&payload));
    buf_done(&payload);
    return ok;
}

static bool remove_placeholder(const struct builder *b, enum value_type type)
{
    const char *command = placeholder_of(type).remove;
    return !command || b->sink(b->context, type == TYPE_LIST ? 2 : 3,
                               (struct bytes[]){ bytes_of_str(command), b->name, BYTES(PLACEHOLDER) }, 1);
}

static bool forward_command(const struct builder *b, int argc, struct bytes *argv)
{
    if (bytes_is(argv[0], "restore")) /* the first piece of a stream */
        return create_stream(b, argv[3]);
    int key = bytes_is(argv[0], "xgroup") ? 2 : 1;
    argv[key] = b->name;
    return bytes_is(argv[0], "pexpireat") || b->sink(b->context, argc, argv, key);
}

static struct resp_token take_token(struct bytes *text)
{
    struct resp_token t = { 0 };
    (void)resp_read_own(*text, &t);
    *text = bytes_of(text->p + t.used, text->n - t.used);
    return t;
}

static bool forward_commands(const struct builder *b, struct bytes text)
{
    bool ok = true;
    while (ok && text.n) {
        int argc = (int)take_token(&text).n;
        struct bytes *argv = mem_zalloc((size_t)argc * sizeof(*argv));
        for (int i = 0; i < argc; i++)
            argv[i] = take_token(&text).text;
        ok = forward_command(b, argc, argv);
        mem_free(argv);
    }
    return ok;
}

bool pieces_build(const struct record *r, struct bytes name, piece_sink *sink, void *context)
{
    const struct builder b = { r, name, sink, context };
    enum value_type type = entry_type(r->entry);
    struct writer_buf out;
    struct value_copy copy;
    writer_buf_init(&out, 2);
    value_copy_init(&copy, &out.w);
    copy.keeps_pending = true;
    value_copy_begin(&copy, type);
    bool ok = type == TYPE_STREAM || create_with_placeholder(&b, type);
    for (bool last = false; ok && !last; writer_buf_reset(&out)) {
        last = value_copy_piece(&copy, r->entry);
        ok = forward_commands(&b, writer_buf_bytes(&out));
    }
    value_copy_done(&copy);
    writer_buf_done(&out);
    return ok && (type == TYPE_STREAM || remove_placeholder(&b, type));
}
