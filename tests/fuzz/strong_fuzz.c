/* The text forms of strong mode: strong.conf, memberships and retirements. Whatever is accepted must survive being
 * written to a file and read again. */
#include <stdint.h>

#include "common/assert.h"
#include "replication/strong_file.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(const struct strong_file *f)
{
    struct arena arena = { 0 };
    struct strong_file again;
    struct bytes text = strong_file_format(f, &arena);
    ASSERT(strong_file_parse(text, &again) == NULL);
    ASSERT(bytes_eq(text, strong_file_format(&again, &arena)));
    arena_done(&arena);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes rest = bytes_of(data, size);
    struct strong_file f = { 0 };
    if (strong_file_parse(rest, &f) == NULL)
        check_round_trip(&f);

    /* A mutation rarely keeps the checksum valid, so the records are also parsed one by one. */
    f = (struct strong_file){ 0 };
    while (rest.n) {
        struct bytes line = field_take(&rest, '\n');
        (void)field_take(&line, ' ');
        if (!membership_parse(line, &f.membership))
            (void)retirement_parse(line, &f.retired);
        if (f.membership.shard)
            check_round_trip(&f);
    }
    return 0;
}
