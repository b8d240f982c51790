# The top level sets jemalloc_dep; not found means libc's allocator (sanitizer builds).
common_inc = include_directories('..')
common_threads = dependency('threads')
common_m = meson.get_compiler('c').find_library('m', required: false)
xxhash_dep = dependency('libxxhash', version: '>= 0.8.1')
nettle_dep = dependency('nettle')
# This C++ library is called from C (num_print.c), so no C++ compiler is needed.
double_conversion_dep = meson.get_compiler('c').find_library('double-conversion')

if meson.get_compiler('c').get_define('__CET__') in ['2', '3']
    warning('ouro-server will keep the IBT mark of -fcf-protection, but not the shadow stack mark (common/fiber_switch.S).')
endif

# The value heap poisons its own headers, so AddressSanitizer must not check its accesses.
value_heap_lib = static_library('value_heap', 'memory/value_heap.c', include_directories: common_inc,
    c_args: get_option('b_sanitize').contains('address') ? ['-fno-sanitize=address', '-DWITH_ASAN=1'] : [])

common_lib = static_library('common',
    'memory/alloc.c',
    'memory/alloc_ctl.c',
    'arena.c',
    'assert.c',
    'bitset.c',
    'memory/blob.c',
    'buf.c',
    'cgroup.c',
    'supervision.c',
    'clock.c',
    'clock_random.c',
    'clock_ticks.c',
    'crc16.c',
    'crc64.c',
    'durable.c',
    'fence.c',
    'fiber.c',
    'fiber_switch.S',
    'memory/free_later.c',
    'glob.c',
    'glob_index.c',
    'hash.c',
    'heap.c',
    'memory/heap_purge.c',
    'histogram.c',
    'http.c',
    'json.c',
    'lineage.c',
    'local_time.c',
    'log.c',
    'keyslot.c',
    'lzf.c',
    'memory/mapping.c',
    'memory/mapping_area.c',
    'metrics.c',
    'stat.c',
    'notify.c',
    'num.c',
    'num_double.c',
    'num_print.c',
    'memory/relocate.c',
    'ring.c',
    'sha.c',
    'memory/slab.c',
    'memory/slab_ready.c',
    'memory/slab_space.c',
    'memory/small_pages.c',
    'sort.c',
    'table/table.c',
    'table/table_due.c',
    'table/table_pool.c',
    'table/table_relocate.c',
    'table/table_copy.c',
    'table/table_walk.c',
    'text.c',
    'textfile.c',
    'thread.c',
    'witness.c',
    'work.c',
    'xxh3.c',
    'resp/parse.c',
    'resp/read.c',
    'resp/write.c',
    link_whole: value_heap_lib,
    c_args: jemalloc_dep.found() ? ['-DHAVE_JEMALLOC'] : [],
    include_directories: common_inc,
    dependencies: [jemalloc_dep, common_threads, common_m, xxhash_dep, nettle_dep, double_conversion_dep],
)
common_dep = declare_dependency(
    link_with: common_lib,
    include_directories: common_inc,
    dependencies: [jemalloc_dep, common_threads, common_m, xxhash_dep, nettle_dep, double_conversion_dep],
)
subdir('tls')
