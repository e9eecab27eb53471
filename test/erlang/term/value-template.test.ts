import fc from 'fast-check'
import { expect, it } from 'vitest'
import { atom, tuple } from '../../../src/erlang/term/index.ts'
import { labelOf, noteLabel, setLabel } from '../../../src/erlang/term/labeled-maps.ts'
import { fromTemplate, NO_TEMPLATE, toTemplate } from '../../../src/erlang/term/value-template.ts'
import { seed } from '../../support/seed.ts'

const OK = atom('ok')
const padding = (length: number) => Array.from({ length }, (_, i) => [`field ${i}`, i])

const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.constantFrom(0, -0, 1.5, 5n, 'a', null, undefined, OK),
    fc.nat().map((time) => new Date(time)),
    fc.array(tie('value'), { maxLength: 4 }),
    fc.array(tie('value'), { maxLength: 3 }).map((items) => tuple(...items)),
    fc
      .tuple(fc.array(fc.tuple(fc.constantFrom('b', 'a', '7', '__proto__'), tie('value'))), fc.constantFrom(0, 20, 70))
      .map(([entries, extra]) => Object.fromEntries([...entries, ...padding(extra)])),
  ),
}))

function mutableParts(part: unknown): object[] {
  return typeof part !== 'object' || part === null || part === OK
    ? []
    : [part, ...Object.values(part).flatMap(mutableParts)]
}

it('makes equal copies, with their keys in order, that share no mutable part', () => {
  const property = fc.property(value, (original) => {
    const template = toTemplate(original)
    const all = [original, fromTemplate(template), fromTemplate(template)]
    expect(all[2]).toStrictEqual(original)
    expect(mutableParts(all[2]).map(Object.keys)).toEqual(mutableParts(original).map(Object.keys))
    expect(new Set(all.flatMap(mutableParts)).size).toBe(3 * mutableParts(original).length)
  })
  fc.assert(property, { seed, numRuns: 200 })
})

it.each([1, 20, 70])('keeps the origin of an Ecto record with %i fields', (length) => {
  const meta = ['Elixir.Shop.User', 'loaded', '<<"users">>', 'nil'] as const
  noteLabel(meta)
  const record = setLabel(Object.fromEntries(padding(length)), meta)
  expect(labelOf(fromTemplate(toTemplate(record)))).toEqual(meta)
})

it.each([new Map(), new Uint8Array(1), new URL('http://localhost'), () => {}])('has none for %o', (part) => {
  const wide = Object.fromEntries([...padding(70), ['part', part]])
  expect([[part], { part }, wide].map((it) => toTemplate(it))).toEqual([NO_TEMPLATE, NO_TEMPLATE, NO_TEMPLATE])
})
