# The benchmark's load generator. Without liburing it runs on epoll alone.
bench_uring_dep = liburing_dep
bench_args = (bench_uring_dep.found() ? ['-DHAVE_LIBURING'] : [])

bench_lib = static_library('bench',
  'options.c', 'commands.c', 'workload.c', 'keys.c', 'histogram.c', 'replies.c', 'target.c', 'conns.c',
  'run.c', 'engine.c', 'engine_epoll.c', bench_uring_dep.found() ? ['engine_uring.c', '../../server/loop/uring_wait.c'] : [],
  'report.c', 'report_json.c', 'report_plot.c', 'report_svg.c',
  c_args: bench_args,
  dependencies: [common_dep, cli_dep, remote_dep, bench_uring_dep, m_dep],
)
bench_dep = declare_dependency(link_with: bench_lib, dependencies: [common_dep, cli_dep, remote_dep, bench_uring_dep, m_dep])
