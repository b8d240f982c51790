/* See acl_foreign_names.h. */
#include "server/clients/acl_foreign_names.h"

#include <ctype.h>

static const char *const names[] = {
    /* Valkey 8 and 9 */
    "client|import-source",
    /* Redis 8.0 to 8.6 */
    "cluster|migration", "hotkeys", "hotkeys|get", "hotkeys|help", "hotkeys|reset", "hotkeys|start", "hotkeys|stop",
    "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks", "vrandmember", "vrange", "vrem",
    "vsetattr", "vsim", "xcfgset", "xidmprecord",
    /* Redis 8.8 and 8.10 */
    "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo", "arinsert", "arlastitems", "arlen",
    "armget", "armset", "arnext", "arop", "arring", "arscan", "arseek", "arset", "backup", "backup|abort",
    "backup|cleanup", "backup|help", "backup|list", "backup|seal", "backup|start", "backup|status", "blmovem",
    "himport", "himport|discard", "himport|discardall", "himport|prepare", "himport|set", "lmovem", "xnack",
    /* Categories of arrays and of the modules that ship with Redis 8 and Valkey */
    "@array", "@bloom", "@cms", "@cuckoo", "@search", "@tdigest", "@timeseries", "@topk", "@vectorset",
};

static const char *const module_prefixes[] = { "bf.", "cf.", "cms.", "ft.", "json.", "tdigest.", "topk.", "ts." };

/* The name becomes a word of the ACL file, so it must not be able to end that word or its selector. */
static bool is_safe_word(struct bytes name)
{
    for (size_t i = 0; i < name.n; i++)
        if (!isalnum((unsigned char)name.p[i]) && name.p[i] != '_' && name.p[i] != '|')
            return false;
    return name.n > 0;
}

bool acl_is_newer_name(struct bytes name)
{
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (bytes_is(name, names[i]))
            return true;
    for (size_t i = 0; i < sizeof(module_prefixes) / sizeof(*module_prefixes); i++) {
        size_t n = strlen(module_prefixes[i]);
        if (name.n > n && bytes_is(bytes_of(name.p, n), module_prefixes[i]))
            return is_safe_word(bytes_of(name.p + n, name.n - n));
    }
    return false;
}
