/* The loops of the table library, which can be interrupted here (see watch.c). A single call can take minutes:
 * the length of a sparse table or a negative position can be in the billions, and quicksort has quadratic inputs.
 *
 * The sort is not stable and comparison functions can have side effects, so it makes the same comparisons in the same
 * order as Lua 5.1 does. */
#include <locale.h>
#include <lualib.h>

#include "server/script/inner.h"

enum { TABLE = 1, FUNCTION = 2 }; /* stack positions of the arguments */

static int checked_length(lua_State *L)
{
    luaL_checktype(L, TABLE, LUA_TTABLE);
    return vm_length(vm_at(L, TABLE)->table);
}

static void copy_element(struct engine *e, lua_State *L, int from, int to)
{
    engine_work(e, L, 1);
    lua_rawgeti(L, TABLE, from);
    lua_rawseti(L, TABLE, to);
}

static int table_insert(lua_State *L)
{
    int end = (int)((unsigned)checked_length(L) + 1), at = end, argc = lua_gettop(L);
    if (argc == 3) {
        struct engine *e = engine_of(L);
        at = luaL_checkint(L, 2);
        for (int i = end; i > at; i--)
            copy_element(e, L, i - 1, i);
    } else if (argc != 2) {
        return luaL_error(L, "wrong number of arguments to 'insert'");
    }
    lua_rawseti(L, TABLE, at);
    return 0;
}

static int table_remove(lua_State *L)
{
    int last = checked_length(L), at = luaL_optint(L, 2, last);
    if (at < 1 || at > last)
        return 0;
    lua_rawgeti(L, TABLE, at);
    for (struct engine *e = engine_of(L); at < last; at++)
        copy_element(e, L, at + 1, at);
    lua_pushnil(L);
    lua_rawseti(L, TABLE, last);
    return 1;
}

/* ---- traversal ---- */

/* Calls the function with the key and value on top, which stay. If it has a result, pushes it and returns true. */
static bool visit(struct engine *e, lua_State *L)
{
    engine_work(e, L, 1);
    lua_pushvalue(L, FUNCTION);
    lua_pushvalue(L, -3);
    lua_pushvalue(L, -3);
    lua_call(L, 2, 1);
    if (!lua_isnil(L, -1))
        return true;
    lua_pop(L, 1);
    return false;
}

static int table_foreach(lua_State *L)
{
    struct engine *e = engine_of(L);
    luaL_checktype(L, TABLE, LUA_TTABLE);
    luaL_checktype(L, FUNCTION, LUA_TFUNCTION);
    sandbox_see_through(L, TABLE);
    for (lua_pushnil(L); lua_next(L, TABLE); lua_pop(L, 1))
        if (visit(e, L))
            return 1;
    return 0;
}

static int table_foreachi(lua_State *L)
{
    struct engine *e = engine_of(L);
    int n = checked_length(L);
    luaL_checktype(L, FUNCTION, LUA_TFUNCTION);
    for (int i = 0; i < n; i++) {
        lua_pushnumber(L, i + 1);
        lua_rawgeti(L, TABLE, i + 1);
        if (visit(e, L))
            return 1;
        lua_pop(L, 2);
    }
    return 0;
}

static int table_maxn(lua_State *L)
{
    luaL_checktype(L, TABLE, LUA_TTABLE);
    const struct vm_table *t = vm_at(L, TABLE)->table;
    int last = t->array_n;
    while (last > 0 && t->array[last - 1].type == LUA_TNIL)
        last--;
    double max = last;
    for (const struct vm_node *node = t->nodes, *end = node + vm_nodes_n(t); node < end; node++)
        if (node->value.type != LUA_TNIL && node->key.type == LUA_TNUMBER && node->key.number > max)
            max = node->key.number;
    lua_pushnumber(L, max);
    return 1;
}

/* ---- sorting ---- */

struct sort {
    lua_State *L;
    struct engine *engine;
    bool has_order; /* the script passed a comparison function */
    bool bytewise;  /* the locale orders strings by their bytes */
};

VM_INLINE bool is_less(const struct sort *s, const struct vm_value *a, const struct vm_value *b)
{
    if (a->type == LUA_TNUMBER && b->type == LUA_TNUMBER)
        return a->number < b->number;
    if (a->type == LUA_TSTRING && b->type == LUA_TSTRING && s->bytewise)
        return bytes_cmp(vm_text(a->string), vm_text(b->string)) < 0;
    return luaV_lessthan(s->L, a, b);
}

/* `a` and `b` are negative stack positions. */
VM_INLINE bool less(const struct sort *s, int a, int b)
{
    lua_State *L = s->L;
    engine_work(s->engine, L, 1);
    if (!s->has_order)
        return is_less(s, vm_at(L, a), vm_at(L, b));
    lua_pushvalue(L, FUNCTION);
    lua_pushvalue(L, a - 1);
    lua_pushvalue(L, b - 2);
    lua_call(L, 2, 1);
    bool is = lua_toboolean(L, -1);
    lua_pop(L, 1);
    return is;
}

/* Pops the top value into element `top`, and the one below it into element `below`. */
VM_INLINE void store_two(lua_State *L, int top, int below)
{
    lua_rawseti(L, TABLE, top);
    lua_rawseti(L, TABLE, below);
}

/* Element `a` is on the stack, and is popped. Swaps it with element `b` if that one is less. */
static void order_with(const struct sort *s, int a, int b)
{
    lua_rawgeti(s->L, TABLE, b);
    if (less(s, -1, -2))
        store_two(s->L, a, b);
    else
        lua_pop(s->L, 2);
}

/* The first and the last element are in order already. */
static void order_middle(const struct sort *s, int low, int middle, int high)
{
    lua_rawgeti(s->L, TABLE, middle);
    lua_rawgeti(s->L, TABLE, low);
    if (less(s, -2, -1)) {
        store_two(s->L, middle, low);
        return;
    }
    lua_pop(s->L, 1);
    order_with(s, middle, high);
}

/* Moves smaller elements before the middle one and larger ones behind it. Returns its new position. */
static int partition(const struct sort *s, int low, int middle, int high)
{
    static const char invalid[] = "invalid order function for sorting";
    lua_State *L = s->L;
    int i = low, j = high - 1;
    lua_rawgeti(L, TABLE, middle); /* the pivot stays on the stack */
    lua_pushvalue(L, -1);
    lua_rawgeti(L, TABLE, j);
    store_two(L, middle, j);
    for (;;) {
        for (lua_rawgeti(L, TABLE, ++i); less(s, -1, -2); lua_rawgeti(L, TABLE, ++i)) {
            if (i > high)
                luaL_error(L, invalid);
            lua_pop(L, 1);
        }
        for (lua_rawgeti(L, TABLE, --j); less(s, -3, -1); lua_rawgeti(L, TABLE, --j)) {
            if (j < low)
                luaL_error(L, invalid);
            lua_pop(L, 1);
        }
        if (j < i)
            break;
        store_two(L, i, j);
    }
    lua_pop(L, 3);
    lua_rawgeti(L, TABLE, high - 1);
    lua_rawgeti(L, TABLE, i);
    store_two(L, high - 1, i);
    return i;
}

/* Recursion is into the smaller part only, so its depth is logarithmic. */
static void sort_range(const struct sort *s, int low, int high)
{
    while (low < high) {
        int middle = low + (high - low) / 2;
        lua_rawgeti(s->L, TABLE, low);
        order_with(s, low, high);
        if (high - low == 1)
            return;
        order_middle(s, low, middle, high);
        if (high - low == 2)
            return;
        int pivot = partition(s, low, middle, high);
        if (pivot - low < high - pivot) {
            sort_range(s, low, pivot - 1);
            low = pivot + 1;
        } else {
            sort_range(s, pivot + 1, high);
            high = pivot - 1;
        }
    }
}

static int table_sort(lua_State *L)
{
    enum { OVERRUN = 3 }; /* an invalid comparison function moves the indexes this far past the end */
    int n = checked_length(L);
    const char *locale = setlocale(LC_COLLATE, NULL);
    bool bytewise = strcmp(locale, "C") == 0 || strncmp(locale, "C.", 2) == 0;
    struct sort s = { L, engine_of(L), !lua_isnoneornil(L, FUNCTION), bytewise };
    luaL_argcheck(L, n <= INT32_MAX - OVERRUN, TABLE, "array too big");
    if (s.has_order)
        luaL_checktype(L, FUNCTION, LUA_TFUNCTION);
    lua_settop(L, FUNCTION);
    sort_range(&s, 1, n);
    return 0;
}

void table_lib_install(lua_State *L)
{
    static const luaL_Reg functions[] = {
        { "foreach", table_foreach }, { "foreachi", table_foreachi }, { "insert", table_insert },
        { "maxn", table_maxn },       { "remove", table_remove },     { "sort", table_sort },
        { NULL, NULL },
    };
    lua_getglobal(L, LUA_TABLIBNAME);
    luaL_register(L, NULL, functions);
    lua_pop(L, 1);
}
