import { expect, it } from 'vitest'
import { hasStaleRank } from '../../../src/engine-embedded/replication/leader-choice.ts'
import type { OpenReplica } from '../../../src/engine-embedded/replication/open-replica.ts'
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

it('a follower that was passed over during a short pause learns of the new loader instead of leading too', () => {
  const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], latency: 1 })
  const { simulation } = scene
  const [loader, skipped, successor] = [scene.process('a'), scene.process('b'), scene.process('c')]
  scene.put('a', 'recent')
  scene.run(20)

  simulation.pause(loader)
  scene.run(2450)
  simulation.handle(skipped, (now) => skipped.replica.tick(now))
  simulation.pause(skipped)
  for (let ms = 0; ms < 3500 && !successor.replica.acceptsWrites; ms += 10) scene.run(10)
  expect(successor.replica.acceptsWrites).toBe(true)

  // The old loader's hello says that it is stale, and is read first.
  simulation.resume(loader)
  scene.run(20)
  skipped.held.sort((x, y) => Number(y.from === 'a') - Number(x.from === 'a'))
  simulation.resume(skipped)
  expect((skipped.replica as OpenReplica).hello(false).isLeader).toBe(false)

  scene.run(20_000)
  scene.expectEqual()
})

it('a follower is stale in its first hello after a long pause', () => {
  const scene = new Scene({ others: ['a', 'b'], loader: ['a', 'b'], latency: 1 })
  const { simulation } = scene
  const follower = scene.process('b')
  simulation.pause(follower)
  scene.run(4500)

  scene.sentMessages.length = 0
  const request = (scene.process('a').replica as OpenReplica).hello(true)
  follower.held.unshift({
    run: () => simulation.handle(follower, (now) => follower.replica.receive('a', request, now)),
  })
  simulation.resume(follower)

  expect(scene.sentMessages.find((message) => message.kind === 'hello')).toSatisfy(hasStaleRank)
})
