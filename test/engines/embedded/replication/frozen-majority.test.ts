import { expect, it } from 'vitest'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { decodeHello } from '../../../../src/engines/embedded/replication/log/rank.ts'
import type { OpenReplica } from '../../../../src/engines/embedded/replication/open/open-replica.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import { toFencingToken } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from '../simulation/simulated-process.ts'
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

  const hello = scene.sentMessages.find((message) => message.kind === 'hello')
  expect(hello && decodeHello(hello).rank.kind).toBe('stale')
})

it('the rank that a stale follower has announced follows its log while it reads queued appends', () => {
  const scene = new Scene({ others: ['a', 'b'], latency: 1 })
  const { simulation } = scene
  const loader = scene.loader()
  const [follower] = scene.others(loader) as [SimulatedProcess]
  const replica = follower.replica as OpenReplica
  simulation.pause(follower)
  scene.put(loader.name, 'queued')
  scene.run(4500)

  const claim = (loader.replica as OpenReplica).hello(false)
  const queued = follower.held.splice(0)
  for (const isLeader of [false, true]) {
    simulation.handle(follower, (now) => replica.receive(loader.name, { ...claim, isLeader }, now))
  }
  follower.held.push(...queued)
  simulation.resume(follower)
  simulation.handle(follower, (now) => replica.tick(now))

  expect(replica.table.read('queued')).toBeDefined()
  const position = toFencingToken(replica.table.lastApplied)
  expect(decodeHello(replica.hello(false)).rank).toEqual({ kind: 'stale', position })
})

it('a preferred follower leads only after the loader has stepped down', () => {
  const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], absent: ['a'], latency: 1 })
  const { simulation } = scene
  const [loader, preferred] = [scene.process('b'), simulation.start('a')]
  while (preferred.replica.leader === undefined) scene.run(0.01)

  simulation.pause(loader)
  scene.run(2000)
  expect(preferred.replica.acceptsWrites).toBe(false)

  simulation.resume(loader)
  scene.run(500)
  expect(scene.loader()).toBe(preferred)
})

it('a resumed follower joins the loader instead of waiting for a preferred node that is frozen', () => {
  const scene = new Scene({ others: ['a', 'b', 'c', 'd'], loader: ['a', 'b', 'c', 'd'], latency: 1 })
  const { simulation } = scene
  const resumed = scene.process('d')
  for (const name of ['a', 'b', 'd']) simulation.pause(scene.process(name))
  scene.run(7000)
  expect(scene.loader().name).toBe('c')
  simulation.kill(scene.process('a'))

  simulation.resume(resumed)
  scene.run(2000)

  expect(resumed.replica.leader).toBe('c')
})

it('a new loader waits for a follower whose merge is queued behind that of a frozen node', () => {
  let merged: string | undefined
  const tamper = (message: ReplicaMessage, _from: string, to: string): ReplicaMessage => {
    if (message.kind === 'merge-request' && merged === undefined) {
      merged = to
      scene.simulation.pause(scene.process(to))
    }
    return message
  }
  const names = ['a', 'b', 'c', 'd']
  const scene = new Scene({ others: names, loader: names, latency: 1, mutation: { tamper } })
  const { simulation } = scene
  const [loader, successor] = [scene.process('a'), scene.process('b')]

  simulation.pause(successor)
  simulation.submit(loader, increment, 'majority')
  scene.run(200)
  expect(scene.settlements).toEqual(['a'])
  successor.held.splice(0, Infinity, ...successor.held.filter(({ from }) => from !== 'a'))
  simulation.resume(successor)
  simulation.kill(loader)
  while (!successor.replica.acceptsWrites) scene.run(10)

  simulation.submit(successor, increment, 'majority')
  scene.run(7000)
  simulation.resume(scene.process(merged as string))
  scene.run(20_000)

  scene.expectEqual()
  expect(decode(successor.replica.table.read('n')?.bytes as Uint8Array)).toBe(2)
})
