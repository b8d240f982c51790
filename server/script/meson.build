script_lib = static_library('script',
    'allocator.c',
    'cjson_guards.c',
    'cjson_stepwise.c',
    'conversions.c',
    'coroutine_lib.c',
    'debugger.c',
    'debugger_command.c',
    'debugger_scope.c',
    'debugger_source.c',
    'debugger_text.c',
    'engine.c',
    'flags.c',
    'guards.c',
    'library.c',
    'library_arguments.c',
    'msgpack_lib.c',
    'pattern.c',
    'pattern_compile.c',
    'redis_lib.c',
    'sandbox.c',
    'string_hash.c',
    'string_lib.c',
    'struct_lib.c',
    'table_lib.c',
    'values.c',
    'watch.c',
    include_directories: common_inc,
    dependencies: [common_dep, lua_deps[0].partial_dependency(compile_args: true)],
)

# conversions.c replaces lua_tointeger. A shared Lua library finds the replacement under the original name.
static_lua_args = ['-Wl,--wrap=luaS_newlstr']
shared_lua_args = []
if host_machine.cpu_family() != 'x86_64'
  static_lua_args += '-Wl,--wrap=lua_tointeger'
  shared_lua_args += '-Wl,--defsym=lua_tointeger=__wrap_lua_tointeger'
endif
script_dep = declare_dependency(link_with: script_lib, dependencies: [common_dep, lua_deps],
    link_args: shared_lua ? shared_lua_args : static_lua_args)
script_shared_lua_dep = declare_dependency(link_with: script_lib, dependencies: [common_dep, shared_lua_deps],
    link_args: shared_lua_args) # for tests
