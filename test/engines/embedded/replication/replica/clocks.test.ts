/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { listKeys, Scene } from '../scene.ts'

/** How far the clocks are adjusted. */
const SET = 600_000

describe.each([
  { title: 'with members', options: { members: ['a', 'b', 'c'] } },
  { title: 'without members', options: { others: ['a', 'b', 'c'] } },
])("when the loader's clock is adjusted, a value $title", ({ options }) => {
  function open() {
    const scene = new Scene({ latency: 5, ...options })
    const loader = scene.loader()
    const [reader] = scene.others(loader)
    const put = (key: string, ttl: number): void => {
      const write = { key, bytes: Buffer.from(key), ttl, stale: 0, expected: undefined }
      scene.simulation.submit(loader, { kind: 'write', writes: [write] }, 'majority')
      scene.run(500)
    }
    const increment = (): void => {
      const operation = { kind: 'increment', key: 'hits', by: 1, ttl: 60_000, stale: 0 } as const
      scene.simulation.submit(loader, operation, 'majority')
      scene.run(500)
    }
    const keys = (): string[] => (reader === undefined ? [] : listKeys(reader))
    const expiresAt = (key: string): number => reader?.replica.table.read(key)?.expiresAt as number
    const set = (by: number): void => scene.simulation.setClock(loader, by)
    return { scene, put, increment, keys, expiresAt, set }
  }

  it('gets its lifetime from the new time', () => {
    const { scene, put, keys, expiresAt, set } = open()
    put('before', 60_000)
    for (const by of [SET, -2 * SET]) {
      set(by)
      put(`by ${by}`, 60_000)
    }
    expect(Math.round((expiresAt(`by ${SET}`) - expiresAt(`by ${-2 * SET}`)) / SET)).toBe(2)
    scene.run(50_000)
    expect(keys()).toEqual([`by ${SET}`, `by ${-2 * SET}`])
    scene.run(15_000)
    expect(keys()).toEqual([])
  })

  it('expires by the new time if the clock is set forward', () => {
    const { scene, put, keys, set } = open()
    put('short', SET / 2)
    put('long', 2 * SET)
    set(SET)
    // An idle loader checks its clock on each heartbeat.
    scene.run(1300)
    expect(keys()).toEqual(['long'])
    scene.run(SET + 60_000)
    expect(keys()).toEqual([])
  })

  it('keeps its remaining TTL if the clock is set back', () => {
    const { scene, put, increment, keys, set } = open()
    put('short', 60_000)
    increment()
    set(-SET)
    for (let second = 0; second < 50; second++) {
      increment()
      scene.run(500)
    }
    expect(keys()).toEqual(['short', 'hits'])
    scene.run(15_000)
    expect(keys()).toEqual([])
  })

  it('expires neither late nor early if the clock was temporarily wrong', () => {
    const { scene, put, keys, set } = open()
    put('before', 2 * SET)
    set(SET)
    put('meanwhile', 2 * SET)
    set(-SET)
    scene.run(1.8 * SET)
    expect(keys()).toEqual(['before', 'meanwhile'])
    scene.run(0.3 * SET)
    expect(keys()).toEqual([])
  })
})
