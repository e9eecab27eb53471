import { expect, it } from 'vitest'
import { References, type ReferenceUse } from '../../../src/erlang/process/references.ts'
import { atom } from '../../../src/erlang/term/atom.ts'
import { Reference } from '../../../src/erlang/term/identifiers.ts'

class Use implements ReferenceUse {
  readonly ref: Reference

  constructor(references: References) {
    this.ref = references.create(this)
  }
}

it('finds the use of each live reference, and nothing for a dropped reference', () => {
  const references = new References(atom('a@host'), 1, 5)
  const kept: Use[] = []
  const dropped: Use[] = []
  // Most references are short-lived, as for calls. Some are kept, so that their slots are occupied when the counter
  // wraps around.
  for (let i = 0; i < 20_000; i++) {
    const use = new Use(references)
    if (i % 50 === 0) kept.push(use)
    else {
      expect(references.find(use.ref)).toBe(use)
      references.drop(use.ref)
      references.drop(use.ref)
      dropped.push(use)
    }
  }
  expect(references.size).toBe(kept.length)
  for (const use of kept) expect(references.find(new Reference('a@host', use.ref.words, 1))).toBe(use)
  expect(dropped.filter(({ ref }) => references.find(ref) !== undefined)).toEqual([])
  expect(new Set([...kept, ...dropped].map(({ ref }) => ref.key)).size).toBe(20_000)
})
