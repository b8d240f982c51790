/* Inline versions of the functions of Lua's C API that the engine calls most often. Most stack positions are constants,
 * so a call shrinks to a few instructions. A name in parentheses calls the library's function. */
#pragma once

#include "server/script/vm.h"

VM_INLINE struct vm_value *vm_at(lua_State *L, int index)
{
    if (index > 0)
        return L->base + index <= L->top ? L->base + index - 1 : (struct vm_value *)&luaO_nilobject_;
    if (index > LUA_REGISTRYINDEX)
        return L->top + index;
    if (index == LUA_REGISTRYINDEX)
        return &L->global->registry;
    if (index == LUA_GLOBALSINDEX)
        return &L->globals;
    return (struct vm_value *)(L->frame->function->closure + 1) + (LUA_GLOBALSINDEX - index - 1); /* an upvalue */
}

VM_INLINE int api_type(lua_State *L, int index)
{
    return index > 0 && L->base + index > L->top ? LUA_TNONE : vm_at(L, index)->type;
}

VM_INLINE void api_settop(lua_State *L, int index)
{
    if (index < 0) {
        L->top += index + 1;
        return;
    }
    for (struct vm_value *v = L->top; v < L->base + index; v++)
        v->type = LUA_TNIL;
    L->top = L->base + index;
}

VM_INLINE int api_checkstack(lua_State *L, int n)
{
    if (VM_UNLIKELY(n > LUAI_MAXCSTACK - (L->top - L->base) || L->stack_last - L->top <= n))
        return (lua_checkstack)(L, n);
    if (L->frame->top < L->top + n)
        L->frame->top = L->top + n;
    return 1;
}

VM_INLINE void api_require_stack(lua_State *L, int n, const char *what)
{
    if (VM_UNLIKELY(!api_checkstack(L, n)))
        (luaL_checkstack)(L, n, what);
}

VM_INLINE void api_checktype(lua_State *L, int index, int type)
{
    if (VM_UNLIKELY(api_type(L, index) != type))
        (luaL_checktype)(L, index, type);
}

VM_INLINE void vm_push(lua_State *L, const struct vm_value *v)
{
    vm_copy(L->top++, v);
}

VM_INLINE void api_pushnumber(lua_State *L, double v)
{
    vm_set_number(L->top++, v);
}

VM_INLINE void api_pushboolean(lua_State *L, int v)
{
    vm_set_boolean(L->top++, v != 0);
}

VM_INLINE void api_pushlstring(lua_State *L, const char *p, size_t n)
{
    vm_collect_if_due(L);
    struct vm_string *s = vm_intern(L, p, n);
    vm_set_object(L->top++, LUA_TSTRING, s);
}

VM_INLINE void api_createtable(lua_State *L, int array_n, int nodes_n)
{
    vm_collect_if_due(L);
    struct vm_table *t = vm_table_new(L, array_n, nodes_n);
    vm_set_object(L->top++, LUA_TTABLE, t);
}

VM_INLINE double api_tonumber(lua_State *L, int index)
{
    const struct vm_value *v = vm_at(L, index);
    return VM_LIKELY(v->type == LUA_TNUMBER) ? v->number : (lua_tonumber)(L, index);
}

VM_INLINE const char *api_tolstring(lua_State *L, int index, size_t *ret_n)
{
    const struct vm_value *v = vm_at(L, index);
    if (VM_UNLIKELY(v->type != LUA_TSTRING))
        return (lua_tolstring)(L, index, ret_n);
    if (ret_n)
        *ret_n = v->string->n;
    return v->string->text;
}

VM_INLINE double api_checknumber(lua_State *L, int index)
{
    const struct vm_value *v = vm_at(L, index);
    return VM_LIKELY(v->type == LUA_TNUMBER) ? v->number : (luaL_checknumber)(L, index);
}

VM_INLINE lua_Integer api_checkinteger(lua_State *L, int index)
{
    const struct vm_value *v = vm_at(L, index);
    bool fits = v->type == LUA_TNUMBER && __builtin_fabs(v->number) < 0x1p63;
    return VM_LIKELY(fits) ? (lua_Integer)v->number : (luaL_checkinteger)(L, index);
}

VM_INLINE lua_Integer api_optinteger(lua_State *L, int index, lua_Integer otherwise)
{
    return vm_at(L, index)->type == LUA_TNIL ? otherwise : api_checkinteger(L, index);
}

VM_INLINE const char *api_checklstring(lua_State *L, int index, size_t *ret_n)
{
    bool is_string = vm_at(L, index)->type == LUA_TSTRING;
    return VM_LIKELY(is_string) ? api_tolstring(L, index, ret_n) : (luaL_checklstring)(L, index, ret_n);
}

VM_INLINE lua_State *api_tothread(lua_State *L, int index)
{
    const struct vm_value *v = vm_at(L, index);
    return v->type == LUA_TTHREAD ? v->pointer : NULL;
}

VM_INLINE void api_checkany(lua_State *L, int index)
{
    if (VM_UNLIKELY(api_type(L, index) == LUA_TNONE))
        (luaL_checkany)(L, index);
}

VM_INLINE void api_insert(lua_State *L, int index)
{
    struct vm_value *to = vm_at(L, index);
    for (struct vm_value *v = L->top; v > to; v--)
        vm_copy(v, v - 1);
    vm_copy(to, L->top);
}

VM_INLINE void api_xmove(lua_State *from, lua_State *to, int n)
{
    from->top -= n;
    for (int i = 0; i < n; i++)
        vm_copy(to->top + i, from->top + i);
    to->top += n;
}

/* The library copies one byte at a time. */
VM_INLINE void api_addlstring(luaL_Buffer *b, const char *p, size_t n)
{
    for (size_t room; VM_UNLIKELY(n > (room = (size_t)(b->buffer + sizeof(b->buffer) - b->p))); n -= room, p += room) {
        b->p = mempcpy(b->p, p, room);
        (void)luaL_prepbuffer(b);
    }
    if (n)
        b->p = mempcpy(b->p, p, n);
}

VM_INLINE void api_rawget(lua_State *L, int index)
{
    vm_copy(L->top - 1, vm_get(vm_at(L, index)->table, L->top - 1));
}

VM_INLINE void api_rawset(lua_State *L, int index)
{
    vm_set(L, vm_at(L, index)->table, L->top - 2, L->top - 1);
    L->top -= 2;
}

VM_INLINE void api_rawseti(lua_State *L, int index, int key)
{
    vm_set_element(L, vm_at(L, index)->table, key, L->top - 1);
    L->top--;
}

VM_INLINE int api_next(lua_State *L, int index)
{
    bool more = vm_next(L, vm_at(L, index)->table, L->top - 1);
    L->top += more ? 1 : -1;
    return more;
}

VM_INLINE void api_call(lua_State *L, int args, int results)
{
    if (results == LUA_MULTRET)
        (lua_call)(L, args, results);
    else
        vm_call(L, L->top - args - 1, results);
}

struct api_protected_call {
    struct vm_value *function;
    int results;
};

static inline void api_run_protected(lua_State *L, void *ctx)
{
    const struct api_protected_call *call = ctx;
    vm_call(L, call->function, call->results);
}

VM_INLINE int api_pcall(lua_State *L, int args, int results, int handler)
{
    struct api_protected_call call = { L->top - args - 1, results };
    const char *stack = (const char *)L->stack;
    int failed = luaD_pcall(L, api_run_protected, &call, (const char *)call.function - stack,
                            handler ? (const char *)vm_at(L, handler) - stack : 0);
    if (results == LUA_MULTRET && L->top > L->frame->top)
        L->frame->top = L->top;
    return failed;
}

#define lua_call(L, args, results)           api_call(L, args, results)
#define lua_checkstack(L, n)                 api_checkstack(L, n)
#define lua_createtable(L, array_n, nodes_n) api_createtable(L, array_n, nodes_n)
#define lua_gettop(L)                        ((int)((L)->top - (L)->base))
#define lua_insert(L, index)                 api_insert(L, index)
#define lua_next(L, index)                   api_next(L, index)
#define lua_pcall(L, args, results, handler) api_pcall(L, args, results, handler)
#define lua_pushboolean(L, v)                api_pushboolean(L, v)
#define lua_pushinteger(L, v)                api_pushnumber(L, (double)(lua_Integer)(v))
#define lua_pushlstring(L, p, n)             api_pushlstring(L, p, n)
#define lua_pushnil(L)                       vm_push(L, &(struct vm_value){ .type = LUA_TNIL })
#define lua_pushnumber(L, v)                 api_pushnumber(L, v)
#define lua_pushvalue(L, index)              vm_push(L, vm_at(L, index))
#define lua_rawget(L, index)                 api_rawget(L, index)
#define lua_rawgeti(L, index, key)           vm_push(L, vm_get_element(vm_at(L, index)->table, key))
#define lua_rawset(L, index)                 api_rawset(L, index)
#define lua_rawseti(L, index, key)           api_rawseti(L, index, key)
#define lua_setlevel(from, to)               ((to)->c_calls = (from)->c_calls)
#define lua_settop(L, index)                 api_settop(L, index)
#define lua_status(L)                        ((L)->status)
#define lua_toboolean(L, index)              (!vm_is_false(vm_at(L, index)))
#define lua_tolstring(L, index, ret_n)       api_tolstring(L, index, ret_n)
#define lua_tonumber(L, index)               api_tonumber(L, index)
#define lua_tothread(L, index)               api_tothread(L, index)
#define lua_type(L, index)                   api_type(L, index)
#define lua_xmove(from, to, n)               api_xmove(from, to, n)
#define luaL_addlstring(b, p, n)             api_addlstring(b, p, n)
#define luaL_checkany(L, index)              api_checkany(L, index)
#define luaL_checkinteger(L, index)          api_checkinteger(L, index)
#define luaL_checklstring(L, index, ret_n)   api_checklstring(L, index, ret_n)
#define luaL_checknumber(L, index)           api_checknumber(L, index)
#define luaL_checkstack(L, n, what)          api_require_stack(L, n, what)
#define luaL_checktype(L, index, type)       api_checktype(L, index, type)
#define luaL_optinteger(L, index, otherwise) api_optinteger(L, index, otherwise)
