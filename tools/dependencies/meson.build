# Finds every library that Ouro needs. Nothing is required on its own, so that one error can name all that are missing.
container_advice = 'The tarball and the container image need no compiler on this system: see docs/install.md.'
if host_machine.system() != 'linux' or cc.get_define('__GLIBC__', prefix: '#include <limits.h>') == ''
  error('Ouro builds only on Linux with glibc.\n' + container_advice)
endif

thread_dep = dependency('threads')
m_dep = cc.find_library('m')

# A portable program contains every library except those of glibc and OpenSSL, which must get the system's security updates.
portable = get_option('portable')
liburing_dep = dependency('liburing', version: '>= 2.3', static: portable, required: false)
xxhash_dep = dependency('libxxhash', version: '>= 0.8.0', static: portable, required: false)
crypto_dep = dependency('libcrypto', version: '>= 1.1', required: false)

absent_dep = dependency('', required: false)
openssl_dep = get_option('tls').disabled() ? absent_dep : dependency('openssl', version: '>= 3.0', required: false)
criterion_dep = get_option('tests').disabled() ? absent_dep : dependency('criterion', required: false)

# A sanitizer sees every block only if it comes from the C library.
sanitized = get_option('b_sanitize') != 'none'
jemalloc_dep = sanitized ? absent_dep : dependency('jemalloc', static: portable, required: false)

# common/num_print.c calls one function of this C++ library by its mangled name, so no C++ compiler is needed.
double_conversion_dep = cc.find_library('double-conversion', required: false)
if portable and double_conversion_dep.found()
  double_conversion_dep = declare_dependency(link_args: ['-l:libdouble-conversion.a', '-l:libstdc++.a'])
endif
double_conversion_links = double_conversion_dep.found() and cc.links('''
  void to_ascii(void) __asm__("_ZN17double_conversion23DoubleToStringConverter13DoubleToAsciiEdNS0_8DtoaModeEiPciPbPiS4_");
  int main(void) { to_ascii(); }''', dependencies: double_conversion_dep, name: 'DoubleToStringConverter::DoubleToAscii')

# Each distribution has its own name for Lua 5.1.
lua_name = ''
foreach name : ['lua5.1', 'lua-5.1', 'lua51', 'lua']
  if dependency(name, version: ['>= 5.1', '< 5.2'], method: 'pkg-config', required: false).found()
    lua_name = name
    break
  endif
endforeach
shared_lua_deps = [lua_name == '' ? absent_dep : dependency(lua_name, method: 'pkg-config')]
shared_lua = get_option('shared-lua')

# Debian ships cjson and BitOp as libraries. Other distributions and LuaRocks ship only the modules that Lua loads with
# `require`. Those can be linked too, but they need the shared Lua library.
lua_module_dirs = get_option('lua-module-dirs')
if lua_module_dirs.length() == 0
  lua_module_dirs = ['/usr/lib64/lua/5.1', '/usr/lib/lua/5.1', '/usr/local/lib64/lua/5.1', '/usr/local/lib/lua/5.1']
endif
foreach library : [['lua5.1-cjson', 'cjson.so'], ['lua5.1-bitop', 'bit.so']]
  found = dependency(library[0], method: 'pkg-config', required: false)
  foreach dir : lua_module_dirs
    if not found.found() and import('fs').is_file(dir / library[1])
      found = declare_dependency(link_args: [dir / library[1], '-Wl,-rpath,' + dir])
      shared_lua = true
    endif
  endforeach
  shared_lua_deps += found
endforeach

missing = []
foreach need : [
  [liburing_dep.found(), 'liburing 2.3 or later', 'liburing-dev', 'liburing-devel'],
  [jemalloc_dep.found() or sanitized, 'jemalloc', 'libjemalloc-dev', 'jemalloc-devel'],
  [xxhash_dep.found(), 'xxHash 0.8.0 or later', 'libxxhash-dev', 'xxhash-devel'],
  [double_conversion_links, 'double-conversion 3', 'libdouble-conversion-dev', 'double-conversion-devel'],
  [crypto_dep.found() and (openssl_dep.found() or not get_option('tls').enabled()),
   'OpenSSL 3.0 or later, or 1.1 with -Dtls=disabled', 'libssl-dev', 'openssl-devel'],
  [shared_lua_deps[0].found(), 'Lua 5.1', 'liblua5.1-0-dev', 'compat-lua-devel'],
  [shared_lua_deps[1].found(), 'Lua CJSON for Lua 5.1, or cjson.so in -Dlua-module-dirs', 'lua-cjson-dev',
   'lua-cjson from LuaRocks'],
  [shared_lua_deps[2].found(), 'Lua BitOp for Lua 5.1, or bit.so in -Dlua-module-dirs', 'lua-bitop-dev',
   'luabitop from LuaRocks'],
  [criterion_dep.found() or not get_option('tests').enabled(), 'Criterion, for the unit tests', 'libcriterion-dev',
   'build it from source'],
]
  if not need[0]
    missing += '  @0@ (Debian: @1@; Fedora and RHEL: @2@)'.format(need[1], need[2], need[3])
  endif
endforeach
if missing.length() != 0
  error('\n'.join(['Install the development files of these libraries:'] + missing + [container_advice]))
endif

# Lua is linked statically where possible, because server/script/string_hash.c cannot work otherwise.
lua_deps = shared_lua_deps
if not shared_lua
  lua_deps = []
  foreach name : [lua_name, 'lua5.1-cjson', 'lua5.1-bitop']
    lua_deps += dependency(name, method: 'pkg-config', static: true)
  endforeach
endif
