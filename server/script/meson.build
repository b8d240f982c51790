# By default, Lua and its libraries are linked statically, because string_hash.c cannot work otherwise.
lua_deps = []
shared_lua_deps = []
foreach name : ['lua5.1', 'lua5.1-cjson', 'lua5.1-bitop']
  lua_deps += dependency(name, static: not get_option('shared-lua'))
  shared_lua_deps += dependency(name, static: false)
endforeach

script_lib = static_library('script',
    'allocator.c',
    'coroutine_lib.c',
    'debugger.c',
    'debugger_command.c',
    'debugger_text.c',
    'engine.c',
    'flags.c',
    'guards.c',
    'library.c',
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
script_dep = declare_dependency(link_with: script_lib, dependencies: [common_dep, lua_deps],
    link_args: get_option('shared-lua') ? [] : ['-Wl,--wrap=luaS_newlstr'])
script_shared_lua_dep = declare_dependency(link_with: script_lib, dependencies: [common_dep, shared_lua_deps]) # for tests
