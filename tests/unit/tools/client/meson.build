test('tools/client/reply',
  executable('client_reply_test', 'reply_test.c', dependencies: [remote_dep, criterion_dep]),
  suite: 'tools',
  args: ['--short-filename', '-j1'])
