import { expect, it } from 'vitest'
import { Version } from '../../../src/store/engine/version.ts'
import { Candidates } from '../../../src/store/locks/candidates.ts'

it('a candidate is queued only once, however often its key is reported', () => {
  const versions = new Map<string, Version>()
  const [a, b] = ['a', 'b'].map((name) => {
    const read = (key: string) => versions.get(key)
    const fixed = { heartbeat: 1000, lease: 5000, hasMembers: true, now: () => 0, isCurrent: () => true }
    return new Candidates({ client: `${name}@host#1`, read, ...fixed })
  }) as [Candidates, Candidates]
  b.loaderChanged('a@host')
  const [first, second] = [a.join('lock', 'x'), b.join('lock', 'x')]
  for (const [i, key] of [first, first, second].entries()) {
    const version = new Version(1, 'a', key === first ? 1 : i)
    versions.set(key, version)
    b.changed(key, version)
  }
  expect(b.holder('lock', 'x')).toMatchObject({ node: 'a@host' })
  b.changed(first, undefined)
  expect(b.holder('lock', 'x')).toMatchObject({ node: 'b@host' })
  expect(b.size).toBe(1)
})
