/** @module-tag slow */
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { atom, type Term, type TermOptions, tuple } from '../../../src/erlang/term/index.ts'
import { isPlainObject } from '../../../src/erlang/term/type-guards.ts'
import { ValueNormalizer } from '../../../src/store/values/value-normalizer.ts'
import { Cluster } from '../../support/cluster.ts'
import { seed } from '../../support/seed.ts'
import { openStores } from '../stores.ts'

const leaf = fc.constantFrom<unknown>(
  ...[0, -0, 1, 300, 1.5, 5n, Number.NaN, 'a', '\ud800', null, undefined, atom('ok'), tuple(1, 2), [], {}],
  ...[new Uint8Array([1]), new Map([[1, 2]]), new Date(0), () => {}, new Array(1), { toJSON: () => 1 }],
)
const name = fc.constantFrom('a', 'b', '7', '__proto__', '\ud800')
const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.nat(9),
    fc.array(tie('value'), { maxLength: 4 }),
    fc.dictionary(name, tie('value'), { noNullPrototype: true }),
  ),
}))
const edit = fc.record({
  path: fc.array(fc.nat(), { maxLength: 3 }),
  kind: fc.nat(3),
  name,
  item: fc.oneof(leaf, value),
})
const options = fc.constantFrom<TermOptions>(
  {},
  { values: 'json' },
  { atoms: 'strings' },
  { keys: 'strings', maps: 'object' },
  { binaries: 'bytes' },
)

type Edit = typeof edit extends fc.Arbitrary<infer T> ? T : never

/** Copies a value along a path and modifies the innermost container, as an update function would. */
function edited(target: unknown, { path: [step, ...path], ...edit }: Edit): unknown {
  const { kind, item, name } = edit
  if (Array.isArray(target)) {
    if (step === undefined) return [[...target, item], [item, ...target], target.slice(1), [...target].reverse()][kind]
    return target.map((part, i) => (i === step % target.length ? edited(part, { ...edit, path }) : part))
  }
  if (!isPlainObject(target)) return item

  const keys = Object.keys(target)
  const key = step === undefined ? undefined : keys[step % keys.length]
  return key === undefined ? { ...target, [name]: item } : { ...target, [key]: edited(target[key], { ...edit, path }) }
}

function isDeeplyFrozen(part: unknown): boolean {
  if (!Array.isArray(part) && !isPlainObject(part)) return true
  return Object.isFrozen(part) && Object.values(part).every(isDeeplyFrozen)
}

function attempt<T>(work: () => T): T | string {
  try {
    return work()
  } catch (error) {
    return String(error)
  }
}

describe('the result of an update', () => {
  it('is the same whether it is converted in full or only where it changed', () => {
    const property = fc.property(options, value, fc.array(edit), (options, first, edits) => {
      const normalizer = new ValueNormalizer(options)
      let previous = attempt(() => normalizer.normalize(first as Term))
      for (const edit of edits) {
        if (typeof previous === 'string') return
        const base = previous
        const given = edited(base.value, edit) as Term
        const patched = attempt(() => normalizer.normalize(given, base))

        expect(patched).toStrictEqual(attempt(() => normalizer.normalize(given)))
        if (typeof patched === 'string') continue
        expect(isDeeplyFrozen(patched.value)).toBe(true)
        previous = patched
      }
    })
    fc.assert(property, { seed, numRuns: 1500 })
  })

  it.each([
    ['appends', (lines: object[], line: object) => [...lines, line]],
    ['prepends', (lines: object[], line: object) => [line, ...lines]],
  ])('shares its unchanged parts with the previous result in a burst that %s', async (_title, add) => {
    await using cluster = await Cluster.create()
    const [store] = (await openStores(cluster, ['a'])).stores
    type Chat = { lines: { text: string }[] }
    const addLine = (i: number) =>
      store.update<Chat>('chat', ({ lines } = { lines: [] }) => ({ lines: add(lines, { text: `line ${i}` }) }) as Chat)

    const results = await Promise.all(Array.from({ length: 500 }, (_, i) => addLine(i)))
    // Converting every result in full would create 125,000 objects.
    expect(new Set(results.flatMap(({ value }) => value.lines)).size).toBeLessThan(1000)
    expect(store.peek('chat')).toEqual(results.at(-1)?.value)
  })
})
