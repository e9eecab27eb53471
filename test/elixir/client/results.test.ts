import { expect, it } from 'vitest'
import { t, toElixir } from '../../../src/elixir/client/index.ts'
import { prepareCall } from '../../../src/elixir/client/spec.ts'
import { print } from '../../../src/erlang/term/index.ts'

const sent = (...args: Parameters<typeof toElixir>) => print(toElixir(...args))

it.each([
  [{ ok: true, value: undefined }, '{ok,nil}'],
  [{ ok: false, error: undefined }, '{error,nil}'],
  [{ ok: true, value: 1, error: undefined }, '{ok,1}'],
  [{ ok: false, value: undefined, error: 1 }, '{error,1}'],
])('sends %o as %s, but only if a type says that it is a result', (result, text) => {
  expect(sent(result, t.result())).toBe(text)
  expect(() => sent(result)).toThrow('is a result tuple or a map')
})

it('names undefined if the content of a result cannot be nil', () => {
  expect(() => sent({ ok: true, value: undefined }, t.result(t.string))).toThrow('expected a string, got undefined')
})

it('prefers a bare :ok to {:ok, nil}, in a union and among clauses', () => {
  const [bare, full] = [t.ok(), t.result()]
  const clauses = [t.spec('log', [full]), t.spec('log', [bare])]
  const result = { ok: true, value: undefined }

  expect(sent(result, t.union(full, bare))).toBe('ok')
  expect(print(prepareCall(clauses, [result]).args)).toBe('[ok]')
  expect(sent({ ok: true, value: null }, t.union(bare, full))).toBe('{ok,nil}')
})
