#include "replication/ids.h"

#include "common/sha.h"
#include "common/text.h"

void ids_next(struct ids *ids, struct repl_id *ret_id)
{
    unsigned char input[sizeof(ids->seed) + sizeof(ids->n)], digest[SHA256_BYTES];
    ids->n++;
    memcpy(input, ids->seed, sizeof(ids->seed));
    memcpy(input + sizeof(ids->seed), &ids->n, sizeof(ids->n));
    sha256_sum(digest, bytes_of(input, sizeof(input)));
    text_hex(ret_id->hex, digest, REPL_ID_LEN / 2);
    ret_id->hex[REPL_ID_LEN] = 0;
}

bool ids_parse(struct bytes in, struct repl_id *ret_id)
{
    unsigned char raw[REPL_ID_LEN / 2];
    if (!text_unhex(raw, sizeof(raw), in))
        return false;
    text_hex(ret_id->hex, raw, sizeof(raw));
    ret_id->hex[REPL_ID_LEN] = 0;
    return true;
}
