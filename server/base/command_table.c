/* The registry of commands: rows of all families, found by name without regard to case (see command.h).
 *
 * Names of up to 8 bytes, nearly all of them, are compared as one folded 64-bit word. */
#include "server/base/command.h"

#include <errno.h>
#include <stdio.h>

#include "common/memory/alloc.h"
#include "common/assert.h"
#include "common/histogram.h"
#include "common/text.h"
#include "server/base/command_docs.h"
#include "server/keyspace/prefetch.h"

#define FAMILY(name) extern const struct command name##_commands[]
#include "server/base/families.h"
#undef FAMILY

#define FAMILY(name) name##_commands
static const struct family {
    const struct command *rows;
    enum ks_fetch fetch;
} families[] = {
#define FAMILY_LIST
#include "server/base/families.h"
#undef FAMILY_LIST
};
#undef FAMILY

enum {
    SLOTS = 1024,    /* open addressing; half of them are enough for all commands */
    REMEMBERED = 64, /* names as clients write them */
};

struct slot {
    uint64_t head; /* first 8 bytes of the name, folded to lower case, zero-padded */
    const char *name;
    uint32_t n;
    bool owned; /* the name is ours to free: it came from rename-command */
    struct command_entry *entry;    /* what clients get by this name. NULL: it was renamed or removed */
    struct command_entry *original; /* the command that has this name in its row, whatever rename-command says */
};

/* A name of up to 8 bytes as it was written last, and what it meant. Clients say the same few words again and again. */
struct remembered {
    uint64_t name;
    size_t n; /* 0: none */
    struct command_entry *entry; /* without subcommands */
};

static struct registry {
    struct slot slots[SLOTS];
    struct remembered remembered[REMEMBERED];
    struct command_entry *entries; /* top level, order of registration */
    int count;
    int used; /* slots that have or had a name */
    struct command_entry **by_id;
    int ids;
} T;

static inline char fold(char ch)
{
    return ch >= 'A' && ch <= 'Z' ? (char)(ch | 0x20) : ch;
}

static inline uint64_t load(const char *p, size_t n)
{
    uint64_t v = 0;
    memcpy(&v, p, n);
    return v;
}

/* The first 8 bytes, zero-padded: by two loads that overlap, since a copy of unknown length is a call. */
static inline uint64_t first_bytes(struct bytes b)
{
    if (b.n >= 8)
        return load(b.p, 8);
    if (b.n >= 4)
        return load(b.p, 4) | load(b.p + b.n - 4, 4) << (8 * (b.n - 4));
    if (b.n >= 2)
        return load(b.p, 2) | load(b.p + b.n - 2, 2) << (8 * (b.n - 2));
    return load(b.p, b.n);
}

/* The first 8 bytes as one word, ASCII letters in lower case. */
static inline uint64_t name_head(struct bytes name)
{
    uint64_t v = first_bytes(name);
    /* Sets bit 5 of every byte in 'A'..'Z': the high bit of each lane tells the range, no lane overflows. */
    uint64_t low = v & 0x7f7f7f7f7f7f7f7full;
    uint64_t ge_a = low + 0x3f3f3f3f3f3f3f3full;
    uint64_t gt_z = low + 0x2525252525252525ull;
    uint64_t upper = ge_a & ~gt_z & ~v & 0x8080808080808080ull;
    return v | (upper >> 2);
}

static inline unsigned slot_of(uint64_t head, size_t n)
{
    return (unsigned)((head * 0x9e3779b97f4a7c15ull + n * 0x632be59bd9b4e019ull) >> 54);
}

static bool same_tail(const char *stored, struct bytes name)
{
    for (size_t i = 8; i < name.n; i++)
        if (fold(name.p[i]) != stored[i])
            return false;
    return true;
}

static struct slot *find_slot(struct bytes name)
{
    uint64_t head = name_head(name);
    for (unsigned i = slot_of(head, name.n);; i = (i + 1) % SLOTS) {
        struct slot *s = &T.slots[i];
        if (!s->name)
            return NULL;
        if (s->head == head && s->n == name.n && (name.n <= 8 || same_tail(s->name, name)))
            return s;
    }
}

/* A slot for a name that has none. Slots of forgotten names are used again. */
static struct slot *add_slot(const char *name, bool owned)
{
    struct bytes b = bytes_of_str(name);
    ASSERT(b.n > 0);
    uint64_t head = name_head(b);
    unsigned i = slot_of(head, b.n);
    while (T.slots[i].name && (T.slots[i].entry || T.slots[i].original))
        i = (i + 1) % SLOTS;
    T.used += !T.slots[i].name;
    if (T.slots[i].owned)
        mem_free((char *)T.slots[i].name);
    T.slots[i] = (struct slot){ head, name, (uint32_t)b.n, owned, NULL, NULL };
    return &T.slots[i];
}

static int count_rows(const struct command *rows)
{
    int n = 0;
    while (rows && rows[n].name)
        n++;
    return n;
}

/* Where a command is served is a fact of docs.json. */
static bool is_served(const char *container, const struct command *row, unsigned mode)
{
    char name[80];
    snprintf(name, sizeof(name), "%s%s%s", container ? container : "", container ? "|" : "", row->name);
    const struct command_docs *d = command_docs_find(name);
    return (d ? d->modes : MODE_SERVER) & mode;
}

static void init_entry(struct command_entry *e, const struct command *row, const struct command_entry *parent)
{
    *e = (struct command_entry){ .row = row, .parent = parent, .full_name = row->name, .id = (uint16_t)T.ids };
    e->stats = mem_zalloc(sizeof(*e->stats));
    T.by_id[T.ids++] = e;
    if (parent) {
        char name[80];
        snprintf(name, sizeof(name), "%s|%s", parent->row->name, row->name);
        e->full_name = mem_strdup(name);
    }
}

static void add_command(const struct command *row, enum ks_fetch fetch, unsigned mode)
{
    struct command_entry *e = &T.entries[T.count++];
    init_entry(e, row, NULL);
    e->fetch = (uint8_t)fetch;
    struct slot *s = add_slot(row->name, false);
    s->entry = s->original = e;
    int n = count_rows(row->subs);
    if (n == 0)
        return;
    ASSERT(row->flags & CMD_CONTAINER);
    e->subs = mem_zalloc((size_t)n * sizeof(*e->subs));
    for (int i = 0; i < n; i++)
        if (is_served(row->name, &row->subs[i], mode))
            init_entry(&e->subs[e->subs_n++], &row->subs[i], e);
}

static void init_table(unsigned mode)
{
    if (T.entries)
        return;
    int top = 0, all = 0;
    for (size_t f = 0; f < sizeof(families) / sizeof(*families); f++)
        for (const struct command *row = families[f].rows; row->name; row++) {
            top++;
            all += 1 + count_rows(row->subs);
        }
    ASSERT(top < SLOTS / 2);
    T.entries = mem_zalloc((size_t)top * sizeof(*T.entries));
    T.by_id = mem_zalloc((size_t)all * sizeof(*T.by_id));
    for (size_t f = 0; f < sizeof(families) / sizeof(*families); f++)
        for (const struct command *row = families[f].rows; row->name; row++)
            if (is_served(NULL, row, mode))
                add_command(row, families[f].fetch, mode);
}

void command_table_init(void)
{
    init_table(MODE_SERVER);
}

void command_table_init_sentinel(void)
{
    init_table(MODE_SENTINEL);
}

void command_table_done(void)
{
    for (int i = 0; i < T.ids; i++) {
        if (T.by_id[i]->parent)
            mem_free((char *)T.by_id[i]->full_name);
        histogram_free(T.by_id[i]->stats->latency);
        mem_free(T.by_id[i]->stats);
    }
    for (int i = 0; i < SLOTS; i++)
        if (T.slots[i].owned)
            mem_free((char *)T.slots[i].name);
    for (int i = 0; i < T.count; i++)
        mem_free(T.entries[i].subs);
    mem_free(T.entries);
    mem_free(T.by_id);
    T = (struct registry){ .count = 0 };
}

struct command_entry *command_find_sub(struct command_entry *e, struct bytes name)
{
    for (int i = 0; i < e->subs_n; i++)
        if (bytes_is(name, e->subs[i].row->name))
            return &e->subs[i];
    return NULL;
}

static struct command_entry *find_current(struct bytes name)
{
    struct slot *s = find_slot(name);
    return s ? s->entry : NULL;
}

static struct command_entry *find_original(struct bytes name)
{
    struct slot *s = find_slot(name);
    return s ? s->original : NULL;
}

/* "config|set" is a subcommand of what `find` gives for "config". */
static struct command_entry *find_whole(struct bytes name, struct command_entry *(*find)(struct bytes))
{
    struct command_entry *e = name.n ? find(name) : NULL;
    const char *bar = e || !name.n ? NULL : memchr(name.p, '|', name.n);
    if (!bar || bar == name.p)
        return e;
    size_t n = (size_t)(bar - name.p);
    e = find(bytes_of(name.p, n));
    return e ? command_find_sub(e, bytes_of(bar + 1, name.n - n - 1)) : NULL;
}

struct command_entry *command_find(struct bytes name)
{
    return find_whole(name, find_current);
}

struct command_entry *command_find_original(struct bytes name)
{
    return find_whole(name, find_original);
}

static struct command_entry *with_sub(struct command_entry *e, const struct bytes *argv, int argc)
{
    if (!e || e->subs_n == 0 || argc < 2)
        return e;
    struct command_entry *sub = command_find_sub(e, argv[1]);
    return sub ? sub : e;
}

static __attribute__((noinline)) struct command_entry *resolve(const struct bytes *argv, int argc,
                                                              struct remembered *here)
{
    struct command_entry *e = find_current(argv[0]);
    if (e && e->subs_n == 0 && argv[0].n <= 8)
        *here = (struct remembered){ first_bytes(argv[0]), argv[0].n, e };
    return with_sub(e, argv, argc);
}

struct command_entry *command_resolve(const struct bytes *argv, int argc)
{
    if (argv[0].n == 0)
        return NULL;
    uint64_t name = first_bytes(argv[0]);
    struct remembered *here = &T.remembered[name * 0x9e3779b97f4a7c15ull >> 58];
    if (__builtin_expect(here->name == name && here->n == argv[0].n, 1))
        return here->entry;
    return resolve(argv, argc, here);
}

struct command_entry *command_resolve_replicated(const struct bytes *argv, int argc)
{
    struct command_entry *e = command_resolve(argv, argc);
    return e || argv[0].n == 0 ? e : with_sub(find_original(argv[0]), argv, argc);
}

bool command_is_for_masters(struct bytes name)
{
    return bytes_is(name, "XCFGSET") || bytes_is(name, "XIDMPRECORD");
}

const struct command_entry *command_resolve_whole(const struct bytes *argv, int argc)
{
    const struct command_entry *e = command_resolve(argv, argc);
    return e && (e->row->flags & CMD_CONTAINER) && argc > 1 ? NULL : e;
}

int command_rename(struct bytes old_name, struct bytes new_name)
{
    struct slot *s = find_slot(old_name);
    if (!s || !s->entry)
        return -ENOENT;
    if (new_name.n && command_find(new_name))
        return -EEXIST;
    if (new_name.n && T.used >= SLOTS * 3 / 4) /* each name that was ever there takes a slot */
        return -ENOSPC;
    memset(T.remembered, 0, sizeof(T.remembered));
    struct command_entry *e = s->entry;
    s->entry = NULL; /* the slot stays: probing goes past it, and it may know its original command */
    if (new_name.n == 0) {
        e->removed = true;
        return 0;
    }
    s = find_slot(new_name);
    if (!s) {
        char *name = mem_text(new_name.p, new_name.n);
        text_lower(name, new_name.n);
        s = add_slot(name, true);
    }
    s->entry = e;
    return 0;
}

const char *command_next_renamed(int *cursor, const struct command_entry **ret_command)
{
    while (*cursor < SLOTS) {
        const struct slot *s = &T.slots[(*cursor)++];
        if (s->entry && s->entry != s->original) {
            *ret_command = s->entry;
            return s->name;
        }
    }
    return NULL;
}

int command_count(void)
{
    return T.count;
}

struct command_entry *command_at(int i)
{
    ASSERT(i >= 0 && i < T.count);
    return &T.entries[i];
}

const struct command_entry *command_shown_after(const struct command_entry *e, unsigned hidden)
{
    for (e = e ? e + 1 : T.entries; e < T.entries + T.count; e++)
        if (!e->removed && !(e->row->flags & hidden))
            return e;
    return NULL;
}

int command_shown_count(unsigned hidden)
{
    int n = 0;
    for (const struct command_entry *e = command_shown_after(NULL, hidden); e; e = command_shown_after(e, hidden))
        n++;
    return n;
}

int command_ids(void)
{
    return T.ids;
}

struct command_entry *command_by_id(int id)
{
    ASSERT(id >= 0 && id < T.ids);
    return T.by_id[id];
}

bool command_is(const struct command_entry *e, const char *name)
{
    return !e->parent && strcmp(e->row->name, name) == 0;
}

bool command_is_exec(const struct command_entry *e)
{
    return command_is(e, "exec");
}

bool command_is_queued(const struct command_entry *e)
{
    static const char *const run_at_once[] = { "exec", "discard", "multi", "watch", "quit", "reset" };
    if (!(e->row->flags & CMD_NOSCRIPT))
        return true; /* all six have the flag */
    for (size_t i = 0; i < sizeof(run_at_once) / sizeof(*run_at_once); i++)
        if (command_is(e, run_at_once[i]))
            return false;
    return true;
}
