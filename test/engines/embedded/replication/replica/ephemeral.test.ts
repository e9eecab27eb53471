/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { NO_EXPIRY_MS } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../../src/store/engine/version.ts'
import { listKeys, Scene } from '../scene.ts'

/** Writes an ephemeral key. */
function put(scene: Scene, name: string, key: string, expected?: 'absent'): void {
  const process = scene.process(name)
  const write = { key, bytes: Buffer.from(name), ttl: NO_EXPIRY_MS, stale: process.replica.owner, expected }
  scene.simulation.submit(process, { kind: 'write', writes: [write] }, 'majority')
}

const keys = (scene: Scene, name: string): string[] => listKeys(scene.process(name)).sort()

describe.each([
  { title: 'with members', options: { members: ['a', 'b', 'c', 'd', 'e'] } },
  { title: 'without members', options: { others: ['a', 'b', 'c', 'd', 'e'] } },
])('ephemeral values $title', ({ options }) => {
  function open(more: object = {}) {
    const scene = new Scene({ latency: 5, ...options, ...more })
    const loader = scene.loader()
    const [first, second, third] = scene.others(loader).map(({ name }) => name) as [string, string, string]
    return { scene, loader, first, second, third }
  }

  it('are removed within 100 ms when their node is killed or closes', () => {
    const { scene, first, second, third } = open()
    for (const name of [first, second, third]) put(scene, name, name)
    scene.put(first, 'kept')
    scene.run(100)
    expect(keys(scene, third)).toEqual([first, second, third, 'kept'].sort())
    scene.simulation.kill(scene.process(first))
    // In this simulation, a node notices a closed connection within 100 ms.
    scene.run(200)
    expect(keys(scene, third)).toEqual([second, third, 'kept'].sort())
    scene.simulation.close(scene.process(second))
    scene.run(200)
    expect(keys(scene, third)).toEqual([third, 'kept'].sort())
  })

  it('belong to the node that wrote them last, and have no owner after an ordinary write', () => {
    const { scene, first, second, third } = open()
    for (const key of ['moved', 'plain', 'refused']) put(scene, first, key)
    scene.run(100)
    put(scene, second, 'moved')
    scene.put(second, 'plain')
    put(scene, second, 'refused', 'absent')
    scene.run(100)
    scene.simulation.kill(scene.process(first))
    scene.run(200)
    expect(keys(scene, third)).toEqual(['moved', 'plain'])
  })

  it('are removed 5 s after their node freezes', () => {
    const { scene, first, second } = open()
    put(scene, first, 'k')
    scene.run(1000)
    scene.simulation.pause(scene.process(first))
    scene.run(3500)
    expect(keys(scene, second)).toEqual(['k'])
    scene.run(2000)
    expect(keys(scene, second)).toEqual([])
    scene.simulation.resume(scene.process(first))
    scene.run(5000)
    expect(keys(scene, first)).toEqual([])
  })

  it('are removed when the loader that wrote them is killed, and survive a change of loader otherwise', () => {
    const { scene, loader, first, second } = open()
    put(scene, loader.name, 'loader')
    put(scene, first, 'follower')
    scene.run(1000)
    scene.simulation.kill(loader)
    scene.run(2000)
    expect(keys(scene, second)).toEqual(['follower'])
    scene.run(20_000)
    expect(keys(scene, second)).toEqual(['follower'])
  })

  it('are removed a lease after the election when the loader that wrote them freezes', () => {
    const { scene, loader, first, second } = open()
    put(scene, loader.name, 'loader')
    put(scene, first, 'follower')
    scene.run(1000)
    scene.simulation.pause(loader)
    scene.run(9000)
    expect(keys(scene, second)).toEqual(['follower', 'loader'])
    scene.run(3000)
    expect(keys(scene, second)).toEqual(['follower'])
  })

  it('allow fenced writes until they are removed, in log order', () => {
    const { scene, first, second } = open()
    put(scene, first, 'lock')
    scene.run(1000)
    const fence = toFencingToken(scene.process(first).replica.table.read('lock')?.version as never)
    const write = (key: string): void => {
      const writes = [{ key, bytes: Buffer.from(key), ttl: undefined, stale: 0, expected: undefined }]
      scene.simulation.submit(scene.process(second), { kind: 'write', writes }, 'majority', { fence })
    }
    write('before')
    scene.run(1000)
    const deletion = { key: 'lock', bytes: undefined, ttl: undefined, stale: 0, expected: undefined }
    scene.simulation.submit(scene.process(second), { kind: 'write', writes: [deletion] }, 'majority')
    write('after')
    scene.run(1000)
    expect(keys(scene, first)).toEqual(['before'])
    expect(scene.refusals).toEqual([`${second} ERR_LOCK_LOST`])
  })

  it('keep their fence when their request is resent to the next loader', () => {
    for (let delay = 0; delay < 20; delay++) {
      const { scene, loader, first } = open({ seed: delay })
      put(scene, first, 'lock')
      scene.run(delay)
      scene.simulation.kill(loader)
      scene.run(10_000)
      const fence = toFencingToken(scene.process(first).replica.table.read('lock')?.version as never)
      const writes = [{ key: 'data', bytes: Buffer.of(), ttl: undefined, stale: 0, expected: undefined }]
      scene.simulation.submit(scene.process(first), { kind: 'write', writes }, 'majority', { fence })
      scene.run(1000)
      expect([keys(scene, first), scene.refusals]).toEqual([['data', 'lock'], []])
    }
  })
})
