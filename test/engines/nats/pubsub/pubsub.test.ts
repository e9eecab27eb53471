/** @module-tag long */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, createConnection, createServer, type Server, type Socket } from 'node:net'
import { connect, type NatsConnection } from '@nats-io/transport-node'
import { expect, it, vi } from 'vitest'
import { type NatsOptions, nats } from '../../../../src/engines/nats/pubsub/index.ts'
import { header, MESSAGES_KIND, stamp } from '../../../../src/engines/nats/pubsub/packet.ts'
import { encode, type Term } from '../../../../src/erlang/term/index.ts'
import type { PubSub } from '../../../../src/pubsub/pubsub.ts'
import type { PubSubOptions } from '../../../../src/pubsub/pubsub-options.ts'
import type { Dropped } from '../../../../src/pubsub/pubsub-reports.ts'
import type { StartOptions } from '../../../../src/start/start-options.ts'
import { blocksOf } from '../../../docs/pages.ts'
import { event, Inbox } from '../../../pubsub/inbox.ts'
import { Cluster } from '../../../support/cluster.ts'
import { NatsServer } from '../../../support/nats-server.ts'
import { SlowPort } from '../../../support/slow-network.ts'
import { describeTools } from '../../../support/tools.ts'

const patience = 20_000

/** Nodes that are only connected to a NATS server, not to each other. */
class NatsFixture implements AsyncDisposable {
  readonly server: NatsServer
  readonly cluster: Cluster
  readonly #clients: NatsConnection[] = []

  private constructor(server: NatsServer, cluster: Cluster) {
    this.server = server
    this.cluster = cluster
  }

  static async create(settings = ''): Promise<NatsFixture> {
    return new NatsFixture(await NatsServer.start(settings), await Cluster.create())
  }

  /** Creates a fixture whose server is not running yet. */
  static async prepare(): Promise<NatsFixture> {
    return new NatsFixture(await NatsServer.prepare(), await Cluster.create())
  }

  async pubsub(
    alive: string,
    engine: NatsOptions = {},
    options: PubSubOptions = {},
    node: StartOptions = {},
  ): Promise<PubSub> {
    const started = await this.cluster.start(alive, node)
    const where =
      engine.connection === undefined && engine.servers === undefined ? { servers: this.server.address } : {}
    const prefix = node.cluster === undefined ? 'tsunagi' : undefined
    return started.pubsub('MyApp.PubSub', { engine: nats({ prefix, ...where, ...engine }), ...options })
  }

  /** Another client of the server. */
  async client(): Promise<NatsConnection> {
    const client = await connect({ servers: this.server.address })
    this.#clients.push(client)
    return client
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cluster[Symbol.asyncDispose]()
    await Promise.all(this.#clients.map((client) => client.close()))
    await this.server[Symbol.asyncDispose]()
  }
}

/** A proxy to the server that can stop reading. */
class StallingProxy implements AsyncDisposable {
  #open = true
  readonly #listener: Server
  readonly #sockets = new Set<Socket>()

  private constructor(listener: Server) {
    this.#listener = listener
  }

  static async to(port: number): Promise<StallingProxy> {
    const listener = createServer()
    const tap = new StallingProxy(listener)
    listener.on('connection', (client) => {
      const server = createConnection(port, '127.0.0.1')
      for (const socket of [client, server]) {
        tap.#sockets.add(socket)
        socket.on('error', () => {})
      }
      client.pipe(server)
      server.on('data', (chunk) => {
        client.write(chunk)
        if (!tap.#open) server.pause()
      })
      server.on('close', () => client.destroy())
      client.on('close', () => server.destroy())
    })
    listener.listen(0, '127.0.0.1')
    await once(listener, 'listening')
    return tap
  }

  get address(): string {
    return `127.0.0.1:${(this.#listener.address() as AddressInfo).port}`
  }

  close(): void {
    this.#open = false
  }

  open(): void {
    this.#open = true
    for (const socket of this.#sockets) socket.resume()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    this.#listener.close()
    await once(this.#listener, 'close')
  }
}

/** Collects losses from now on. */
function losses(pubsub: PubSub): Dropped[] {
  const all: Dropped[] = []
  pubsub.on('dropped', (dropped) => all.push(dropped))
  return all
}

/** A packet with these messages from the node `other@127.0.0.1`. */
function packetOf(sequence: number, messages: readonly Term[], topic?: string): Buffer {
  const entries = messages.flatMap((message) => {
    const term = encode(message)
    const length = Buffer.alloc(4)
    length.writeUInt32BE(term.length)
    return [length, term]
  })
  const packet = Buffer.concat([header(MESSAGES_KIND, 77, 'other@127.0.0.1', topic), ...entries])
  stamp(packet, sequence, false)
  return packet
}

const sensors = 'tsunagi.MyApp%2EPubSub.t.sensors'

describeTools('the NATS engine', ['nats-server'], () => {
  it('reports why it is not ready without a server, retries, and then sends the waiting messages', async () => {
    await using scene = await NatsFixture.prepare()
    const pubsub = await scene.pubsub('a')
    const [reason] = await event(pubsub, 'engine-down')
    expect(reason).toMatchObject({ code: 'ERR_ENGINE', reason: 'refused', server: scene.server.address })
    const late = pubsub.ready({ timeout: 1 })
    await expect(late).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      message: expect.stringContaining(`no NATS server is listening at ${scene.server.address}`),
    })
    expect(pubsub.broadcast('sensors', 'early')).toBe(true)
    const up = event(pubsub, 'engine-up')
    const other = await scene.pubsub('b')
    const inbox = new Inbox(other, 'sensors')
    await scene.server.resume()
    await up
    await other.ready({ nodes: 1, timeout: patience })
    pubsub.broadcast('sensors', 'late')
    const messages = await inbox.including('late')
    // The early message may have been sent before the other node had subscribed.
    expect(messages.filter((message) => message !== 'early')).toEqual(['late'])
  })

  it('reconnects when the server returns, and sends the waiting messages in order', async () => {
    await using scene = await NatsFixture.create()
    const [a, b] = await Promise.all([scene.pubsub('a'), scene.pubsub('b')])
    const inbox = new Inbox(b, 'sensors')
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    a.broadcast('sensors', 0)
    await inbox.including(0)
    const lost = losses(a)
    const down = Promise.all([event(a, 'engine-down'), event(b, 'engine-down')])
    await scene.server.stop()
    await down
    const [up, there] = [event(a, 'engine-up'), event(b, 'engine-up')]
    for (let i = 1; i <= 3; i++) a.broadcast('sensors', i)
    await scene.server.resume()
    await there
    await b.ready({ timeout: patience })
    await up
    a.broadcast('sensors', 4)
    await inbox.including(4)
    // The publisher may have reconnected first, in which case the buffered messages were lost. Order must still hold.
    expect([...inbox.messages].sort()).toEqual(inbox.messages)
    expect(lost).toEqual([])
    expect([a.nodes(), b.nodes()]).toEqual([['b@127.0.0.1'], ['a@127.0.0.1']])
  })

  // A documented limit of the NATS client, and the reason for `smallClockJump` in the histories.
  it('does not reconnect until a clock that was set back has passed the last attempt', async () => {
    await using scene = await NatsFixture.create()
    const realNow = Date.now
    let offsetMs = 0
    using _now = vi.spyOn(Date, 'now').mockImplementation(() => realNow() + offsetMs)
    const before = await scene.pubsub('before')
    await before.ready({ timeout: patience })
    offsetMs = -240_000
    const after = await scene.pubsub('after')
    await after.ready({ timeout: patience })

    const onUp = vi.fn()
    before.on('engine-up', onUp)
    for (let restarts = 0; restarts < 3; restarts++) {
      await Promise.all([event(after, 'engine-down'), scene.server.stop()])
      await Promise.all([event(after, 'engine-up'), scene.server.resume()])
    }
    expect(onUp).not.toHaveBeenCalled()

    offsetMs = 0
    await event(before, 'engine-up')
  })

  it('buffers a limited number of bytes without a connection, and counts further messages', async () => {
    await using scene = await NatsFixture.prepare()
    const pubsub = await scene.pubsub('a', { buffer: 1000 })
    await event(pubsub, 'engine-down')
    const dropped = event(pubsub, 'dropped')
    pubsub.broadcast('sensors', 'x'.repeat(2000))
    const [loss] = await dropped
    expect(loss).toMatchObject({ cause: 'disconnected', count: 1, error: { code: 'ERR_ENGINE' } })
  })

  it('reports rejected credentials, and connects when the server accepts them', async () => {
    await using scene = await NatsFixture.create('authorization { token: "right" }')
    const pubsub = await scene.pubsub('a', { token: 'wrong' })
    const [reason] = await event(pubsub, 'engine-down')
    expect(reason).toMatchObject({ code: 'ERR_ENGINE', reason: 'unauthorized' })
    expect(reason?.message).toMatch(/rejected this node: .*Authorization Violation/)
    expect(reason?.message).not.toContain('wrong')
    const up = event(pubsub, 'engine-up')
    await scene.server.stop()
    await scene.server.resume('authorization { token: "wrong" }')
    await up
    await pubsub.ready({ timeout: patience })
    // Now a server that had accepted the node rejects it.
    const refused = event(pubsub, 'engine-down', (error) => (error as { reason?: string }).reason === 'unauthorized')
    await scene.server.stop()
    await scene.server.resume('authorization { token: "right" }')
    await refused
    const again = event(pubsub, 'engine-up')
    await scene.server.stop()
    await scene.server.resume('authorization { token: "wrong" }')
    await again
  })

  it('rejects a message that is too large for the server, with both sizes, and delivers it to nobody', async () => {
    await using scene = await NatsFixture.create('max_payload: 10000')
    const [a, b] = await Promise.all([scene.pubsub('a'), scene.pubsub('b')])
    const [here, there] = [new Inbox(a, 'sensors'), new Inbox(b, 'sensors')]
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    a.broadcast('sensors', 'before')
    const tooLong = /is 100\d\d bytes with its header, but the NATS server allows 10000 \(max_payload\)/
    expect(() => a.broadcast('sensors', 'x'.repeat(10_000))).toThrow(tooLong)
    expect(() => a.directBroadcast('b@127.0.0.1', 'sensors', 'x'.repeat(10_000))).toThrow(tooLong)
    // Packets with many small messages are split to fit.
    for (let i = 0; i < 100; i++) a.broadcast('sensors', 'x'.repeat(500))
    a.broadcast('sensors', 'after')
    await there.including('after')
    expect(there.messages).toHaveLength(102)
    expect(here.messages).toHaveLength(102)
  })

  it('counts waiting messages that are too large for the next server', async () => {
    await using scene = await NatsFixture.prepare()
    const pubsub = await scene.pubsub('a')
    await event(pubsub, 'engine-down')
    pubsub.broadcast('sensors', 'x'.repeat(2000))
    const dropped = event(pubsub, 'dropped')
    await scene.server.resume('max_payload: 1000')
    const [loss] = await dropped
    expect(loss).toMatchObject({ cause: 'too-large', count: 1 })
  })

  it('keeps the node unready until the first connection, but not during a later outage', async () => {
    await using scene = await NatsFixture.prepare()
    const node = await scene.cluster.start('a')
    await node.discovered()
    const pubsub = node.pubsub('App', { engine: nats({ prefix: 'tsunagi', servers: scene.server.address }) })
    await event(pubsub, 'engine-down')
    expect(node.isReady()).toBe(false)
    await Promise.all([event(pubsub, 'engine-up'), scene.server.resume()])
    await Promise.all([event(pubsub, 'engine-down'), scene.server.stop()])
    expect(node.isReady()).toBe(true)

    pubsub.broadcast('sensors', 'lost')
    await node.leave({ deadline: 200 })
    expect(scene.cluster.lines('warn', 'broadcasts may not have reached NATS')).toHaveLength(1)
  })

  it('connects before it leaves, and sends a whole batch that is too large for the server', async () => {
    await using scene = await NatsFixture.create('max_payload: 1000')
    await using slow = await SlowPort.to(scene.server.port, () => 100)
    const subscriber = await scene.pubsub('app')
    const inbox = new Inbox(subscriber, 'sensors')
    await subscriber.ready({ timeout: patience })

    const script = await scene.cluster.start('script')
    const pubsub = script.pubsub('MyApp.PubSub', {
      engine: nats({ prefix: 'tsunagi', servers: `127.0.0.1:${slow.port}` }),
    })
    const messages = ['before', 'x'.repeat(5000), 'after']
    for (const message of messages) pubsub.broadcast('sensors', message)
    await script.leave()
    await expect.poll(() => inbox.messages, { timeout: patience }).toEqual(messages)
  })

  it('reports missing permissions, and continues with the rest', async () => {
    await using scene = await NatsFixture.create(`authorization {
      users: [{ user: all, password: "" }, { user: some, password: "", permissions: {
        publish: { deny: "${sensors}" },
        subscribe: { allow: ["tsunagi.MyApp%2EPubSub.t.open", "tsunagi.MyApp%2EPubSub.m", "tsunagi.MyApp%2EPubSub.d.>"] } } }]
    }`)
    const [a, b] = await Promise.all([scene.pubsub('a', { user: 'all' }), scene.pubsub('b', { user: 'some' })])
    const secret = new Inbox(b, 'secret')
    const everything = new Inbox(b, '*', { pattern: true })
    const open = new Inbox(b, 'open')
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    const dropped = event(b, 'dropped')
    b.broadcast('sensors', 1)
    const [loss] = await dropped
    expect(loss).toMatchObject({ cause: 'refused', count: 1 })
    expect((loss.error as Error).message).toContain(
      `denied permission: Permissions Violation for Publish to "${sensors}"`,
    )
    await b.ready({ timeout: patience })
    a.broadcast('secret', 1)
    a.broadcast('open', 2)
    expect(await open.including(2)).toEqual([2])
    expect([secret.messages, everything.messages]).toEqual([[], [1, 2]])
    expect(scene.cluster.lines('warn', 'Permissions Violation for Subscription').length).toBeGreaterThan(0)
  })

  it('drops and counts malformed packets, and never throws', async () => {
    await using scene = await NatsFixture.create()
    const pubsub = await scene.pubsub('a')
    const inbox = new Inbox(pubsub, 'sensors')
    const all = new Inbox(pubsub, '*', { pattern: true })
    await pubsub.ready({ timeout: patience })
    const lost = losses(pubsub)
    const client = await scene.client()
    const good = packetOf(0, [{ a: ['b', 1] }])
    for (let end = 0; end < good.length; end++) client.publish(sensors, good.subarray(0, end))
    const truncated = good.length
    const bad: [string, Buffer][] = [
      [sensors, Buffer.from('hello')],
      [sensors, Buffer.concat([good, Buffer.from([0])])],
      // A malformed term, and compressed terms, which Tsunagi nodes do not send.
      [sensors, Buffer.concat([packetOf(2, [1]).subarray(0, -2), Buffer.from([255, 255])])],
      [sensors, Buffer.concat([packetOf(3, [1]).subarray(0, -2), Buffer.from([80, 0])])],
      // A topic that does not belong to the subject, or is repeated although the subject contains it.
      [sensors, packetOf(0, [1], 'sensors')],
      ['tsunagi.MyApp%2EPubSub.l.abc', packetOf(0, [1], 'x'.repeat(5000))],
      // Subjects that do not belong to any topic.
      ['tsunagi.MyApp%2EPubSub.t.%41', packetOf(0, [1])],
      ['tsunagi.MyApp%2EPubSub.t.%ff', packetOf(0, [1])],
      // Member messages of unknown kinds, or on the wrong subjects.
      ['tsunagi.MyApp%2EPubSub.m', header(9, 77, 'other@127.0.0.1', undefined)],
      ['tsunagi.MyApp%2EPubSub.m', header(4, 77, 'other@127.0.0.1', undefined)],
      [sensors, header(2, 77, 'other@127.0.0.1', undefined)],
      ['tsunagi.MyApp%2EPubSub.d.a%40127%2E0%2E0%2E1', packetOf(0, [1])],
    ]
    for (const [subject, bytes] of bad) client.publish(subject, bytes)
    client.publish(sensors, packetOf(5, ['last']))
    await inbox.including('last')
    expect(inbox.messages).toEqual(['last'])
    expect(all.messages).toEqual(['last'])
    const undecodable = lost.filter(({ cause }) => cause === 'undecodable')
    expect(undecodable.reduce((sum, { count }) => sum + count, 0)).toBe(truncated + bad.length)
    expect(pubsub.nodes()).toEqual([])
  })

  it('counts messages that were sent and did not arrive, and delivers none twice', async () => {
    await using scene = await NatsFixture.create()
    const pubsub = await scene.pubsub('a')
    const inbox = new Inbox(pubsub, 'sensors')
    await pubsub.ready({ timeout: patience })
    const lost = losses(pubsub)
    const client = await scene.client()
    client.publish(sensors, packetOf(10, ['a', 'b']))
    client.publish(sensors, packetOf(10, ['a', 'b']))
    client.publish(sensors, packetOf(15, ['c']))
    client.publish(sensors, packetOf(12, ['late']))
    client.publish(sensors, packetOf(16, ['d']))
    expect(await inbox.including('d')).toEqual(['a', 'b', 'c', 'd'])
    expect(lost).toEqual([{ cause: 'disconnected', count: 3, topic: 'sensors', node: 'other@127.0.0.1' }])
  })

  it('uses an existing connection, ignores its own echo there, and leaves it open', async () => {
    await using scene = await NatsFixture.create()
    const connection = await scene.client()
    const [a, b] = await Promise.all([scene.pubsub('a', { connection }), scene.pubsub('b')])
    const [here, there] = [new Inbox(a, 'sensors'), new Inbox(b, 'sensors')]
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    a.broadcast('sensors', 1)
    await there.including(1)
    b.broadcast('sensors', 2)
    expect(await here.including(2)).toEqual([1, 2])
    await a.close()
    expect(connection.isClosed()).toBe(false)
    await connection.flush()
  })

  it('reports that an existing connection was closed', async () => {
    await using scene = await NatsFixture.create()
    const connection = await scene.client()
    const pubsub = await scene.pubsub('a', { connection })
    await pubsub.ready({ timeout: patience })
    const down = event(pubsub, 'engine-down')
    await connection.close()
    const [reason] = await down
    expect(reason).toMatchObject({ code: 'ERR_ENGINE', reason: 'closed' })
    await expect(pubsub.ready({ timeout: patience })).rejects.toBe(reason)
    const late = await scene.pubsub('b', { connection })
    await expect(late.ready({ timeout: patience })).rejects.toMatchObject({ code: 'ERR_ENGINE', reason: 'closed' })
  })

  it('reports backpressure when the server reads nothing, drops and counts above the limit, and recovers', async () => {
    await using scene = await NatsFixture.create()
    const limits = { linkHighWater: 100_000, linkMax: 20_000_000 }
    const a = await scene.pubsub('a', {}, {}, { limits })
    await a.ready({ timeout: patience })
    const lost = losses(a)
    scene.server.freeze()
    let sent = 0
    while (a.broadcast('sensors', 'x'.repeat(10_000))) sent++
    expect(sent).toBeLessThan(200)
    while (lost.length === 0) {
      a.broadcast('sensors', 'x'.repeat(100_000))
      await new Promise(setImmediate)
    }
    expect(lost[0]).toMatchObject({ cause: 'link-full' })
    await expect(a.drained({ timeout: 1 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    await scene.server.resume()
    await a.drained({ timeout: patience })
    const b = await scene.pubsub('b')
    const inbox = new Inbox(b, 'sensors')
    await b.ready({ nodes: 1, timeout: patience })
    a.broadcast('sensors', 'after')
    await inbox.including('after')
    expect(a.broadcast('sensors', 'room')).toBe(true)
  })

  it('reconnects when the server disconnects it as a slow consumer, and counts the missed messages', async () => {
    await using scene = await NatsFixture.create('max_pending: 2000000\nwrite_deadline: "1s"')
    await using tap = await StallingProxy.to(scene.server.port)
    const [a, b] = await Promise.all([scene.pubsub('a'), scene.pubsub('b', { servers: tap.address })])
    const inbox = new Inbox(b, 'sensors')
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    const lost = losses(b)
    a.broadcast('sensors', 'first')
    await inbox.including('first')
    const [down, up] = [event(b, 'engine-down'), event(b, 'engine-up')]
    tap.close()
    // More than the buffers of the server and the system hold for a connection.
    const messages = 600
    for (let i = 0; i < messages; i++) {
      if (!a.broadcast('sensors', 'x'.repeat(50_000))) await a.drained({ timeout: patience })
    }
    tap.open()
    await Promise.all([down, up])
    await b.ready({ timeout: patience })
    a.broadcast('sensors', 'last')
    await inbox.including('last')
    const missed = lost.reduce((sum, { count }) => sum + count, 0)
    expect(missed).toBeGreaterThan(0)
    expect(inbox.messages.length + missed).toBe(messages + 2)
  })

  it('rejects pending drained() calls when it is closed', async () => {
    await using scene = await NatsFixture.prepare()
    const pubsub = await scene.pubsub('a', {}, {}, { limits: { linkHighWater: 1000 } })
    await event(pubsub, 'engine-down')
    while (pubsub.broadcast('sensors', 'x'.repeat(500))) await new Promise(setImmediate)
    const lost = losses(pubsub)
    const waiting = expect(pubsub.drained()).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    await pubsub.close()
    await waiting
    expect(lost.reduce((sum, { count }) => sum + count, 0)).toBeGreaterThan(0)
  })

  it('can still send when its node announces that it is leaving, and then leaves', async () => {
    await using scene = await NatsFixture.create()
    const [node, b] = await Promise.all([scene.cluster.start('a'), scene.pubsub('b')])
    const a = node.pubsub('MyApp.PubSub', { engine: nats({ prefix: 'tsunagi', servers: scene.server.address }) })
    const there = new Inbox(b, 'sensors')
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), b.ready({ nodes: 1, timeout: patience })])
    a.on('leaving', () => a.broadcast('sensors', 'farewell'))
    const down = event(b, 'nodedown')
    await node.leave()
    await Promise.all([down, there.including('farewell')])
    expect(b.nodes()).toEqual([])
  })

  it('fails over to another server of the cluster when its server shuts down', async () => {
    await using other = await NatsServer.start()
    await using scene = await NatsFixture.create('lame_duck_duration: "30s"\nlame_duck_grace_period: "1ms"')
    const servers = [scene.server.address, other.address]
    const pubsub = await scene.pubsub('a', { servers, noRandomize: true })
    await pubsub.ready({ timeout: patience })
    const [down, up] = [event(pubsub, 'engine-down'), event(pubsub, 'engine-up')]
    await scene.server.goLame()
    const [[reason]] = await Promise.all([down, up])
    expect(reason).toMatchObject({ code: 'ERR_ENGINE', reason: 'lost', server: scene.server.address })
    await pubsub.ready({ timeout: patience })
  })

  it('removes a silent member, and treats a later one of the same name as new', async () => {
    await using scene = await NatsFixture.create()
    const pubsub = await scene.pubsub('a', { heartbeatInterval: 50, silentHeartbeats: 2 })
    await pubsub.ready({ timeout: patience })
    const client = await scene.client()
    const changes: string[] = []
    pubsub.on('nodeup', (node) => changes.push(`up ${node}`))
    pubsub.on('nodedown', (node) => changes.push(`down ${node}`))
    const here = (sender: number): Buffer => header(2, sender, 'other@127.0.0.1', undefined)
    const up = event(pubsub, 'nodeup')
    client.publish('tsunagi.MyApp%2EPubSub.m', here(1))
    await up
    const restarted = event(pubsub, 'nodeup')
    client.publish('tsunagi.MyApp%2EPubSub.m', here(2))
    await restarted
    await event(pubsub, 'nodedown')
    expect(changes).toEqual(['up', 'down', 'up', 'down'].map((change) => `${change} other@127.0.0.1`))
    expect(pubsub.nodes()).toEqual([])
  })

  it('separates clusters and pub/subs that share a server', async () => {
    await using scene = await NatsFixture.create()
    const [a, b, c] = await Promise.all([
      scene.pubsub('a'),
      scene.pubsub('b', { prefix: 'other.one' }),
      scene.pubsub('c'),
    ])
    const inboxes = [b, c].map((pubsub) => new Inbox(pubsub, '*', { pattern: true }))
    await Promise.all([a.ready({ nodes: 1, timeout: patience }), c.ready({ nodes: 1, timeout: patience })])
    await b.ready({ timeout: patience })
    a.broadcast('sensors', 1)
    await inboxes[1]?.including(1)
    await b.ready({ timeout: patience })
    expect(inboxes[0]?.messages).toEqual([])
    expect([a.nodes(), b.nodes()]).toEqual([['c@127.0.0.1'], []])
  })

  it('separates clusters by their names, unless they choose one prefix', async () => {
    await using scene = await NatsFixture.create()
    const open = async (name: string, cluster: string | undefined, engine: NatsOptions = {}) => {
      const pubsub = await scene.pubsub(name, engine, {}, { cluster })
      const inbox = new Inbox(pubsub, 'sensors')
      await pubsub.ready({ timeout: patience })
      return { pubsub, inbox }
    }
    const [a, b, ...others] = await Promise.all([
      open('a', 'production'),
      open('b', 'production'),
      open('c', 'staging'),
      open('d', undefined),
      open('e', 'production', { prefix: 'shared' }),
      open('f', 'staging', { prefix: 'shared' }),
    ])

    a.pubsub.broadcast('sensors', 1)
    await b.inbox.including(1)
    others[2].pubsub.broadcast('sensors', 2)
    await others[3].inbox.including(2)
    for (const { pubsub } of others) await pubsub.ready({ timeout: patience })
    expect(others.map(({ inbox }) => inbox.messages)).toEqual([[], [], [2], [2]])
  })

  it('refuses a node that has neither a cluster name nor a prefix', async () => {
    await using scene = await NatsFixture.create()
    const node = await scene.cluster.start('a')
    const open = (prefix?: string) => node.pubsub('App', { engine: nats({ servers: scene.server.address, prefix }) })
    expect(open).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION', option: 'prefix' }))
    expect(node.isReady()).toBe(true)
    await open('shop').ready({ timeout: patience })
  })

  it('closes without a server, and with one that does not answer', async () => {
    await using scene = await NatsFixture.prepare()
    const pubsub = await scene.pubsub('a')
    await event(pubsub, 'engine-down')
    await pubsub.close()
    await scene.server.resume()
    const other = await scene.pubsub('b')
    await other.ready({ timeout: patience })
    scene.server.freeze()
    await other.close()
    expect([pubsub.closed, other.closed]).toEqual([true, true])
  })

  it('sends all messages before its node has closed', async () => {
    await using scene = await NatsFixture.create()
    const node = await scene.cluster.start('a')
    const a = node.pubsub('MyApp.PubSub', { engine: nats({ prefix: 'tsunagi', servers: scene.server.address }) })
    const inbox = new Inbox(await scene.pubsub('b'), 'topic')
    await a.ready({ nodes: 1, timeout: patience })
    const order: string[] = []
    a.on('closed', () => order.push('pub/sub'))
    for (let i = 0; i < 1000; i++) a.broadcast('topic', i)
    await node.close()
    order.push('node')
    expect(order).toEqual(['pub/sub', 'node'])
    await inbox.including(999)
    expect(inbox.messages).toHaveLength(1000)
  })

  it('can be set up as described in docs/operate/nats.md', async () => {
    await using scene = await NatsFixture.create('authorization { token: "secret" }')
    const node = await scene.cluster.start('a', { cluster: 'shop' })
    const page = readFileSync(new URL('../../../../docs/operate/nats.md', import.meta.url), 'utf8')
    const [, block = ''] = /^(const engine = nats\([\s\S]*?)^```$/m.exec(page) ?? []
    const AsyncFunction = (async () => {}).constructor as new (
      ...words: string[]
    ) => (...words: unknown[]) => Promise<void>
    const run = new AsyncFunction('node', 'nats', 'token', block)
    await run(node, (options: NatsOptions) => nats({ ...options, servers: [scene.server.address] }), 'secret')
    const pubsub = node.pubsub('MyApp.PubSub')
    await pubsub.ready({ timeout: patience })
    expect(pubsub.engine).toBe('nats')
    expect(() => pubsub.broadcast('sensors', 1, { retain: true })).toThrow('retained values')
  })

  it('needs only the permissions in docs/operate/nats.md', async () => {
    const page = blocksOf('docs/operate/nats.md').find(({ text }) => text.startsWith('authorization:'))
    // A test run is a cluster of its own.
    await using scene = await NatsFixture.create(page?.text.replaceAll('.shop.', '.shop%2Ftest.'))
    const as = (user: string): NatsOptions => ({ user, pass: 'change-me' })
    const publisher = await scene.pubsub('a', as('publisher'), { publishOnly: true }, { cluster: 'shop' })
    const subscriber = await scene.pubsub('b', as('subscriber'), {}, { cluster: 'shop' })
    const [topic, pattern] = [new Inbox(subscriber, 'sensor:1'), new Inbox(subscriber, 'sensor:*', { pattern: true })]
    await Promise.all([subscriber.ready({ timeout: patience }), publisher.ready({ nodes: 1, timeout: patience })])
    const lost = [losses(publisher), losses(subscriber)]
    expect((await publisher.count('sensor:1', { timeout: patience })).get('b@127.0.0.1')).toBe(1)
    publisher.broadcast('sensor:1', 1)
    publisher.directBroadcast('b@127.0.0.1', 'sensor:1', 2)
    expect(await topic.including(2)).toEqual([1, 2])
    expect(pattern.messages).toEqual([1, 2])
    expect([...lost.flat(), ...scene.cluster.lines('warn', 'NATS')]).toEqual([])
  })

  it('broadcasts replies if it may not publish to individual members', async () => {
    const root = 'tsunagi.MyApp%2EPubSub'
    const user = (name: string) => {
      const own = `"${root}.t.>", "${root}.m", "${root}.d.${name}%40127%2E0%2E0%2E1"`
      return `{ user: ${name}, password: "", permissions: { publish: [${own}], subscribe: [${own}] } }`
    }
    await using scene = await NatsFixture.create(`authorization: { users: [${user('a')}, ${user('b')}, ${user('c')}] }`)
    const a = await scene.pubsub('a', { user: 'a' })
    const lost = losses(a)
    const inbox = new Inbox(a, 'sensors')
    await a.ready({ timeout: patience })
    // Neither needs to wait for a heartbeat.
    const [b, c] = await Promise.all(['b', 'c'].map((name) => scene.pubsub(name, { user: name })))
    await Promise.all([b, c].map((it) => it?.ready({ nodes: 2, timeout: 8000 })))
    for (const it of [b, c]) expect((await it?.count('sensors', { timeout: patience }))?.get('a@127.0.0.1')).toBe(1)
    b?.broadcast('sensors', 1)
    expect(await inbox.including(1)).toEqual([1])
    expect(lost).toEqual([])
  })

  it('is the same pub/sub for the same options, and rejects others', async () => {
    await using scene = await NatsFixture.create()
    const node = await scene.cluster.start('a')
    const options = { prefix: 'tsunagi', servers: [scene.server.address], user: 'u', pass: 'p' }
    const pubsub = node.pubsub('MyApp.PubSub', { engine: nats(options) })
    expect(node.pubsub('MyApp.PubSub', { engine: nats({ ...options }) })).toBe(pubsub)
    expect(() => node.pubsub('MyApp.PubSub', { engine: nats() })).toThrow(/options/)
  })
})

it('nats() rejects unknown options and those that the engine sets itself, without showing secrets', () => {
  const refused = (options: object): string => {
    try {
      nats(options as NatsOptions)
      return ''
    } catch (error) {
      expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION' })
      return (error as Error).message
    }
  }
  expect(refused({ server: 'a' })).toBe('server: there is no such option (did you mean servers?)')
  expect(refused({ maxReconnectAttempts: 3 })).toBe(
    'maxReconnectAttempts: cannot be set, because the engine reconnects automatically',
  )
  expect(refused({ servers: 5 })).toBe('servers: expected a "host:port" string or an array of them')
  expect(refused({ servers: ['user:secret@host', 7] })).not.toContain('secret')
  expect(refused({ servers: 'a', port: 4222 })).toContain('port: not allowed with servers')
  expect(refused({ prefix: 'a.*' })).toContain('prefix: expected letters')
  expect(refused({ buffer: -1 })).toContain('buffer: expected an integer')
  expect(refused({ connection: {} })).toContain('connection: expected a NatsConnection')
  expect(refused({ connection: { publish() {}, subscribe() {}, status() {} }, token: 'secret' })).toBe(
    'token: not allowed with connection',
  )
})
