import { expect, it } from 'vitest'
import type { ReplicaMessage } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { decodeHello } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import type { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { decode } from '../../../../../src/erlang/term/index.ts'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

const increment = { kind: 'increment', key: 'n', by: 1, ttl: undefined, stale: 0 } as const

/** Three nodes that lead in the order a, b, c. */
class Takeover extends Scene {
  readonly a = this.process('a')
  readonly b = this.process('b')
  readonly c = this.process('c')
  /** This node freezes when it takes over, before it has told anyone. */
  freezesOnTakeover: SimulatedProcess | undefined

  constructor(tamper = (message: ReplicaMessage, _from: string, _to: string): ReplicaMessage | undefined => message) {
    const names = ['a', 'b', 'c']
    let awaitsPeers = (_name: string, _since: number): boolean => false
    const sources = (name: string) => ({
      awaitsPeers: (since: number) => awaitsPeers(name, since),
      awaitsDirectories: () => false,
    })
    super({ others: names, loader: names, latency: 1, sources, mutation: { tamper } })
    awaitsPeers = (name, since) =>
      this.all.some(({ paused }) => paused) && this.simulation.clock(this.process(name)) - since < 8000
    this.put('a', 'recent')
    this.run(20)
    this.settlements.length = 0
  }

  leader(process: SimulatedProcess, name: string | undefined): void {
    if (process !== this.freezesOnTakeover || name !== process.name) return
    this.freezesOnTakeover = undefined
    this.simulation.pauseBeforeSend(process)
  }

  runUntil(isDone: () => boolean): void {
    for (let ms = 0; ms < 10_000 && !isDone(); ms++) this.run(1)
    expect(isDone()).toBe(true)
  }

  expectTotal(total: number): void {
    for (const process of this.all) this.simulation.resume(process)
    this.run(20_000)
    this.expectEqual()
    expect(this.conflicts).toEqual([])
    expect(decode(this.a.replica.table.read('n')?.bytes as Uint8Array)).toBe(total)
  }
}

it('a new loader that froze before announcing itself yields to a node that took over meanwhile', () => {
  let isSilent = false
  const scene = new Takeover((message, from, to) => (isSilent && from === 'b' && to === 'c' ? undefined : message))
  const { simulation, a, b, c } = scene
  simulation.pause(a)
  isSilent = true
  scene.freezesOnTakeover = b
  scene.run(4500)
  simulation.pause(c)
  scene.runUntil(() => b.paused)
  isSilent = false

  simulation.resume(c)
  simulation.submit(c, increment, 'majority')
  scene.runUntil(() => scene.settlements.includes('c'))

  simulation.pause(c)
  simulation.resume(b)
  simulation.submit(b, increment, 'majority')
  scene.run(7000)

  scene.expectTotal(2)
})

it('a new loader that froze before announcing itself waits for the nodes that resumed meanwhile', () => {
  const scene = new Takeover()
  const { simulation, a, b, c } = scene
  simulation.submit(c, increment, 'majority')
  simulation.pauseBeforeSend(a)
  scene.run(2000)
  simulation.handle(c, (now) => c.replica.tick(now))
  simulation.pause(c)
  scene.freezesOnTakeover = b
  scene.runUntil(() => b.paused)
  scene.run(20)

  simulation.resume(c)
  simulation.resume(a)
  scene.run(500)
  // The loader handles its own request before it reads their messages.
  const waiting = b.held.splice(0)
  simulation.submit(b, increment, 'majority')
  b.held.push(...waiting)
  scene.expectTotal(2)
})

it('a follower is stale if it ignores an append from the loader that it has just left', () => {
  const scene = new Takeover()
  const { simulation, a, b, c } = scene
  scene.put('b', 'unseen')
  simulation.pauseBeforeSend(a)
  scene.run(4500)
  simulation.pause(b)
  scene.runUntil(() => c.replica.role === 'joining')

  simulation.resume(a)
  scene.run(20)

  expect(decodeHello((c.replica as OpenReplica).hello(false)).rank.kind).toBe('stale')
})

it('a follower is stale if it rejects an append', () => {
  let dropsNext = false
  const scene = new Takeover((message, _from, to) => {
    if (!dropsNext || to !== 'b' || message.kind !== 'append' || message.entries.length === 0) return message
    dropsNext = false
    return undefined
  })
  const { simulation, a, b } = scene
  dropsNext = true
  simulation.submit(a, increment, 'majority')
  scene.runUntil(() => scene.settlements.includes('a'))
  scene.runUntil(() => b.replica.role === 'joining')

  simulation.pause(a)
  scene.run(1000)

  expect(decodeHello((b.replica as OpenReplica).hello(false)).rank.kind).toBe('stale')
})

it('a new loader waits for a node that it has passed over, if that node responds at once', () => {
  let dropsJoins = false
  const scene = new Takeover((message) => (dropsJoins && message.kind === 'join' ? undefined : message))
  const { simulation, a, b, c } = scene
  simulation.pause(a)
  simulation.pause(c)
  scene.runUntil(() => b.replica.acceptsWrites)

  dropsJoins = true
  simulation.resume(c)
  scene.run(1000)
  expect(b.replica.ready).toBe(false)

  dropsJoins = false
  scene.runUntil(() => b.replica.ready)
})

it.each([
  [0, true],
  [500, false],
])('a new loader whose announcement is %d ms late is ready at once: %s', (delayMs, isReady) => {
  const scene = new Takeover()
  const { simulation, a, b } = scene
  scene.freezesOnTakeover = b
  simulation.kill(a)
  scene.runUntil(() => b.paused)
  scene.run(delayMs)

  simulation.resume(b)
  scene.run(50)
  expect(b.replica.ready).toBe(isReady)
  scene.run(100)
  expect(b.replica.ready).toBe(true)
})
