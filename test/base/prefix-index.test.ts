import fc from 'fast-check'
import { expect, it } from 'vitest'
import { PrefixIndex } from '../../src/base/prefix-index.ts'
import '../support/seed.ts'

const isEven = (id: number): boolean => id % 2 === 0

it('a prefix index finds what a filter over a list would, in the same order', () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b'), maxLength: 3 })
  const step = fc.oneof(
    { weight: 6, arbitrary: fc.record({ do: fc.constantFrom('addKey', 'addPrefix'), text }) },
    { weight: 4, arbitrary: fc.record({ do: fc.constant('remove'), which: fc.nat() }) },
    { weight: 1, arbitrary: fc.record({ do: fc.constant('clear') }) },
  )
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), text, (steps, key) => {
      const index = new PrefixIndex<number>()
      const removers: (() => void)[] = []
      let expected: number[] = []

      for (const it of steps) {
        const [before, expectedBefore] = [index.matching(key), [...expected]]
        if (it.do === 'clear') {
          index.clear()
          expected = []
        } else if (it.do === 'remove') {
          // This also repeats removals, and removes values that `clear` has dropped.
          const id = it.which % removers.length
          removers[id]?.()
          expected = expected.filter((other) => other !== id)
        } else {
          if (it.do === 'addKey' ? key === it.text : key.startsWith(it.text)) expected.push(removers.length)
          removers.push(index[it.do](it.text, removers.length))
        }
        expect(index.matching(key)).toEqual(expected)
        expect(index.matching(key, isEven)).toEqual(expected.filter(isEven))
        expect(before).toEqual(expectedBefore)
      }
    }),
  )
})
