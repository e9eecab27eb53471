import { expect, it } from 'vitest'
import { ORIGIN, setRecordMeta } from '../../../src/erlang/term/ecto-records.ts'

function originOf(outline: string, prefix = 'nil'): unknown {
  return Reflect.get(setRecordMeta({}, ['Elixir.Order', 'loaded', '<<"orders">>', prefix], outline), ORIGIN)
}

it('shares an origin between equal records, but not between tenants', () => {
  expect(originOf('{}')).toBe(originOf('{}'))
  expect(originOf('{}', '<<"acme">>')).toHaveProperty('meta.3', '<<"acme">>')
})

it('retains neither many outlines nor large ones', () => {
  const first = originOf('{}')
  for (let i = 0; i < 100; i++) originOf(`{"field${i}":"s"}`)
  expect(originOf('{}')).not.toBe(first)

  const large = 'x'.repeat(10_000)
  expect(originOf(large)).not.toBe(originOf(large))
})
