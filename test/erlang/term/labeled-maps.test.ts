import { expect, it } from 'vitest'
import {
  type Label,
  noteLabel,
  ORIGIN,
  seenLabels,
  setLabel,
  watchLabels,
} from '../../../src/erlang/term/labeled-maps.ts'

function originOf(outline: string, prefix = 'nil'): unknown {
  return Reflect.get(setLabel({}, ['Elixir.Order', 'loaded', '<<"orders">>', prefix], outline), ORIGIN)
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

it('tells a watcher about the labels that arrived before it, and about later ones', ({ onTestFinished }) => {
  const { watcher } = seenLabels
  onTestFinished(() => void Object.assign(seenLabels, { watcher }))
  seenLabels.watcher = undefined
  const early: Label = ['early', 'b', 'c', 'd']
  const late: Label = ['late', 'b', 'c', 'd']
  const seen: Label[] = []

  noteLabel(early)
  watchLabels((label) => seen.push(label))
  noteLabel(late)

  expect(seen.slice(-2)).toEqual([early, late])
})
