# Each driver as a program of its own over its corpus and seeded mutations of it (standalone.c); with -Dfuzz=true (clang)
# as a libFuzzer binary.
fuzz_drivers = {
  'num': common_dep,
  'glob': common_dep,
  'text': common_dep,
  'resp': common_dep,
  'resp_read': common_dep,
  'http': common_dep,
  'proof': common_dep,
  'conf': server_dep,
  'rdb': persist_dep,
  'aof': persist_dep,
  'listpack': types_dep,
  'hll': types_dep,
  'json_text': types_dep,
  'json_path': types_dep,
  'json_cbor': types_dep,
  'json_index': types_dep,
  'stream': persist_dep,
  'cluster_wire': cluster_dep,
  'gateway_bundle': cluster_dep,
  'gateway_frame': cluster_dep,
  'nodes_conf': cluster_dep,
  'shared': cluster_dep,
  'tx': cluster_dep,
  'repl': replication_dep,
  'strong': replication_dep,
  'sentinel': sentinel_dep,
  'script': script_dep,
}
if openssl_dep.found()
  tls_fuzz_dep = declare_dependency(dependencies: [tls_dep, openssl_dep, certificates_dep])
  fuzz_drivers += { 'tls': tls_fuzz_dep, 'tls_names': tls_fuzz_dep }
endif
foreach name, dep : fuzz_drivers
  if get_option('fuzz')
    executable(name + '_fuzz', name + '_fuzz.c', c_args: ['-fsanitize=fuzzer'], link_args: ['-fsanitize=fuzzer'],
      dependencies: [dep, m_dep])
  else
    executable(name + '_fuzz', name + '_fuzz.c', 'standalone.c', dependencies: [dep, m_dep])
  endif
endforeach
