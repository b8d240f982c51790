/* What local and remote scripts share: their sources, and which of them are open (see scripts.h). */
#include "server/gateway/program/scripts.h"

#include <stdio.h>

#include "cluster/cluster.h"
#include "common/keyslot.h"
#include "common/memory/alloc.h"
#include "common/num.h"
#include "common/sha.h"
#include "common/xxh3.h"
#include "server/base/options.h"
#include "server/base/parts.h"
#include "server/clients/clients.h"
#include "server/drivers/cluster/cluster.h"
#include "server/gateway/hooks.h"
#include "server/gateway/program/scheduler.h"
#include "server/gateway/tx/driver.h"
#include "server/request/functions.h"
#include "server/request/scripting.h"
#include "server/request/upcalls.h"

enum { OPEN_PLACES = 8192, OPEN_MAX = OPEN_PLACES / 2 };

void scripts_free_all(struct scripts *s)
{
    while (s->idle_n)
        scripting_free(s->idle[--s->idle_n]);
    mem_free(s->open);
    mem_free(s->examined);
}

bool scripts_find_source(struct node *node, const struct instruction *in, struct bytes *ret_source)
{
    struct scripting *s = node_scripting(node);
    int64_t keys_n;
    if (!num_parse_i64(in->argv[2], &keys_n) || keys_n != in->keys_n)
        return false;
    if (scripting_kind_of(in->cmd) == SCRIPTING_FUNCTION) {
        const struct function *function = functions_find(scripting_functions(s), in->argv[1]);
        if (function)
            *ret_source = function->library->source;
        return function != NULL;
    }
    struct buf error = BUF_INIT(BUF_UNLIMITED);
    bool by_sha = command_is(in->cmd, "evalsha") || command_is(in->cmd, "evalsha_ro");
    const struct script *script =
        by_sha ? scripting_find(s, in->argv[1]) : scripting_add(s, in->argv[1], false, &error);
    buf_done(&error);
    if (script)
        *ret_source = script_text(script);
    return script != NULL;
}

uint64_t scripts_fingerprint(const struct instruction *in, struct bytes source)
{
    uint64_t hash = xxh3(source) + (scripting_kind_of(in->cmd) == SCRIPTING_FUNCTION ? xxh3(in->argv[1]) : 0);
    return hash ? hash : 1;
}

/* Returns the place that has the fingerprint, or else the empty one where it belongs. */
static struct open_script *find_place(const struct scripts *s, uint64_t fingerprint)
{
    size_t i = fingerprint % OPEN_PLACES;
    while (s->open[i].fingerprint && s->open[i].fingerprint != fingerprint)
        i = (i + 1) % OPEN_PLACES;
    return &s->open[i];
}

struct open_script *scripts_find_open(const struct scripts *s, uint64_t fingerprint)
{
    struct open_script *place = s->open ? find_place(s, fingerprint) : NULL;
    return place && place->fingerprint ? place : NULL;
}

void scripts_name(const struct instruction *in, char ret_name[static SCRIPT_NAME_SIZE])
{
    char sha[2 * SHA1_BYTES];
    struct bytes name = in->argv[1];
    if (command_is(in->cmd, "eval") || command_is(in->cmd, "eval_ro")) {
        sha1_hex(sha, name);
        name = bytes_of(sha, sizeof(sha));
    }
    snprintf(ret_name, SCRIPT_NAME_SIZE, "%.*s", (int)name.n, name.p);
}

static bool has_tag(struct bytes key)
{
    return key_hashed_part(key).n < key.n;
}

static bool has_declared_tag(const struct instruction *in, struct bytes prefix)
{
    int slot = has_tag(prefix) ? (int)key_slot(prefix) : -1;
    for (int i = 0; i < in->keys_n; i++)
        if (in->keys[i].slot == slot)
            return true;
    return false;
}

/* During a key-by-key migration, a common hash tag or name does not put two keys on the same node. */
static bool proof_applies(struct node *node, struct script_proof proof, const struct instruction *in)
{
    const struct cluster *cluster = cluster_driver_machine(node_cluster(node));
    if (in->keys_n && (proof.needs_tagged_keys || proof.tagged_arguments || proof.selects) &&
        (cluster_migrating_to(cluster, in->keys[0].slot) || cluster_importing_from(cluster, in->keys[0].slot)))
        return false;
    for (int i = 0; proof.needs_tagged_keys && i < in->keys_n; i++)
        proof.holds &= has_tag(instruction_key(in, i));
    for (int i = 3 + in->keys_n; proof.tagged_arguments && i < in->argc; i++, proof.tagged_arguments >>= 1)
        proof.holds &= !(proof.tagged_arguments & 1) || has_declared_tag(in, in->argv[i]);
    for (int i = 3 + in->keys_n; proof.named_commands && i < in->argc; i++, proof.named_commands >>= 1)
        proof.holds &= !(proof.named_commands & 1) || script_proof_allows_command(in->argv[i]);
    return proof.holds;
}

static struct script_proof find_proof(struct scripts *s, uint64_t fingerprint, struct bytes source, bool is_library)
{
    if (!s->examined || s->examined_n == EXAMINED_SCRIPTS / 2) {
        mem_free(s->examined);
        s->examined = mem_zalloc(EXAMINED_SCRIPTS * sizeof(*s->examined));
        s->examined_n = 0;
    }
    size_t i = fingerprint % EXAMINED_SCRIPTS;
    for (; s->examined[i].fingerprint; i = (i + 1) % EXAMINED_SCRIPTS)
        if (s->examined[i].fingerprint == fingerprint)
            return s->examined[i].proof;
    s->examined_n++;
    s->examined[i] = (struct examined_script){ fingerprint, script_prove(source, is_library) };
    return s->examined[i].proof;
}

bool scripts_is_open(struct programs *p, const struct instruction *in, struct bytes source, bool in_transaction)
{
    uint64_t fingerprint = scripts_fingerprint(in, source);
    int setting = node_options(p->node)->gateway.open_scripts;
    if (!source.n && in_transaction) /* The script may be loaded before the transaction gets to it. */
        return true;
    if (setting == GATEWAY_OPEN_ALL || scripts_find_open(&p->scripts, fingerprint))
        return true;
    if (setting == GATEWAY_OPEN_LEARNED)
        return false;
    bool is_library = scripting_kind_of(in->cmd) == SCRIPTING_FUNCTION;
    struct script_proof proof = find_proof(&p->scripts, fingerprint, source, is_library);
    if (proof_applies(p->node, proof, in))
        return false;
    bool only_reads = proof.only_reads || (in->cmd->row->flags & CMD_READ) ||
                      (scripting_flags(node_scripting(p->node), in->cmd, in->argv) & SCRIPT_NO_WRITES);
    if (only_reads && !in_transaction) /* It can start again at any point. */
        return false;
    scripts_name(in, p->stats.last_open_script);
    return true;
}

/* Locks last much longer if transactions wait for syncs, so only then is this worth relying on the proof. */
bool scripts_locks_keys(struct programs *p, const struct instruction *in, struct bytes source)
{
    if (!source.n || !tx_syncs(tx_driver_machine(p->node)))
        return false;
    bool is_library = scripting_kind_of(in->cmd) == SCRIPTING_FUNCTION;
    struct script_proof proof = find_proof(&p->scripts, scripts_fingerprint(in, source), source, is_library);
    return !proof.needs_tagged_keys && !proof.tagged_arguments && proof_applies(p->node, proof, in);
}

struct open_script *scripts_mark_open(struct programs *p, const struct instruction *in, struct bytes source)
{
    if (!p->scripts.open || p->stats.open_scripts == OPEN_MAX) { /* Some applications generate their scripts. */
        mem_free(p->scripts.open);
        p->scripts.open = mem_zalloc(OPEN_PLACES * sizeof(*p->scripts.open));
        p->stats.open_scripts = 0;
    }
    uint64_t fingerprint = scripts_fingerprint(in, source);
    struct open_script *place = find_place(&p->scripts, fingerprint);
    if (place->fingerprint)
        return place;
    *place = (struct open_script){ fingerprint, -1 };
    p->stats.open_scripts++;
    scripts_name(in, p->stats.last_open_script);
    return place;
}

uint64_t scripts_hash_call(uint64_t hash, const struct script_call *call)
{
    const uint64_t odd_multiplier = 0x9e3779b97f4a7c15;
    for (int i = 0; i < call->argc; i++)
        hash = (hash + xxh3(call->argv[i])) * odd_multiplier;
    return hash + 1;
}

struct bytes scripts_reject(const struct script_call *call)
{
    struct client *inner = call->inner;
    gateway_reject(&(struct call){ .argc = call->argc,
                                   .argv = call->argv,
                                   .w = client_writer(inner),
                                   .cmd = call->cmd,
                                   .client = inner,
                                   .node = inner->node });
    return client_scripted_reply(inner);
}
