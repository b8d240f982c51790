project('ouro', 'c',
  version: '0.7.0',
  license: 'BSD-3-Clause',
  meson_version: '>=0.61',
  default_options: ['c_std=gnu17', 'warning_level=2', 'buildtype=release', 'b_lto=true', 'b_ndebug=false',
                    'b_staticpic=false', 'b_pie=false'])

cc = meson.get_compiler('c')
add_project_arguments(
  cc.get_supported_arguments(
    '-Wshadow', '-Wstrict-prototypes', '-Wmissing-prototypes', '-Wold-style-definition', '-Wpointer-arith',
    '-Wwrite-strings', '-Wundef', '-Wvla', '-Wformat=2', '-Wimplicit-fallthrough', '-Wno-unused-parameter',
    '-Wno-missing-field-initializers', '-fno-strict-aliasing', '-fno-omit-frame-pointer',
    '-fno-semantic-interposition', '-Wno-format-nonliteral', '-D_GNU_SOURCE') + ['-DOURO_VERSION="@0@"'.format(meson.project_version())],
  language: 'c')

# Fused multiply-add rounds differently. With it, GEO commands on aarch64 would miss points at the edge of a search and
# store other scores than an x86 master or replica.
add_project_arguments('-ffp-contract=off', language: 'c')

# Checks that would cost instructions of each request (common/assert.h): not in buildtype=release.
if get_option('debug')
  add_project_arguments('-DWITH_CHECKS=1', language: 'c')
endif

if not get_option('protected-mode')
  add_project_arguments('-DPROTECTED_MODE="private"', language: 'c')
endif

if get_option('sigterm-failover')
  add_project_arguments('-DSHUTDOWN_ON_SIGTERM="failover"', language: 'c')
endif

subdir('tools/dependencies')

root_inc = include_directories('.')
python = find_program('python3')

subdir('common')
subdir('cluster')
subdir('replication')
subdir('sentinel')
subdir('server')
subdir('tools/cli')
subdir('tools/tls')
subdir('tools/client')
subdir('tools/bench')
subdir('tools/slots')
subdir('tools/lag')
subdir('tools/repair')

# Users do not run the simulators, so a build without tests makes them only on request: ninja -C build ouro-sim
with_tests = criterion_dep.found()
subdir('tests/sim')

# Here, so that the binaries lie at the top of the build folder.
server = executable('ouro-server', 'server/main.c', dependencies: [server_dep, m_dep], install: true)
executable('ouro-sim', sim_src, dependencies: [sim_repl_dep, cluster_dep, sentinel_dep], build_by_default: with_tests)
executable('ouro-shared-sim', shared_sim_src, dependencies: shared_world_dep, build_by_default: with_tests)
executable('ouro-cluster-sim', cluster_sim_src, dependencies: cluster_world_dep, build_by_default: with_tests)
bench = executable('ouro-bench', 'tools/bench/main.c', c_args: bench_args, dependencies: bench_dep, install: true)
check_aof = executable('ouro-check-aof', 'tools/repair/check_aof.c', dependencies: repair_dep, install: true)
check_rdb = executable('ouro-check-rdb', 'tools/repair/check_rdb.c', dependencies: repair_dep, install: true)
lag = executable('ouro-lag', 'tools/lag/main.c', dependencies: [lag_dep, remote_dep], install: true)
slots = executable('ouro-slots', slots_sources, dependencies: [slots_dep, repair_dep, remote_dep], install: true)
configure_file(input: 'tools/install/cluster-defaults.conf', output: 'cluster-defaults.conf', copy: true)
subdir('tools/install')
install_subdir('docs', install_dir: doc_dir)

if with_tests
  subdir('tests')
endif
