/* See functions.h. Libraries are few and change rarely: they are looked through; functions are called often, and found
 * by hash. */
#include "server/request/functions.h"

#include <ctype.h>

#include "common/memory/alloc.h"
#include "common/arena.h"
#include "common/hash.h"
#include "common/table/table.h"
#include "common/text.h"
#include "server/persist/rdb_format.h"
#include "server/persist/rdb_reader.h"

struct functions {
    struct script_host host;
    struct engine *engine; /* made for the first library */
    struct library **libraries;
    struct bytes *sources; /* of them */
    size_t n, cap;
    struct table by_name; /* struct function */
    size_t text_bytes;
};

static struct bytes function_key(const void *item)
{
    return ((const struct function *)item)->key;
}

static const struct table_kind functions_kind = { .key = function_key, .hash = hash_bytes };

struct functions *functions_new(const struct script_host *host)
{
    struct functions *f = mem_zalloc(sizeof(*f));
    f->host = *host;
    table_init(&f->by_name);
    return f;
}

bool functions_set_version(struct functions *f, int version)
{
    f->host.version = version;
    return !f->engine || engine_set_version(f->engine, version);
}

void functions_free(struct functions *f)
{
    if (!f)
        return;
    functions_clear(f);
    table_done(&f->by_name);
    mem_free(f);
}

/* ---- libraries ---- */

static struct bytes copy_text(struct bytes b)
{
    return b.p ? bytes_of(mem_text(b.p, b.n), b.n) : b;
}

static void free_function(struct functions *f, struct function *fn)
{
    engine_drop(f->engine, fn->compiled);
    mem_free((char *)fn->name.p);
    mem_free((char *)fn->key.p);
    mem_free((char *)fn->description.p);
    mem_free(fn);
}

static void free_library(struct functions *f, struct library *l)
{
    for (size_t i = 0; i < l->n; i++)
        free_function(f, l->functions[i]);
    mem_free(l->functions);
    mem_free((char *)l->name.p);
    mem_free((char *)l->source.p);
    mem_free(l);
}

static struct library *find_library(const struct functions *f, struct bytes name, size_t *ret_i)
{
    for (*ret_i = 0; *ret_i < f->n; ++*ret_i)
        if (bytes_eq(f->libraries[*ret_i]->name, name))
            return f->libraries[*ret_i];
    return NULL;
}

static void put_in(struct functions *f, struct library *l)
{
    if (f->n == f->cap) {
        f->cap = f->cap ? f->cap * 2 : 4;
        f->libraries = mem_realloc(f->libraries, f->cap * sizeof(*f->libraries));
        f->sources = mem_realloc(f->sources, f->cap * sizeof(*f->sources));
    }
    f->libraries[f->n] = l;
    f->sources[f->n++] = l->source;
    f->text_bytes += l->source.n;
    for (size_t i = 0; i < l->n; i++)
        table_insert(&f->by_name, &functions_kind, hash_bytes(l->functions[i]->key), l->functions[i], TABLE_NOT_DUE);
}

static void take_out(struct functions *f, size_t at)
{
    struct library *l = f->libraries[at];
    for (size_t i = 0; i < l->n; i++) {
        uint64_t hash = hash_bytes(l->functions[i]->key);
        struct table_at where = table_locate(&f->by_name, hash, l->functions[i]);
        table_remove(&f->by_name, &functions_kind, &where);
    }
    f->text_bytes -= l->source.n;
    f->n--;
    memmove(&f->libraries[at], &f->libraries[at + 1], (f->n - at) * sizeof(*f->libraries));
    memmove(&f->sources[at], &f->sources[at + 1], (f->n - at) * sizeof(*f->sources));
    free_library(f, l);
}

bool functions_delete(struct functions *f, struct bytes name)
{
    size_t i;
    if (!find_library(f, name, &i))
        return false;
    take_out(f, i);
    return true;
}

void functions_clear(struct functions *f)
{
    while (f->n)
        take_out(f, f->n - 1);
    mem_free(f->libraries);
    mem_free(f->sources);
    f->libraries = NULL;
    f->sources = NULL;
    f->cap = 0;
    engine_free(f->engine);
    f->engine = NULL;
}

/* ---- the first line: "#!lua name=mylib" ---- */

static bool name_is_fine(struct bytes name)
{
    for (size_t i = 0; i < name.n; i++)
        if (!isalnum((unsigned char)name.p[i]) && name.p[i] != '_')
            return false;
    return name.n > 0;
}

static const char bad_library_name[] =
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/* "#!lua", "name=mylib" */
static bool read_words(const struct bytes *words, size_t n, struct bytes *ret_name, struct buf *ret_error)
{
    static const struct bytes mark = BYTES("#!"), key = BYTES("name=");
    struct bytes engine = bytes_of(words[0].p + mark.n, words[0].n - mark.n);
    *ret_name = bytes_of(NULL, 0);
    for (size_t i = 1; i < n && !ret_error->n; i++) {
        if (words[i].n < key.n || strncasecmp(words[i].p, key.p, key.n) != 0)
            (void)buf_printf(ret_error, "ERR Invalid metadata value given: %.*s", (int)words[i].n, words[i].p);
        else if (ret_name->p)
            (void)buf_append_str(ret_error, "ERR Invalid metadata value, name argument was given multiple times");
        else
            *ret_name = bytes_of(words[i].p + key.n, words[i].n - key.n);
    }
    if (ret_error->n)
        return false;
    if (!ret_name->p)
        (void)buf_append_str(ret_error, "ERR Library name was not given");
    else if (!name_is_fine(*ret_name))
        (void)buf_append_str(ret_error, bad_library_name);
    else if (!bytes_is(engine, "lua"))
        (void)buf_printf(ret_error, "ERR Engine '%.*s' not found", (int)engine.n, engine.p);
    return ret_error->n == 0;
}

/* Takes the line off `source`, but for its end, so that lines keep their numbers. The name is in the arena. */
static bool read_first_line(struct bytes *source, struct arena *arena, struct bytes *ret_name, struct buf *ret_error)
{
    const char *end = source->n ? memchr(source->p, '\n', source->n) : NULL;
    struct bytes *words;
    size_t n;
    if (source->n < 2 || memcmp(source->p, "#!", 2) != 0) {
        (void)buf_append_str(ret_error, "ERR Missing library metadata");
        return false;
    }
    struct bytes line = bytes_of(source->p, end ? (size_t)(end - source->p) : 0);
    if (!end || !text_split(line, arena, &words, &n)) {
        (void)buf_append_str(ret_error, "ERR Invalid library metadata");
        return false;
    }
    *source = bytes_of(end, source->n - line.n);
    return read_words(words, n, ret_name, ret_error);
}

/* ---- loading ---- */

/* engine_load_library's: the library gets one more. */
static const char *add_function(void *ctx, const struct script_function *told)
{
    struct library *l = ctx;
    if (!name_is_fine(told->name))
        return bad_library_name + sizeof("ERR ") - 1;
    for (size_t i = 0; i < l->n; i++)
        if (told->name.n == l->functions[i]->name.n &&
            strncasecmp(l->functions[i]->name.p, told->name.p, told->name.n) == 0)
            return "Function already exists in the library";
    struct function *fn = mem_alloc(sizeof(*fn));
    *fn = (struct function){ .name = copy_text(told->name), .key = copy_text(told->name),
                             .description = copy_text(told->description),
                             .flags = told->flags, .compiled = told->compiled, .library = l };
    text_lower((char *)fn->key.p, fn->key.n);
    l->functions = mem_realloc(l->functions, (l->n + 1) * sizeof(*l->functions));
    l->functions[l->n++] = fn;
    return NULL;
}

/* Its functions have names that no other library has. */
static bool fits_in(const struct functions *f, const struct library *l, const struct library *replaced,
                    struct buf *ret_error)
{
    if (l->n == 0)
        (void)buf_append_str(ret_error, "ERR No functions registered");
    for (size_t i = 0; i < l->n && !ret_error->n; i++) {
        struct bytes name = l->functions[i]->name;
        const struct function *other = functions_find(f, name);
        if (other && other->library != replaced)
            (void)buf_printf(ret_error, "ERR Function %.*s already exists", (int)name.n, name.p);
    }
    return ret_error->n == 0;
}

/* `code` is the source without its first line. */
static struct library *load(struct functions *f, struct bytes name, struct bytes source, struct bytes code,
                            bool replace, struct buf *ret_error)
{
    size_t at;
    struct library *old = find_library(f, name, &at);
    if (old && !replace) {
        (void)buf_printf(ret_error, "ERR Library '%.*s' already exists", (int)name.n, name.p);
        return NULL;
    }
    if (!f->engine)
        f->engine = engine_new_for_functions(&f->host);
    if (!f->engine) {
        (void)buf_append_str(ret_error, "ERR not enough memory");
        return NULL;
    }
    struct library *l = mem_zalloc(sizeof(*l));
    l->name = copy_text(name);
    l->source = copy_text(source);
    if (engine_load_library(f->engine, code, add_function, l, ret_error) < 0 || !fits_in(f, l, old, ret_error)) {
        free_library(f, l);
        return NULL;
    }
    if (old)
        take_out(f, at);
    put_in(f, l);
    return l;
}

const struct library *functions_load(struct functions *f, struct bytes source, bool replace, struct buf *ret_error)
{
    struct arena arena;
    struct bytes code = source, name;
    const struct library *l = NULL;
    arena_init(&arena);
    if (read_first_line(&code, &arena, &name, ret_error))
        l = load(f, name, source, code, replace, ret_error);
    arena_done(&arena);
    return l;
}

/* ---- payloads ---- */

static bool load_all(struct functions *f, struct bytes body, bool replace, struct buf *ret_error)
{
    struct rdb_reader r;
    struct bytes source;
    uint8_t kind;
    rdb_reader_init_bytes(&r, body);
    while (rdb_reader_left(&r) && !ret_error->n) {
        if (!rdb_get_byte(&r, &kind) || kind != RDB_OP_FUNCTION2 || !rdb_get_string(&r, RDB_SLOT_A, &source))
            (void)buf_append_str(ret_error, "ERR failed loading functions payload");
        else
            (void)functions_load(f, source, replace, ret_error);
    }
    rdb_reader_done(&r);
    return ret_error->n == 0;
}

/* What is in use, less what the policy gives up for the payload, together with it: so every error shows before anything
 * is changed. `alone` gets the payload. */
static bool try_restore(const struct functions *f, struct bytes body, enum functions_policy policy,
                        struct functions *alone, struct buf *ret_error)
{
    struct functions *both = functions_new(&f->host);
    bool fine = load_all(alone, body, false, ret_error);
    for (size_t i = 0; fine && i < alone->n; i++) {
        size_t at;
        struct bytes name = alone->libraries[i]->name;
        if (policy == FUNCTIONS_APPEND && find_library(f, name, &at)) {
            (void)buf_printf(ret_error, "ERR Library %.*s already exists", (int)name.n, name.p);
            fine = false;
        }
    }
    for (size_t i = 0; fine && policy != FUNCTIONS_FLUSH && i < f->n; i++) {
        size_t at;
        if (!find_library(alone, f->libraries[i]->name, &at))
            (void)functions_load(both, f->sources[i], false, ret_error);
    }
    fine = fine && load_all(both, body, false, ret_error);
    functions_free(both);
    return fine;
}

bool functions_restore(struct functions *f, struct bytes body, enum functions_policy policy, struct buf *ret_error)
{
    struct functions *alone = functions_new(&f->host);
    bool fine = try_restore(f, body, policy, alone, ret_error);
    if (fine && policy == FUNCTIONS_FLUSH)
        functions_clear(f);
    for (size_t i = 0; fine && i < alone->n; i++) /* all at first: a function may come in another library */
        (void)functions_delete(f, alone->libraries[i]->name);
    functions_free(alone);
    return fine && load_all(f, body, false, ret_error);
}

/* ---- looking ---- */

const struct function *functions_find(const struct functions *f, struct bytes name)
{
    char few[64], *lower = name.n <= sizeof(few) ? few : mem_alloc(name.n);
    struct bytes key = bytes_of(lower, name.n);
    struct table_at at;
    memcpy(lower, name.p, name.n);
    text_lower(lower, name.n);
    const struct function *fn = table_find(&f->by_name, &functions_kind, hash_bytes(key), key, &at);
    if (lower != few)
        mem_free(lower);
    return fn;
}

size_t functions_libraries(const struct functions *f)
{
    return f->n;
}

const struct library *functions_at(const struct functions *f, size_t i)
{
    return f->libraries[i];
}

const struct bytes *functions_sources(const struct functions *f)
{
    return f->sources;
}

struct engine *functions_engine(const struct functions *f)
{
    return f->engine;
}

struct functions_figures functions_figures(const struct functions *f)
{
    return (struct functions_figures){ f->n, f->by_name.count, f->engine ? engine_memory(f->engine) : 0,
                                       f->text_bytes };
}
