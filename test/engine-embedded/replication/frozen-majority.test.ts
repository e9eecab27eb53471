import { expect, it } from 'vitest'
import { decode } from '../../../src/term/index.ts'
import { Scene } from './scene.ts'

const increment = { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 } as const

// The successor cannot tell this from a dead machine. Waiting 8 s for the frozen nodes would save the write, but would
// make writes time out after every such failure.
it.each([0, 2300])(
  'a lost write is reported if the loader freezes between two sends, and the only other copy freezes %d ms later',
  (delayMs) => {
    let awaitsPeers = (_since: number): boolean => false
    const sources = () => ({ awaitsPeers: (since: number) => awaitsPeers(since), awaitsDirectories: () => false })
    const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], latency: 1, sources })
    const { simulation } = scene
    const [loader, successor, writer] = [scene.process('a'), scene.process('b'), scene.process('c')]
    awaitsPeers = (since) => loader.paused && simulation.clock(successor) - since < 8000
    scene.put('a', 'recent')
    scene.run(20)

    simulation.submit(writer, increment, 'majority')
    simulation.pauseBeforeSend(loader, 1)
    scene.run(20)
    expect(scene.settlements).toEqual(['a', 'c'])
    expect(successor.replica.table.read('n')).toBeUndefined()

    simulation.submit(successor, increment, 'majority')
    scene.run(delayMs)
    simulation.pause(writer)
    scene.run(7500)
    for (const process of [writer, loader]) simulation.resume(process)
    scene.run(20_000)

    scene.expectEqual()
    expect(decode(writer.replica.table.read('n')?.bytes as Uint8Array)).toBe(1)
    expect(scene.conflicts).not.toEqual([])
  },
)

it('a successor that still waits for the frozen loader is not passed over during a short pause', () => {
  const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], latency: 1 })
  const { simulation } = scene
  const pauseSuccessor = (afterMs: number, forMs: number): void => {
    scene.run(afterMs)
    simulation.pause(scene.process('b'))
    scene.run(forMs)
    expect(scene.process('c').replica.acceptsWrites).toBe(false)
    simulation.resume(scene.process('b'))
  }
  scene.put('a', 'recent')
  scene.run(20)

  // Each pause restarts the successor's timeout for the loader, but none makes it stale.
  simulation.pause(scene.process('a'))
  pauseSuccessor(0, 3000)
  pauseSuccessor(200, 3000)
  pauseSuccessor(2300, 3500)

  scene.run(10_000)
  expect(scene.loader().name).toBe('b')
})
