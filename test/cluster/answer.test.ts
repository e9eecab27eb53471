/** @module-tag slow */
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { splitNodeName } from '../../src/base/node-name.ts'
import { DiscoveredNodes, type SelectedNodes, type SelectionOptions } from '../../src/cluster/answer.ts'
import { atom } from '../../src/erlang/term/index.ts'
import '../support/seed.ts'

const SELF = 'self@127.0.0.1'
const MAX_NAMES = 20
const options: SelectionOptions = { self: SELF, hidden: false, filter: undefined, mapName: undefined }

const name = fc.oneof(
  fc.constantFrom(SELF, 'a@h', 'b@127.0.0.1', 'c@h:9100', 'd@h:0', 'e@[::1]:9'),
  fc.string({ unit: 'binary', maxLength: 12 }).map((text) => `${text}@h`),
  fc.string({ maxLength: 5 }),
)
const node = fc.record({
  name,
  port: fc.oneof(fc.integer(), fc.constant(undefined)),
  hidden: fc.boolean(),
}) as fc.Arbitrary<unknown>
const entries = fc.array(fc.oneof(name, node, fc.anything()), { maxLength: 2 * MAX_NAMES })
const answer = fc.oneof(
  fc.anything(),
  entries,
  fc.record({ nodes: entries, errors: fc.oneof(fc.constant([]), fc.anything()), whole: fc.anything() }),
)

/** Returns undefined if the answer was rejected. */
function take(answers: DiscoveredNodes, value: unknown, by = options): SelectedNodes | undefined {
  try {
    return answers.take(value, by)
  } catch (error) {
    // The error must be an Error that callers can use.
    if (!(error instanceof Error)) throw new TypeError('it threw something other than an Error')
    return undefined
  }
}

describe('any answer of a strategy', () => {
  it('is rejected, or contains only nodes that can be dialled, within the limit', () => {
    let usable = 0
    fc.assert(
      fc.property(answer, (value) => {
        const selected = take(new DiscoveredNodes(MAX_NAMES), value)
        if (selected === undefined) return
        expect(selected.nodes.size).toBeLessThanOrEqual(MAX_NAMES)
        for (const [key, { name, port = 1 }] of selected.nodes) {
          usable++
          expect([key, key === SELF, splitNodeName(key)?.full, atom(key).name]).toEqual([name, false, name, name])
          expect(Number.isInteger(port) && port > 0 && port < 65536).toBe(true)
        }
        for (const { value, reason } of selected.rejected)
          expect([typeof value, typeof reason]).toEqual(['string', 'string'])
      }),
      { numRuns: 1000 },
    )
    expect(usable).toBeGreaterThan(100)
  })

  it('loses no node unless it is complete', () => {
    fc.assert(
      fc.property(fc.array(answer, { maxLength: 5 }), (values) => {
        const answers = new DiscoveredNodes(MAX_NAMES)
        // With `hidden`, so that it does not matter if a node turns out to be hidden.
        const open = { ...options, hidden: true }
        let before = answers.take(['a@h', 'b@h'], open).nodes
        for (const value of values) {
          const selected = take(answers, value, open)
          if (selected === undefined) continue
          if (!selected.whole) expect([...selected.nodes.keys()]).toEqual(expect.arrayContaining([...before.keys()]))
          before = selected.nodes
        }
        expect([...answers.selectAgain(open).nodes.keys()]).toEqual([...before.keys()])
      }),
      { numRuns: 500 },
    )
  })
})
