/* Hashes the keys of requests when they are gathered, and prefetches them in batches before they run. */
#include "server/request/prefetch.h"

#include "server/keyspace/prefetch.h"
#include "server/request/dispatch_inner.h"

enum { KEYS_MAX = 16 };        /* of one request */
enum { SCRIPT_FIRST_KEY = 3 }; /* position in EVAL and FCALL, after the number of keys */
STATIC_ASSERT((int)KEYS_MAX <= (int)KS_PREFETCH_MAX, "a batch takes at least one request");

static __attribute__((noinline)) void hash_many(struct arena *a, struct request *r, int last)
{
    const struct command_keys_at *at = &r->cmd->row->keys;
    r->hashes = arena_alloc(a, KEYS_MAX * sizeof(*r->hashes));
    for (int i = at->first; i <= last && i < (int)r->argc && r->keys_n < KEYS_MAX; i += at->step)
        r->hashes[r->keys_n++] = ks_hash(r->client->db, r->argv[i]);
    if (r->keys_n == 1) { /* MSET of one pair: `hash` says it, as whoever asks for one key's expects */
        r->hash = r->hashes[0];
        r->hashes = NULL;
    }
}

void prefetch_hash_keys(struct arena *a, struct request *r)
{
    const struct command_keys_at *at = &r->cmd->row->keys;
    if (at->first == 0 || (uint32_t)at->first >= r->argc)
        return;
    int last = at->last < 0 ? (int)r->argc + at->last : at->last;
    if (at->first != last) {
        hash_many(a, r, last);
        return;
    }
    r->keys_n = 1;
    r->hash = ks_hash(r->client->db, r->argv[at->first]);
}

/* A script's keys are not hashed in advance. The first one usually names the object that differs between calls. */
static bool has_script_key(const struct request *r)
{
    return r->cmd && (r->cmd->row->flags & CMD_SCRIPT) && r->argc > SCRIPT_FIRST_KEY &&
           !bytes_eq(r->argv[SCRIPT_FIRST_KEY - 1], BYTES("0"));
}

unsigned prefetch_batch(struct request *queue, unsigned n)
{
    struct ks_wanted keys[KS_PREFETCH_MAX];
    unsigned keys_n = 0, taken = 0;
    for (; taken < n && keys_n + queue[taken].keys_n <= KS_PREFETCH_MAX; taken++) {
        struct request *r = &queue[taken];
        if (__builtin_expect(r->keys_n == 1, 1)) {
            keys[keys_n++] = (struct ks_wanted){ r->client->db, r->hash, &r->hint, r->cmd->fetch };
            continue;
        }
        if (r->keys_n == 0 && keys_n < KS_PREFETCH_MAX && has_script_key(r)) {
            struct db *db = r->client->db;
            uint64_t hash = ks_hash(db, r->argv[SCRIPT_FIRST_KEY]);
            keys[keys_n++] = (struct ks_wanted){ db, hash, &r->hint, KS_FETCH_OBJECT };
        }
        for (unsigned i = 0; i < r->keys_n; i++)
            keys[keys_n++] = (struct ks_wanted){ r->client->db, r->hashes[i], &r->hint, r->cmd->fetch };
    }
    if (keys_n > 1)
        ks_prefetch_batch(keys, keys_n);
    return taken;
}
