/* The shared table: any bytes as a message, as an update and as a file. What a node has accepted, it can save and load
 * again. */
#include "cluster/shared/shared.h"

#include "common/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct bytes in_files(void *unused, struct bytes key)
{
    return bytes_of(key.p, key.n % 2);
}

static void check_saved(struct bytes file)
{
    struct shared *s = shared_new(2, in_files, NULL);
    ASSERT(shared_load(s, file) == SHARED_FILE_INTACT);
    shared_free(s);
}

static void step(struct shared *s, struct shared_event e, struct shared_actions *actions)
{
    e.now = e.wall = 1000;
    shared_step(s, &e, actions);
    for (const struct shared_action *a = actions->v; a < actions->v + actions->n; a++)
        if (a->kind == SHARED_SAVE && !a->appends)
            check_saved(a->bytes);
}

static void run_machine(struct bytes in)
{
    struct shared_member members[] = { { .is_me = true, .votes = true }, { .votes = true, .connected = true } };
    memset(members[0].id, '0', SHARED_ID);
    memset(members[1].id, '1', SHARED_ID);
    struct shared_actions actions = { 0 };
    struct shared *s = shared_new(1, in_files, NULL);
    (void)shared_load(s, in);
    step(s, (struct shared_event){ .kind = SHARED_MEMBERS, .members = { members, 2, true, 1000 } }, &actions);
    step(s, (struct shared_event){ .kind = SHARED_MESSAGE, .message = in }, &actions);
    step(s, (struct shared_event){ .kind = SHARED_BEGIN, .until = 2000 }, &actions);
    step(s, (struct shared_event){ .kind = SHARED_TICK }, &actions);
    shared_actions_done(&actions);
    shared_free(s);
}

/* This reaches what the checksums of a file hide from random changes. */
static void merge_update(struct bytes in)
{
    struct shared_table table;
    struct shared_table copy;
    shared_table_init(&table);
    shared_table_init(&copy);
    shared_table_write(&table, 1, &(struct shared_entry){ .key = BYTES("ua"), .value = BYTES("x"), .version = 1 });
    shared_table_write(&table, 9, &(struct shared_entry){ .key = BYTES("ub"), .kind = SHARED_DELETED, .version = 2 });
    uint64_t before = table.clock_digest;
    if (!shared_table_merge(&table, in))
        ASSERT(table.clock_digest == before);
    (void)shared_table_merge_baselines(&table, in);
    struct buf update = BUF_INIT(BUF_UNLIMITED);
    shared_table_encode(&table, NULL, SHARED_WITH_NOTES, &update);
    ASSERT(shared_table_merge(&copy, buf_bytes(&update)));
    ASSERT(copy.digest == table.digest);
    ASSERT(copy.clock_digest == table.clock_digest);
    buf_done(&update);
    shared_table_clear(&table);
    shared_table_clear(&copy);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    run_machine(bytes_of(data, size));
    merge_update(bytes_of(data, size));
    return 0;
}
