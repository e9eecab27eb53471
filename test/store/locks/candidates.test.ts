import { expect, it } from 'vitest'
import { Version } from '../../../src/store/engine/version.ts'
import { Candidates } from '../../../src/store/locks/candidates.ts'

it('a candidate is queued only once, however often its key is reported', () => {
  const versions = new Map<string, Version>()
  const [a, b] = ['a', 'b'].map((name) => {
    const read = (key: string) => versions.get(key)
    const fixed = { heartbeat: 1000, lease: 5000, hasQuorum: true, now: () => 0, isCurrent: () => true }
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

it('a call to a semaphore does not visit its other holders', () => {
  /** Looking at a holder takes a lookup in a map, so those lookups stand for the work. */
  const countLookups = (concurrency: number): number => {
    const versions = new Map<string, Version>()
    const read = (key: string) => versions.get(key)
    const fixed = { heartbeat: 1000, lease: 5000, hasQuorum: false, now: () => 0, isCurrent: () => true }
    const node = new Candidates({ client: 'a@host#1', read, ...fixed })
    node.loaderChanged('a@host')
    let sequence = 0
    const acquire = (): string => {
      const key = node.join('lock', 'x', concurrency)
      versions.set(key, new Version(1, 'a', ++sequence))
      node.changed(key, read(key))
      node.written(key)
      return key
    }
    for (let i = 1; i < concurrency; i++) acquire()

    let lookups = 0
    const { get } = Map.prototype
    Map.prototype.get = function (key) {
      lookups++
      return get.call(this, key)
    }
    try {
      const key = acquire()
      node.leave(key)
      versions.delete(key)
      node.changed(key, undefined)
    } finally {
      Map.prototype.get = get
    }
    expect(node.actions.filter(({ kind }) => kind === 'granted')).toHaveLength(concurrency)
    return lookups
  }

  expect(countLookups(1000)).toBe(countLookups(10))
})
