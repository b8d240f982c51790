/* See instruction.h. */
#include "server/gateway/program/instruction.h"

#include "common/keyslot.h"
#include "server/gateway/hooks.h"

struct instruction instruction_of(struct arena *arena, const struct command_entry *cmd, int argc,
                                  const struct bytes *argv)
{
    struct instruction in = { .cmd = (struct command_entry *)cmd, .argc = argc, .argv = (struct bytes *)argv };
    struct key_refs keys;
    if (command_keys(cmd, argv, argc, &keys) < 0)
        return in;
    in.keys_n = keys.n;
    in.keys = arena_array(arena, (size_t)keys.n, sizeof(*in.keys));
    for (int i = 0; i < keys.n; i++) {
        struct key_ref ref = keys.refs[i];
        in.keys[i] = (struct instruction_key){ ref.index, ref.flags, (uint16_t)key_slot(argv[ref.index]) };
    }
    key_refs_done(&keys);
    return in;
}

bool instruction_decode(struct decoder *d, struct arena *arena, struct instruction *ret)
{
    int argc;
    struct bytes *argv = decode_strings(d, arena, &argc);
    struct command_entry *cmd = argc && !d->failed ? command_resolve_replicated(argv, argc) : NULL;
    if (!cmd || !cmd->row->handler || !command_arity_ok(cmd->row, argc) || !instruction_is_supported(cmd))
        return false;
    *ret = instruction_of(arena, cmd, argc, argv);
    return true;
}

/* A step has no connection. It also reaches no replica, and would store the passwords of ACL and CONFIG changes. */
bool instruction_is_supported(const struct command_entry *cmd)
{
    const struct command_entry *top = cmd->parent ? cmd->parent : cmd;
    unsigned flags = cmd->row->flags;
    if (gateway_is_rejected(cmd))
        return false;
    if (!(flags & CMD_NOSCRIPT))
        return true;
    if (command_is(top, "acl") || command_is(top, "config"))
        return command_routing(cmd) == ROUTING_LOCAL;
    return command_is_queued(cmd) && !(flags & (CMD_PUBSUB | CMD_NO_AUTH | CMD_NO_MULTI)) &&
           !command_is(top, "client") && !command_is(top, "monitor") && !command_is(top, "debug");
}

bool instruction_crosses_slots(const struct instruction *in)
{
    for (int i = 1; i < in->keys_n; i++)
        if (in->keys[i].slot != in->keys[0].slot)
            return true;
    return false;
}

bool instruction_may_remove(const struct instruction *in)
{
    for (int i = 0; i < in->keys_n; i++)
        if (in->keys[i].flags & KEY_DELETE)
            return true;
    return (in->cmd->row->flags & (CMD_SCRIPT | CMD_READ)) == CMD_SCRIPT || command_is(in->cmd, "xreadgroup");
}

/* A pattern stays in one slot if it has a whole hash tag before its star. */
static enum pattern_reach reach_of(struct bytes pattern, struct bytes key)
{
    const char *star = memchr(pattern.p, '*', pattern.n);
    if (!star)
        return PATTERNS_OWN_SLOT;
    struct bytes fixed = bytes_of(pattern.p, (size_t)(star - pattern.p));
    return key_hashed_part(fixed).n < fixed.n && key_slot(fixed) == key_slot(key) ? PATTERNS_OWN_SLOT
                                                                                  : PATTERNS_ANY_SLOT;
}

enum pattern_reach instruction_patterns(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    enum pattern_reach reach = PATTERNS_NONE;
    if (!(cmd->row->flags & CMD_MOVABLE_KEYS) || !(command_is(cmd, "sort") || command_is(cmd, "sort_ro")))
        return reach;
    for (int i = 2; i + 1 < argc && reach != PATTERNS_ANY_SLOT; i++) {
        if (bytes_is(argv[i], "get") || (bytes_is(argv[i], "by") && memchr(argv[i + 1].p, '*', argv[i + 1].n)))
            reach = reach_of(argv[++i], argv[1]);
        else if (bytes_is(argv[i], "by") || bytes_is(argv[i], "store"))
            i++;
    }
    return reach;
}

bool instruction_sorts_without_store(const struct command_entry *cmd, int argc, const struct bytes *argv)
{
    struct key_refs keys;
    if (!instruction_patterns(cmd, argc, argv) || command_keys(cmd, argv, argc, &keys) < 0)
        return false;
    bool stores = keys.n > 1;
    key_refs_done(&keys);
    return !stores;
}

bool instruction_needs_all_shards(const struct command_entry *cmd)
{
    enum command_routing routing = command_routing(cmd);
    return routing == ROUTING_CURSOR || routing == ROUTING_FLUSH || routing == ROUTING_ALL_SHARDS ||
           routing == ROUTING_ALL_NODES;
}

/* Changes of consumer groups do not count as changes of their key, so a read without locks would miss them. */
bool instruction_needs_no_locks(const struct command_entry *cmd)
{
    return instruction_only_reads(cmd) &&
           !(cmd->parent ? command_is(cmd->parent, "xinfo") : command_is(cmd, "xpending"));
}

bool instruction_only_reads(const struct command_entry *cmd)
{
    return !(cmd->row->flags & (CMD_WRITE | CMD_MAY_REPLICATE | CMD_ADMIN | CMD_NOSCRIPT));
}
