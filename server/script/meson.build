# Lua and its libraries are linked in: the program runs where they are not installed.
lua_dep = dependency('lua5.1', static: true)
cjson_dep = dependency('lua5.1-cjson', static: true)
bitop_dep = dependency('lua5.1-bitop', static: true)

script_lib = static_library('script',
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
    'redis_lib.c',
    'sandbox.c',
    'string_lib.c',
    'struct_lib.c',
    'table_lib.c',
    'values.c',
    'watch.c',
    include_directories: common_inc,
    dependencies: [common_dep, lua_dep, cjson_dep, bitop_dep],
)
script_dep = declare_dependency(link_with: script_lib, dependencies: [common_dep, lua_dep, cjson_dep, bitop_dep])
