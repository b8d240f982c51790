/* The interpreter loop for Lua 5.1 bytecode. It is faster than the library's because table lookups, including those
 * through the sandbox's proxy tables, function calls and the steps of `pairs` and `ipairs` are inline.
 *
 * Both loops keep their state in the same frames. For anything unusual, such as arithmetic metamethods, most errors
 * and the debugger's hooks, this loop hands the current instruction and the rest of the call to the library's. */
#include <math.h>

#include "common/assert.h"
#include "server/script/inner.h"

/* clang-format off */
#define OPCODES(X)                                                                                                     \
    X(OP_MOVE) X(OP_LOADK) X(OP_LOADBOOL) X(OP_LOADNIL) X(OP_GETUPVAL) X(OP_GETGLOBAL) X(OP_GETTABLE) X(OP_SETGLOBAL)  \
    X(OP_SETUPVAL) X(OP_SETTABLE) X(OP_NEWTABLE) X(OP_SELF) X(OP_ADD) X(OP_SUB) X(OP_MUL) X(OP_DIV) X(OP_MOD)          \
    X(OP_POW) X(OP_UNM) X(OP_NOT) X(OP_LEN) X(OP_CONCAT) X(OP_JMP) X(OP_EQ) X(OP_LT) X(OP_LE) X(OP_TEST) X(OP_TESTSET) \
    X(OP_CALL) X(OP_TAILCALL) X(OP_RETURN) X(OP_FORLOOP) X(OP_FORPREP) X(OP_TFORLOOP) X(OP_SETLIST) X(OP_CLOSE)        \
    X(OP_CLOSURE) X(OP_VARARG)
/* clang-format on */

#define ENUMERATOR(op) op,
enum opcode { OPCODES(ENUMERATOR) };

/* An instruction has an opcode and the operands A, B and C. B and C together form the wide operand Bx. */
enum { A_SHIFT = 6, C_SHIFT = 14, B_SHIFT = 23 };
#define OPCODE(i) ((enum opcode)((i)&0x3f))
#define A(i)      ((i) >> A_SHIFT & 0xff)
#define B(i)      ((i) >> B_SHIFT)
#define C(i)      ((i) >> C_SHIFT & 0x1ff)
#define BX(i)     ((i) >> C_SHIFT)
#define JUMP(i)   ((int)BX(i) - 0x1ffff)

/* The functions that take this are all inlined, so it stays in CPU registers. */
struct machine {
    lua_State *L;
    const uint32_t *pc;
    struct vm_value *base; /* must be read again after anything that can move the stack */
    const struct vm_value *constants;
    const struct vm_closure *closure;
    int depth; /* Lua frames that this invocation runs */
    /* The result of the previous instruction if that was arithmetic. Reading it back from the stack would take longer
     * than the calculation, and an expression usually needs it next. */
    const struct vm_value *result_at;
    double result;
};

enum outcome { CONTINUE, LEAVE, HAND_OVER };

/* Instructions are not counted one by one. A call counts as all of its function's instructions, and a backward jump as
 * those that it repeats. A period of 1, which engine_interrupt sets as well, runs the hook before the next one. */
VM_INLINE void count_instructions(lua_State *L, int n)
{
    L->hook_count -= n;
    if (VM_UNLIKELY(L->hook_count <= 0))
        L->hook_count = L->hook_period = 1;
}

VM_INLINE void load_frame(struct machine *m)
{
    m->pc = m->L->pc;
    m->base = m->L->base;
    m->closure = m->L->frame->function->closure;
    m->constants = m->closure->prototype->constants;
}

VM_INLINE void enter_frame(struct machine *m)
{
    load_frame(m);
    count_instructions(m->L, m->closure->prototype->code_n);
}

VM_INLINE struct vm_upvalue **upvalues_of(const struct vm_closure *closure)
{
    return (struct vm_upvalue **)(closure + 1);
}

/* The value whose index is the 8 bits at `shift` in the instruction. One shift and one mask give its byte offset. */
VM_INLINE struct vm_value *value_at(const struct vm_value *values, uint32_t i, int shift)
{
    STATIC_ASSERT(sizeof(*values) == 1 << 4, "the offset is the index shifted by 4");
    return (struct vm_value *)((const char *)values + (i >> (shift - 4) & 0xff0));
}

/* A register, or a constant if the ninth bit is set. */
VM_INLINE const struct vm_value *operand(const struct machine *m, uint32_t i, int shift)
{
    return value_at(i & 0x100u << shift ? m->constants : m->base, i, shift);
}

VM_INLINE void forget_result(struct machine *m)
{
    m->result_at = NULL;
    m->result = 0; /* so that it is not saved around calls */
}

VM_INLINE void collect_if_due(struct machine *m)
{
    vm_collect_if_due(m->L);
    m->base = m->L->base;
}

VM_INLINE void jump(struct machine *m, int distance)
{
    m->pc += distance;
    if (distance < 0)
        count_instructions(m->L, -distance);
}

/* A test is followed by the jump that it controls. */
VM_INLINE void jump_if(struct machine *m, bool condition)
{
    if (condition)
        jump(m, JUMP(*m->pc));
    m->pc++;
}

/* ---- tables ---- */

static void call_index_function(lua_State *L, const struct vm_value *function, const struct vm_value *from,
                                const struct vm_value *key, struct vm_value *ret)
{
    ptrdiff_t ret_at = ret - L->stack;
    vm_copy(L->top, function); /* the stack has spare slots above its last one */
    vm_copy(L->top + 1, from);
    vm_copy(L->top + 2, key);
    if (L->stack_last - L->top <= 3)
        luaD_growstack(L, 3);
    L->top += 3;
    vm_call(L, L->top - 3, 1);
    vm_copy(L->stack + ret_at, --L->top);
}

/* Follows __index for a key that `from` does not have itself. Errors and long chains are left to Lua. */
static void get_inherited(lua_State *L, const struct vm_value *from, const struct vm_value *key, struct vm_value *ret)
{
    enum { CHAIN_MAX = 8 };
    const struct vm_global *g = L->global;
    const struct vm_value *heir = from;
    for (int i = 0; i < CHAIN_MAX && (heir->type == LUA_TTABLE || heir->type == LUA_TSTRING); i++) {
        const struct vm_table *meta = heir->type == LUA_TTABLE ? heir->table->metatable : g->metatables[LUA_TSTRING];
        const struct vm_value *index = meta ? vm_get_field(meta, g->index_name) : &luaO_nilobject_;
        if (index->type == LUA_TFUNCTION) {
            call_index_function(L, index, heir, key, ret);
            return;
        }
        if (index->type != LUA_TTABLE)
            break;
        const struct vm_value *v = vm_get(index->table, key);
        if (v->type != LUA_TNIL || !index->table->metatable) {
            vm_copy(ret, v);
            return;
        }
        heir = index;
    }
    luaV_gettable(L, from, key, ret);
}

VM_INLINE struct vm_table *behind(const struct vm_table *proxy)
{
    return proxy->metatable->array[0].table;
}

VM_INLINE void get(struct machine *m, const struct vm_value *from, const struct vm_value *key, struct vm_value *ret)
{
    if (VM_LIKELY(from->type == LUA_TTABLE)) {
        struct vm_table *t = from->table->marked & VM_PROXY ? behind(from->table) : from->table;
        const struct vm_value *v = vm_get(t, key);
        if (VM_LIKELY(v->type != LUA_TNIL || !t->metatable)) {
            vm_copy(ret, v);
            return;
        }
    }
    get_inherited(m->L, from, key, ret);
    m->base = m->L->base;
}

VM_INLINE void get_global(struct machine *m, const struct vm_value *name, struct vm_value *ret)
{
    struct vm_table *globals = m->closure->globals;
    const struct vm_value *v = globals->marked & VM_PROXY ? vm_find_field(behind(globals), name->string) : NULL;
    if (VM_LIKELY(v && v->type != LUA_TNIL)) {
        vm_copy(ret, v);
        return;
    }
    luaV_gettable(m->L, &VM_VALUE(LUA_TTABLE, table, globals), name, ret);
    m->base = m->L->base;
}

VM_INLINE void set(struct machine *m, const struct vm_value *to, const struct vm_value *key, const struct vm_value *v)
{
    const struct vm_table *meta = to->type == LUA_TTABLE ? to->table->metatable : NULL;
    if (VM_LIKELY(to->type == LUA_TTABLE && (!meta || (meta->absent & VM_NO_NEWINDEX)))) {
        vm_set(m->L, to->table, key, v);
        return;
    }
    luaV_settable(m->L, to, key, v);
    m->base = m->L->base;
}

/* Size hints are encoded as a 5-bit exponent and a 3-bit mantissa. */
VM_INLINE int size_hint(uint32_t code)
{
    uint32_t exponent = code >> 3 & 31;
    return (int)(exponent ? ((code & 7) + 8) << (exponent - 1) : code);
}

VM_INLINE void set_list(struct machine *m, uint32_t i, const struct vm_value *ra)
{
    enum { BATCH = 50 };
    lua_State *L = m->L;
    int n = B(i) ? (int)B(i) : (int)(L->top - ra) - 1;
    int first = ((int)(C(i) ? C(i) : *m->pc++) - 1) * BATCH;
    struct vm_table *t = ra->table;
    L->top = L->frame->top;
    if (first + n > t->array_n)
        luaH_resizearray(L, t, first + n);
    for (int k = 0; k < n; k++)
        vm_store(L, t, &t->array[first + k], ra + 1 + k);
}

/* ---- operators ---- */

VM_INLINE bool to_number(const struct vm_value *v, double *ret)
{
    if (VM_LIKELY(v->type == LUA_TNUMBER)) {
        *ret = v->number;
        return true;
    }
    double parsed;
    if (v->type != LUA_TSTRING || !vm_parse_number(v->string->text, &parsed))
        return false;
    *ret = parsed;
    return true;
}

VM_INLINE double calculate(enum opcode op, double b, double c)
{
    switch (op) {
    case OP_ADD:
        return b + c;
    case OP_SUB:
        return b - c;
    case OP_MUL:
        return b * c;
    case OP_DIV:
        return b / c;
    case OP_MOD:
        return b - vm_floor(b / c) * c;
    case OP_POW:
        return pow(b, c);
    default:
        return -b;
    }
}

VM_INLINE bool read_operand(const struct machine *m, const struct vm_value *v, double *ret)
{
    if (v != m->result_at)
        return to_number(v, ret);
    *ret = m->result;
    return true;
}

VM_INLINE enum outcome arithmetic(struct machine *m, enum opcode op, uint32_t i, struct vm_value *ra)
{
    double b, c = 0;
    if (!read_operand(m, operand(m, i, B_SHIFT), &b) || (op != OP_UNM && !read_operand(m, operand(m, i, C_SHIFT), &c)))
        return HAND_OVER;
    m->result_at = ra;
    m->result = calculate(op, b, c);
    vm_set_number(ra, m->result);
    return CONTINUE;
}

VM_INLINE enum outcome length(const struct vm_value *v, struct vm_value *ret)
{
    if (v->type != LUA_TTABLE && v->type != LUA_TSTRING)
        return HAND_OVER;
    vm_set_number(ret, v->type == LUA_TTABLE ? (double)vm_length(v->table) : (double)v->string->n);
    return CONTINUE;
}

/* Joins short strings and numbers without interning the numbers. Returns false if there is anything else. */
static bool join_short(lua_State *L, struct vm_value *first, const struct vm_value *last)
{
    enum { SHORT = 256 };
    char text[SHORT + VM_NUMBER_MAX];
    size_t n = 0;
    for (const struct vm_value *v = first; v <= last; v++) {
        if (v->type == LUA_TNUMBER && n <= SHORT) {
            n += vm_format_number(text + n, v->number);
        } else if (v->type == LUA_TSTRING && n + v->string->n <= SHORT) {
            memcpy(text + n, v->string->text, v->string->n);
            n += v->string->n;
        } else {
            return false;
        }
    }
    vm_set_object(first, LUA_TSTRING, vm_intern(L, text, n));
    return true;
}

static bool join_long(lua_State *L, struct vm_value *first, int count)
{
    if (count == 2 && first[1].type == LUA_TSTRING && first[1].string->n == 0)
        return false; /* The original needs no copy for this. */
    struct vm_string *s = vm_join(L, first, count, BYTES(""));
    if (s)
        vm_set_object(first, LUA_TSTRING, s);
    return s != NULL;
}

void vm_concat(lua_State *L, int count, int last)
{
    struct vm_value *first = L->base + last - count + 1;
    if (vm_is_stock(L) || !(join_short(L, first, L->base + last) || join_long(L, first, count)))
        stock_concat(L, count, last);
}

VM_INLINE void concatenate(struct machine *m, uint32_t i)
{
    vm_concat(m->L, (int)(C(i) - B(i) + 1), (int)C(i));
    collect_if_due(m);
    vm_copy(m->base + A(i), m->base + B(i));
}

VM_INLINE bool equal(struct machine *m, const struct vm_value *b, const struct vm_value *c)
{
    if (b->type != c->type)
        return false;
    if (b->type == LUA_TNUMBER)
        return b->number == c->number;
    if (b->type == LUA_TSTRING)
        return b->string == c->string;
    if (b->type <= LUA_TBOOLEAN)
        return b->type == LUA_TNIL || b->boolean == c->boolean;
    bool is = luaV_equalval(m->L, b, c);
    m->base = m->L->base;
    return is;
}

VM_INLINE enum outcome compare(struct machine *m, enum opcode op, uint32_t i)
{
    const struct vm_value *b = operand(m, i, B_SHIFT), *c = operand(m, i, C_SHIFT);
    bool is;
    if (VM_LIKELY(b->type == LUA_TNUMBER && c->type == LUA_TNUMBER))
        is = op == OP_LT ? b->number < c->number : b->number <= c->number;
    else if (b->type == LUA_TSTRING && c->type == LUA_TSTRING)
        is = op == OP_LT ? luaV_lessthan(m->L, b, c) : !luaV_lessthan(m->L, c, b);
    else
        return HAND_OVER;
    jump_if(m, is == A(i));
    return CONTINUE;
}

VM_INLINE void test_and_set(struct machine *m, uint32_t i, struct vm_value *ra)
{
    bool passed = vm_is_false(m->base + B(i)) != C(i);
    if (passed)
        vm_copy(ra, m->base + B(i));
    jump_if(m, passed);
}

/* ---- calls ---- */

/* Pops the frame and moves its results, from `first` to the top, to where its function was. Returns false if the caller
 * takes any number of them. The engine sets no return hook. */
VM_INLINE bool end_call(lua_State *L, const struct vm_value *first)
{
    const struct vm_frame *frame = L->frame--;
    struct vm_value *to = frame->function;
    const struct vm_value *top = L->top;
    int missing = frame->results;
    L->base = frame[-1].base;
    L->pc = frame[-1].pc;
    if (VM_LIKELY(missing == 1 && first < top)) {
        vm_copy(to, first);
        L->top = to + 1;
        return true;
    }
    for (; missing != 0 && first < top; missing--)
        vm_copy(to++, first++);
    for (; missing > 0; missing--)
        (to++)->type = LUA_TNIL;
    L->top = to;
    return frame->results != LUA_MULTRET;
}

VM_INLINE struct vm_frame *push_frame(lua_State *L, struct vm_value *function, struct vm_value *top, int results)
{
    L->frame->pc = L->pc;
    struct vm_frame *frame = ++L->frame;
    frame->function = function;
    frame->base = L->base = function + 1;
    frame->top = top;
    frame->results = results;
    return frame;
}

/* Returns false if the function has to run after all. */
VM_INLINE bool try_shortcut(lua_State *L, struct vm_value *function, int results)
{
    int n = vm_shortcuts[function->closure->kind - VM_FIRST_SHORTCUT].run(L, function, (int)(L->top - function) - 1);
    if (VM_UNLIKELY(n == VM_DECLINED))
        return false;
    for (; VM_UNLIKELY(n < results); n++)
        function[n].type = LUA_TNIL;
    L->top = function + (results == LUA_MULTRET ? n : results);
    vm_collect_if_due(L);
    return true;
}

/* The fixed parameters move above the variable arguments, and the frame starts with them. */
static void begin_vararg_call(lua_State *L, struct vm_value *function, int results)
{
    const struct vm_prototype *p = function->closure->prototype;
    for (; L->top <= function + p->parameters_n; L->top++)
        L->top->type = LUA_TNIL;
    struct vm_value *base = L->top;
    struct vm_frame *frame = push_frame(L, function, base + p->registers_n, results);
    frame->base = L->base = base;
    frame->tail_calls = 0;
    for (int i = 0; i < p->parameters_n; i++) {
        vm_copy(&base[i], &function[1 + i]);
        function[1 + i].type = LUA_TNIL;
    }
    for (int i = p->parameters_n; i < p->registers_n; i++)
        base[i].type = LUA_TNIL;
    L->top = frame->top;
    L->pc = p->code;
}

/* Runs a C function, or sets up the frame of a Lua function. */
VM_INLINE enum vm_called begin_call(lua_State *L, struct vm_value *function, int results)
{
    if (VM_UNLIKELY(function->type != LUA_TFUNCTION || L->frame == L->frames_last || (L->hook_mask & ~LUA_MASKCOUNT)))
        return luaD_precall(L, function, results);
    const struct vm_closure *closure = function->closure;
    ptrdiff_t room = L->stack_last - L->top;
    if (closure->kind != VM_LUA_FUNCTION) {
        if (VM_UNLIKELY(room <= LUA_MINSTACK))
            return luaD_precall(L, function, results);
        if (closure->kind >= VM_FIRST_SHORTCUT && try_shortcut(L, function, results))
            return VM_CALLED_C;
        (void)push_frame(L, function, L->top + LUA_MINSTACK, results);
        int n = closure->function(L);
        if (VM_UNLIKELY(n < 0))
            return VM_CALLED_YIELD;
        (void)end_call(L, L->top - n);
        return VM_CALLED_C;
    }
    const struct vm_prototype *p = closure->prototype;
    if (VM_UNLIKELY(p->is_vararg || room <= p->registers_n)) {
        if ((p->is_vararg & VM_NEEDS_ARG_TABLE) || room <= p->registers_n + p->parameters_n)
            return luaD_precall(L, function, results);
        begin_vararg_call(L, function, results);
        return VM_CALLED_LUA;
    }
    struct vm_value *unset = function + 1 + p->parameters_n, *top = function + 1 + p->registers_n;
    push_frame(L, function, top, results)->tail_calls = 0;
    for (unset = L->top < unset ? L->top : unset; unset < top; unset++)
        unset->type = LUA_TNIL;
    L->top = top;
    L->pc = p->code;
    return VM_CALLED_LUA;
}

void vm_call(lua_State *L, struct vm_value *function, int results)
{
    if (vm_is_stock(L) || VM_UNLIKELY(L->c_calls + 1 >= LUAI_MAXCCALLS)) {
        stock_call(L, function, results);
        return;
    }
    L->c_calls++;
    if (begin_call(L, function, results) == VM_CALLED_LUA)
        vm_execute(L, 1);
    L->c_calls--;
    vm_collect_if_due(L);
}

/* The list starts with the open upvalue that is highest on the stack. */
VM_INLINE void close_upvalues(lua_State *L, struct vm_value *level)
{
    if (L->open_upvalues && L->open_upvalues->value >= level)
        luaF_close(L, level);
}

/* The new frame takes the place of its caller's. */
static void replace_caller(lua_State *L)
{
    struct vm_frame *frame = L->frame - 1;
    struct vm_value *to = frame->function;
    const struct vm_value *from = L->frame->function;
    close_upvalues(L, frame->base);
    frame->base = L->base = to + (L->frame->base - from);
    while (from < L->top)
        vm_copy(to++, from++);
    frame->top = L->top = to;
    frame->pc = L->pc;
    frame->tail_calls++;
    L->frame = frame;
}

VM_INLINE enum outcome call(struct machine *m, enum opcode op, uint32_t i, struct vm_value *ra)
{
    lua_State *L = m->L;
    int results = op == OP_TAILCALL ? LUA_MULTRET : (int)C(i) - 1;
    if (B(i))
        L->top = ra + B(i);
    enum vm_called called = begin_call(L, ra, results);
    if (called == VM_CALLED_C) {
        if (results != LUA_MULTRET)
            L->top = L->frame->top;
        m->base = L->base;
        return CONTINUE;
    }
    if (called == VM_CALLED_YIELD)
        return LEAVE;
    if (op == OP_TAILCALL)
        replace_caller(L);
    else
        m->depth++;
    enter_frame(m);
    return CONTINUE;
}

VM_INLINE enum outcome return_values(struct machine *m, uint32_t i, struct vm_value *ra)
{
    lua_State *L = m->L;
    if (B(i))
        L->top = ra + B(i) - 1;
    close_upvalues(L, m->base);
    bool fixed = end_call(L, ra);
    if (--m->depth == 0)
        return LEAVE;
    if (fixed)
        L->top = L->frame->top;
    load_frame(m);
    return CONTINUE;
}

/* Each upvalue is described by one of the following instructions. */
VM_INLINE void make_closure(struct machine *m, uint32_t i, struct vm_value *ra)
{
    struct vm_prototype *p = m->closure->prototype->nested[BX(i)];
    struct vm_closure *closure = luaF_newLclosure(m->L, p->upvalues_n, m->closure->globals);
    closure->prototype = p;
    for (int k = 0; k < p->upvalues_n; k++) {
        uint32_t source = *m->pc++;
        upvalues_of(closure)[k] = OPCODE(source) == OP_GETUPVAL ? upvalues_of(m->closure)[B(source)]
                                                                : luaF_findupval(m->L, m->base + B(source));
    }
    vm_set_object(ra, LUA_TFUNCTION, closure);
    collect_if_due(m);
}

VM_INLINE void set_upvalue(lua_State *L, struct vm_upvalue *upvalue, const struct vm_value *v)
{
    vm_copy(upvalue->value, v);
    if ((upvalue->marked & VM_BLACK) && vm_is_unmarked(v))
        luaC_barrierf(L, upvalue, v->object);
}

/* The variable arguments lie just below the frame's base. */
VM_INLINE void copy_varargs(struct machine *m, uint32_t i)
{
    lua_State *L = m->L;
    int given = (int)(m->base - L->frame->function) - m->closure->prototype->parameters_n - 1;
    int wanted = B(i) ? (int)B(i) - 1 : given;
    if (!B(i)) {
        if (L->stack_last - L->top <= given)
            luaD_growstack(L, given);
        m->base = L->base;
        L->top = m->base + A(i) + given;
    }
    for (int k = 0; k < wanted; k++)
        vm_copy(m->base + A(i) + k, k < given ? m->base - given + k : &luaO_nilobject_);
}

/* ---- loops. A numeric loop has its index, limit, step and visible variable in four registers. ---- */

VM_INLINE enum outcome prepare_loop(struct machine *m, uint32_t i, struct vm_value *ra)
{
    double first, limit, step;
    if (!to_number(&ra[0], &first) || !to_number(&ra[1], &limit) || !to_number(&ra[2], &step))
        return HAND_OVER;
    vm_set_number(&ra[0], first - step);
    vm_set_number(&ra[1], limit);
    vm_set_number(&ra[2], step);
    m->pc += JUMP(i);
    return CONTINUE;
}

VM_INLINE void repeat_loop(struct machine *m, uint32_t i, struct vm_value *ra)
{
    double step = ra[2].number, index = ra[0].number + step;
    if (step > 0 ? index <= ra[1].number : ra[1].number <= index) {
        ra[0].number = index;
        vm_set_number(&ra[3], index);
        jump(m, JUMP(i));
    }
}

/* One step of `pairs` or `ipairs` without a call. */
VM_INLINE enum vm_step step_table(const struct vm_value *ra, struct vm_value ret[2])
{
    int at;
    if (ra[0].type != LUA_TFUNCTION || ra[1].type != LUA_TTABLE)
        return VM_STEP_UNKNOWN;
    if (ra->closure->kind == VM_PAIRS_ITERATOR && !(ra[1].table->marked & VM_PROXY))
        return vm_step(ra[1].table, &ra[2], ret);
    if (ra->closure->kind != VM_IPAIRS_ITERATOR || ra[2].type != LUA_TNUMBER ||
        !vm_is_position(ra[2].number + 1, &at) || ra[2].number != at - 1)
        return VM_STEP_UNKNOWN;
    vm_set_number(&ret[0], ra[2].number + 1);
    vm_copy(&ret[1], vm_get_element(ra[1].table, at));
    return ret[1].type == LUA_TNIL ? VM_STEP_END : VM_STEP_PAIR;
}

/* A generic loop has its iterator, state and control value in three registers. Its variables follow, and there is room
 * for at least three. */
VM_INLINE void iterate(struct machine *m, uint32_t i, struct vm_value *ra)
{
    lua_State *L = m->L;
    enum vm_step step = C(i) <= 2 ? step_table(ra, ra + 3) : VM_STEP_UNKNOWN;
    if (step == VM_STEP_PAIR)
        vm_copy(&ra[2], &ra[3]);
    if (step != VM_STEP_UNKNOWN) {
        jump_if(m, step == VM_STEP_PAIR);
        return;
    }
    for (int k = 0; k < 3; k++)
        vm_copy(&ra[3 + k], &ra[k]);
    L->top = ra + 6;
    vm_call(L, ra + 3, (int)C(i));
    L->top = L->frame->top;
    m->base = L->base;
    ra = m->base + A(i);
    if (ra[3].type != LUA_TNIL)
        vm_copy(&ra[2], &ra[3]);
    jump_if(m, ra[3].type != LUA_TNIL);
}

/* ---- instructions ---- */

VM_INLINE void load_nil(struct vm_value *first, const struct vm_value *last)
{
    for (; first <= last; first++)
        first->type = LUA_TNIL;
}

VM_INLINE void load_boolean(struct machine *m, uint32_t i, struct vm_value *ra)
{
    vm_set_boolean(ra, B(i));
    m->pc += C(i) != 0;
}

VM_INLINE void new_table(struct machine *m, uint32_t i, struct vm_value *ra)
{
    vm_set_object(ra, LUA_TTABLE, vm_table_new(m->L, size_hint(B(i)), size_hint(C(i))));
    collect_if_due(m);
}

VM_INLINE void get_method(struct machine *m, uint32_t i, struct vm_value *ra)
{
    vm_copy(ra + 1, m->base + B(i));
    get(m, m->base + B(i), operand(m, i, C_SHIFT), ra);
}

VM_INLINE enum outcome run_instruction(struct machine *m, enum opcode op, uint32_t i)
{
    struct vm_value *ra = value_at(m->base, i, A_SHIFT), *rb = value_at(m->base, i, B_SHIFT);
    if (op < OP_ADD || op > OP_UNM)
        forget_result(m);
    switch (op) {
    case OP_MOVE:
        vm_copy(ra, rb);
        break;
    case OP_LOADK:
        vm_copy(ra, m->constants + BX(i));
        break;
    case OP_LOADBOOL:
        load_boolean(m, i, ra);
        break;
    case OP_LOADNIL:
        load_nil(ra, rb);
        break;
    case OP_GETUPVAL:
        vm_copy(ra, upvalues_of(m->closure)[B(i)]->value);
        break;
    case OP_GETGLOBAL:
        get_global(m, m->constants + BX(i), ra);
        break;
    case OP_GETTABLE:
        get(m, rb, operand(m, i, C_SHIFT), ra);
        break;
    case OP_SETGLOBAL:
        return HAND_OVER; /* always an error in the sandbox */
    case OP_SETUPVAL:
        set_upvalue(m->L, upvalues_of(m->closure)[B(i)], ra);
        break;
    case OP_SETTABLE:
        set(m, ra, operand(m, i, B_SHIFT), operand(m, i, C_SHIFT));
        break;
    case OP_NEWTABLE:
        new_table(m, i, ra);
        break;
    case OP_SELF:
        get_method(m, i, ra);
        break;
    case OP_ADD:
        return arithmetic(m, OP_ADD, i, ra);
    case OP_SUB:
        return arithmetic(m, OP_SUB, i, ra);
    case OP_MUL:
        return arithmetic(m, OP_MUL, i, ra);
    case OP_DIV:
        return arithmetic(m, OP_DIV, i, ra);
    case OP_MOD:
        return arithmetic(m, OP_MOD, i, ra);
    case OP_POW:
        return arithmetic(m, OP_POW, i, ra);
    case OP_UNM:
        return arithmetic(m, OP_UNM, i, ra);
    case OP_NOT:
        vm_set_boolean(ra, vm_is_false(rb));
        break;
    case OP_LEN:
        return length(rb, ra);
    case OP_CONCAT:
        concatenate(m, i);
        break;
    case OP_JMP:
        jump(m, JUMP(i));
        break;
    case OP_EQ:
        jump_if(m, equal(m, operand(m, i, B_SHIFT), operand(m, i, C_SHIFT)) == A(i));
        break;
    case OP_LT:
        return compare(m, OP_LT, i);
    case OP_LE:
        return compare(m, OP_LE, i);
    case OP_TEST:
        jump_if(m, vm_is_false(ra) != C(i));
        break;
    case OP_TESTSET:
        test_and_set(m, i, ra);
        break;
    case OP_CALL:
        return call(m, OP_CALL, i, ra);
    case OP_TAILCALL:
        return call(m, OP_TAILCALL, i, ra);
    case OP_RETURN:
        return return_values(m, i, ra);
    case OP_FORLOOP:
        repeat_loop(m, i, ra);
        break;
    case OP_FORPREP:
        return prepare_loop(m, i, ra);
    case OP_TFORLOOP:
        iterate(m, i, ra);
        break;
    case OP_SETLIST:
        set_list(m, i, ra);
        break;
    case OP_CLOSE:
        luaF_close(m->L, ra);
        break;
    case OP_CLOSURE:
        make_closure(m, i, ra);
        break;
    case OP_VARARG:
        copy_varargs(m, i);
        break;
    }
    return CONTINUE;
}

/* Each handler ends with its own jump to the next one, which saves the jumps of a loop around a switch. The empty
 * assembler statement keeps the compiler from merging these copies. Opcodes are valid, because scripts cannot load
 * bytecode. */
#define DISPATCH(copy)                                                                                                 \
    i = *m.pc++;                                                                                                       \
    L->pc = m.pc;                                                                                                      \
    if (VM_UNLIKELY(*period == 1))                                                                                     \
        goto hook;                                                                                                     \
    handler = handlers[OPCODE(i)];                                                                                     \
    __asm__ volatile("" : "+r"(handler) : "i"(copy));                                                                  \
    goto *handler;
#define HANDLER(op)                                                                                                    \
    run_##op : outcome = run_instruction(&m, op, i);                                                                   \
    if (VM_UNLIKELY(outcome != CONTINUE))                                                                              \
        goto stop;                                                                                                     \
    DISPATCH(op)
#define HANDLER_ADDRESS(op) &&run_##op,

void vm_execute(lua_State *L, int depth)
{
    static const void *const handlers[] = { OPCODES(HANDLER_ADDRESS) };
    if (vm_is_stock(L) || VM_UNLIKELY(engine_of(L)->debugger)) {
        stock_execute(L, depth);
        return;
    }
    struct machine m = { .L = L, .depth = depth };
    const volatile int *period = &L->hook_period; /* engine_interrupt sets it in a signal handler */
    const void *handler;
    enum outcome outcome;
    uint32_t i;
    enter_frame(&m);
    DISPATCH(-1)
    OPCODES(HANDLER)
hook:
    forget_result(&m);
    luaD_callhook(L, LUA_HOOKCOUNT, -1);
    m.base = L->base;
    goto *handlers[OPCODE(i)];
stop:
    if (outcome == HAND_OVER) {
        L->pc--;
        stock_execute(L, m.depth);
    }
}
