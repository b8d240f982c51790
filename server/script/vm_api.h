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

#define lua_call(L, args, results)           api_call(L, args, results)
#define lua_checkstack(L, n)                 api_checkstack(L, n)
#define lua_createtable(L, array_n, nodes_n) api_createtable(L, array_n, nodes_n)
#define lua_gettop(L)                        ((int)((L)->top - (L)->base))
#define lua_next(L, index)                   api_next(L, index)
#define lua_pushboolean(L, v)                api_pushboolean(L, v)
#define lua_pushlstring(L, p, n)             api_pushlstring(L, p, n)
#define lua_pushnil(L)                       vm_push(L, &(struct vm_value){ .type = LUA_TNIL })
#define lua_pushnumber(L, v)                 api_pushnumber(L, v)
#define lua_pushvalue(L, index)              vm_push(L, vm_at(L, index))
#define lua_rawget(L, index)                 api_rawget(L, index)
#define lua_rawgeti(L, index, key)           vm_push(L, vm_get_element(vm_at(L, index)->table, key))
#define lua_rawset(L, index)                 api_rawset(L, index)
#define lua_rawseti(L, index, key)           api_rawseti(L, index, key)
#define lua_settop(L, index)                 api_settop(L, index)
#define lua_toboolean(L, index)              (!vm_is_false(vm_at(L, index)))
#define lua_tolstring(L, index, ret_n)       api_tolstring(L, index, ret_n)
#define lua_tonumber(L, index)               api_tonumber(L, index)
#define lua_type(L, index)                   api_type(L, index)
#define luaL_checkstack(L, n, what)          api_require_stack(L, n, what)
#define luaL_checktype(L, index, type)       api_checktype(L, index, type)
