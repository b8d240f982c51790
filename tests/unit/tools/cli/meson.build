test('tools/cli/cli',
  executable('cli_test', 'cli_test.c', dependencies: [cli_dep, criterion_dep]),
  suite: 'tools',
  args: ['--short-filename', '-j1'],
  timeout: 60)
