/* Transactions across shards: any bytes as ledger records and as messages. Afterward, a snapshot of the ledger must
 * load, and must give the same snapshot again. */
#include "common/assert.h"
#include "tests/unit/cluster/gateway/tx_fake.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_snapshot(struct tx_machine *m)
{
    struct buf first = BUF_INIT(BUF_UNLIMITED), second = BUF_INIT(BUF_UNLIMITED);
    tx_save(m, &first);
    tx_clear(m);
    ASSERT(tx_stats(m)->locked_slots == 0);
    ASSERT(tx_replay(m, buf_bytes(&first)));
    tx_save(m, &second);
    ASSERT(bytes_eq(buf_bytes(&first), buf_bytes(&second)));
    buf_done(&first);
    buf_done(&second);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes input = bytes_of(data, size);
    struct fake f;
    fake_init(&f);
    ASSERT(!tx_replay(f.machine, input) || tx_records_are_valid(input));
    for (int round = 0; round < 2; round++) {
        tx_received(f.machine, &fake_peer, input);
        fake_pass(&f, 5);
        if (f.running)
            tx_step(f.running, tx_shards(f.running) - 1, input, false);
        f.running = NULL;
    }
    check_snapshot(f.machine);
    fake_done(&f);
    return 0;
}
