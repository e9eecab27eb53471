import { runInThisContext } from 'node:vm'
import { expect, it } from 'vitest'
import { fromElixirArgs } from '../../../src/elixir/client/index.ts'
import { parse, type Term } from '../../../src/erlang/term/index.ts'

const { signal } = new AbortController()

it.each([
  ['(a) => {}', '[[{page_size, 1}, {sort, [{by, name}]}]]', [{ pageSize: 1, sort: { by: 'name' } }]],
  [
    '(a) => {}',
    '[[{a, 1}, {a, 2}]]',
    [
      [
        ['a', 1],
        ['a', 2],
      ],
    ],
  ],
  ['(a, b) => {}', '[[{ok, 1}], []]', [[{ ok: true, value: 1 }], []]],
  ['(a, b = f(",)", [1, 2]), /* c, */ signal) => {}', '[1]', [1, undefined, signal]],
  ['async signal => f(1)', '[]', [signal]],
  ['(signal, a) => {}', '[nil, 1]', [signal, 1]],
  ['(pid, signal) => {}', '[1, term]', [1, 'term']],
  ['(pid, signal = "SIGTERM") => {}', '[1]', [1]],
  ['({ limit, signal } = {}) => {}', '[[{limit, 1}]]', [{ limit: 1, signal }]],
  ['(a, options) => options?.signal', '[1, []]', [1, { signal }]],
  ['(options) => { const { a, signal } = options }', '[]', [{ signal }]],
  ['(a, options) => this.options.signal', '[1]', [1]],
])('adapts the arguments for %s from %s', (source, terms, expected) => {
  expect(fromElixirArgs(parse(terms) as Term[], runInThisContext(source), signal)).toEqual(expected)
})
