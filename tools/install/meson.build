# Everything that is installed in addition to the programs. See README.md.
etc_dir = get_option('prefix') / get_option('sysconfdir') / 'ouro'
paths = { 'bin': get_option('prefix') / get_option('bindir'), 'etc': etc_dir }
doc_dir = get_option('datadir') / 'doc' / 'ouro'

make_man = find_program('make-man')
programs = [server, bench, lag, check_rdb, check_aof, slots]
# A man page includes the output of --help, so a cross build has none unless its cross file names an emulator.
emulator = meson.get_external_property('emulator', [])
foreach program : meson.is_cross_build() and emulator.length() == 0 ? [] : programs
  name = program.name() + '.1'
  custom_target(name, input: 'man' / program.name() + '.txt', output: name, capture: true,
                command: [make_man, '@INPUT@', meson.project_version(), etc_dir, get_option('prefix') / doc_dir, emulator, program],
                install: true, install_dir: get_option('mandir') / 'man1')
endforeach

install_data('completion', rename: 'ouro-server', install_dir: get_option('datadir') / 'bash-completion' / 'completions')
foreach program : ['ouro-bench', 'ouro-lag', 'ouro-slots', 'ouro-check-rdb', 'ouro-check-aof']
  install_symlink(program, pointing_to: 'ouro-server', install_dir: get_option('datadir') / 'bash-completion' / 'completions')
endforeach
install_data(files('../../redis.conf.sample', '../../sentinel.conf.sample', '../../README.md'), install_dir: doc_dir)
# The container image installs only what has this tag.
install_data(files('../../LICENSE', '../../THIRD-PARTY-LICENSES'), install_dir: doc_dir, install_tag: 'runtime')

if get_option('redis-names')
  foreach link, program : { 'redis-server': 'ouro-server', 'redis-sentinel': 'ouro-server',
                            'redis-check-rdb': 'ouro-check-rdb', 'redis-check-aof': 'ouro-check-aof' }
    install_symlink(link, pointing_to: program, install_dir: get_option('bindir'))
  endforeach
endif

if get_option('service')
  unit_dir = get_option('prefix') / 'lib/systemd/system'
  install_data('ouro.conf', 'sentinel.conf', 'cluster-defaults.conf', 'create-config', 'services.sh',
               install_dir: get_option('datadir') / 'ouro')
  meson.add_install_script('create-config', meson.current_source_dir(), etc_dir)
  units = ['ouro-server.service', 'ouro-server@.service', 'ouro-sentinel.service', 'ouro-cluster.service',
           'ouro-archive.service']
  foreach unit : units
    configure_file(input: unit + '.in', output: unit, configuration: paths, install_dir: unit_dir)
  endforeach
  configure_file(input: 'ouro.tmpfiles.in', output: 'ouro.conf', configuration: paths,
                 install_dir: get_option('prefix') / 'lib/tmpfiles.d')
  install_data('ouro.sysusers', rename: 'ouro.conf', install_dir: get_option('prefix') / 'lib/sysusers.d')
endif
