foreach name : ['model', 'tags', 'plan', 'files', 'options', 'spread', 'nodeline', 'cut', 'archive', 'times']
  test('tools/slots/' + name,
    executable('slots_' + name + '_test', name + '_test.c', dependencies: [slots_dep, criterion_dep]),
    suite: 'tools',
    args: ['--short-filename', '-j1'],
    timeout: 120)
endforeach
