/** @module-tag slow */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setImmediate } from 'node:timers/promises'
import { Server } from 'socket.io'
import { describe, expect, it, vi } from 'vitest'
import { createAdapter } from '../../../src/adapters/socket.io.ts'
import { ClientRecovery } from '../../../src/adapters/socket-io/client-recovery.ts'
import { RecoveryBudget, RecoveryLog } from '../../../src/adapters/socket-io/recovery-log.ts'
import { parseClock } from '../../../src/adapters/socket-io/vector-clock.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { SimulatedClient, SimulatedNetwork, type SimulatedServer } from './simulation.ts'

/** Three servers, and a client of the first that is in the room `admins` and has received one event. */
async function begin() {
  const network = new SimulatedNetwork()
  const [a, b, c] = [await network.server(), await network.server(), await network.server()]
  const client = new SimulatedClient()
  const connect = async (server: SimulatedServer, who = client): Promise<boolean> => {
    who.connect(server)
    while (who.state === 'connecting') await network.settle()
    return who.recovered
  }
  const disconnect = (): Promise<void> => {
    client.socket.conn.close()
    return network.settle()
  }

  await connect(a)
  await client.socket.join('admins')
  client.socket.emit('hello')
  await network.settle()
  return { network, a, b, c, client, connect, disconnect, [Symbol.asyncDispose]: () => network[Symbol.asyncDispose]() }
}

describe('a saved session', () => {
  it('is restored once, even if all servers are asked at the same time', async () => {
    await using scene = await begin()
    await scene.disconnect()
    const claim = (server: SimulatedServer) =>
      scene.connect(server, Object.assign(new SimulatedClient(), { auth: { ...scene.client.auth } }))
    expect((await Promise.all([scene.b, scene.c, scene.a].map(claim))).sort()).toEqual([false, false, true])
    expect(await claim(scene.b)).toBe(false)
  })

  it('survives if its server and the successor close at the same time', async () => {
    await using scene = await begin()
    await Promise.all([scene.a.stop('gracefully'), scene.b.stop('gracefully')])
    scene.c.io.emit('missed')
    expect([await scene.connect(scene.c), scene.client.received]).toEqual([true, ['hello', 'missed']])
  })

  it('recovers an event that was lost in transit, on a server that started while the client was idle', async () => {
    await using scene = await begin()
    scene.a.io.to('others').emit('unrelated')
    await scene.network.settle()
    const fresh = await scene.network.server()
    scene.client.vanish()
    scene.a.io.emit('lost')
    for (const server of [scene.c, scene.b, scene.a]) await server.stop('gracefully')
    expect([await scene.connect(fresh), scene.client.received]).toEqual([true, ['hello', 'lost']])
  })

  it('leaves no socket behind if it becomes unrecoverable during the middleware', async () => {
    await using scene = await begin()
    const server = await scene.network.server({ skipMiddlewares: false })
    server.io.use((_socket, next) => next(void server.io.disconnectSockets()))
    await scene.disconnect()
    await scene.connect(server)
    expect([scene.client.state, server.io.sockets.sockets.size]).toEqual(['away', 0])
  })

  it('is restored if the client reconnects just before its server sees the connection close', async () => {
    await using scene = await begin()
    await scene.disconnect()
    await scene.connect(scene.b)
    const { conn } = scene.client.socket
    const recovered = scene.connect(scene.c)
    await scene.network.settle()
    conn.close()
    expect(await recovered).toBe(true)
  })

  it.each([1000, 100_000])(
    'is dropped with an error in the log if its data is nested %i levels deep',
    async (depth) => {
      await using scene = await begin()
      scene.client.socket.data = JSON.parse('['.repeat(depth) + ']'.repeat(depth))
      await scene.disconnect()
      expect(await scene.connect(scene.b)).toBe(false)
      expect(scene.a.log.messages('error').join()).toContain('cannot be saved')
    },
  )

  it('keeps the built-in types in its data', async () => {
    await using scene = await begin()
    const data = { roles: new Set(['a']), seen: new Map([[1n, new Date(0)]]), quota: Infinity, key: Buffer.from('k') }
    scene.client.socket.data = data
    for (const server of [scene.a, scene.b]) {
      await scene.disconnect()
      await scene.connect(server)
      expect(scene.client.socket.data).toStrictEqual(data)
    }
    expect(scene.a.log.messages('warn')).toEqual([])
  })

  it.each(['a', 'b'] as const)('is not restored on server %s if its data would lose a class', async (name) => {
    await using scene = await begin()
    class User {
      since = new Date(0)
    }
    // An earlier version of the session must not take its place.
    await scene.disconnect()
    expect(await scene.connect(scene.a)).toBe(true)

    scene.client.socket.data = { users: new Map([[1, new User()]]) }
    await scene.disconnect()
    expect(await scene.connect(scene[name])).toBe(false)
    expect(scene.a.log.messages('error')).toEqual([expect.stringMatching(/cannot be saved.*User/)])
  })

  it("is restored without its old connection's timers and callbacks", async () => {
    await using scene = await begin()
    const timer = setTimeout(() => {})
    scene.client.socket.data = { user: 'ada', timer, stop: () => clearTimeout(timer) }
    await scene.disconnect()
    expect(await scene.connect(scene.b)).toBe(true)
    expect(scene.client.socket.data).toEqual({ user: 'ada' })
  })

  it.each(['a', 'c'] as const)('is lost if server %s is killed, but later sessions are not', async (name) => {
    await using scene = await begin()
    await scene.disconnect()
    await scene[name].stop('killed')
    await scene.network.settle()
    expect(await scene.connect(scene.b)).toBe(false)

    scene.client.socket.emit('hello')
    await scene.disconnect()
    expect(await scene.connect(scene.b)).toBe(true)
  })

  it.each(['server', 'emitter'] as const)(
    'survives on a server that started after a leaving %s had said goodbye',
    async (kind) => {
      await using scene = await begin()
      const leaving = await scene.network[kind]()
      leaving.emit('leaving')
      await scene.network.settle()
      const fresh = await scene.network.server()
      await scene.disconnect()
      await scene.connect(fresh)
      await scene.disconnect()

      await leaving.stop('killed')
      await scene.network.settle()
      expect(await scene.connect(fresh)).toBe(true)
    },
  )

  it('is restored at most once if two servers each believe that the other has exited', async () => {
    await using scene = await begin()
    await scene.disconnect()
    const { auth } = scene.client
    const twin = Object.assign(new SimulatedClient(), { auth: { ...auth } })
    scene.b.isDetached = async () => true
    scene.b.emit('nodedown', scene.a.name)
    await setImmediate()
    expect([await scene.connect(scene.a), await scene.connect(scene.b, twin)]).toEqual([true, false])
  })

  it('waits for the events of a server that is slow to reach', async () => {
    await using scene = await begin()
    await scene.disconnect()
    scene.c.io.emit('missed')
    scene.client.connect(scene.a)
    for (let turn = 0; turn < 20; turn++) await setImmediate()
    expect(scene.client.state).toBe('connecting')
    await scene.network.settle()
    expect([scene.client.recovered, scene.client.received]).toEqual([true, ['hello', 'missed']])
  })

  it('is not restored if a worker does not reply in time', async () => {
    await using scene = await begin()
    const worker = scene.network.emitter()
    await scene.network.settle()
    worker.directBroadcast = () => {}
    await scene.disconnect()
    expect(await scene.connect(scene.a)).toBe(false)
  })

  it('follows socketsJoin and socketsLeave, and ends with disconnectSockets', async () => {
    await using scene = await begin()
    const { io } = scene.b
    await scene.disconnect()
    io.in('admins').socketsJoin('guests')
    io.socketsLeave('admins')
    io.to('admins').emit('secret')
    io.to('guests').emit('welcome')
    await scene.network.settle()
    expect([await scene.connect(scene.c), scene.client.received]).toEqual([true, ['hello', 'welcome']])

    await scene.disconnect()
    io.in('guests').disconnectSockets()
    await scene.network.settle()
    expect(await scene.connect(scene.a)).toBe(false)
  })

  it('includes local events, unless their server has closed', async () => {
    await using scene = await begin()
    await scene.disconnect()
    scene.a.io.local.emit('local')
    expect([await scene.connect(scene.b), scene.client.received]).toEqual([true, ['hello', 'local']])

    await scene.disconnect()
    scene.b.io.local.emit('lost')
    await scene.b.stop('gracefully')
    expect(await scene.connect(scene.c)).toBe(false)
  })

  it('fails on another server that has emitted a local event meanwhile, which may repeat one of the first', async () => {
    await using scene = await begin()
    scene.b.io.local.emit('earlier')
    await scene.network.settle()
    await scene.disconnect()
    scene.b.io.local.to('elsewhere').emit('unrelated')
    expect([await scene.connect(scene.b), scene.client.received]).toEqual([true, ['hello']])

    await scene.disconnect()
    const { release } = ClientRecovery.prototype
    // The new server emits while the old one is handling its request for the session.
    using _ = vi.spyOn(ClientRecovery.prototype, 'release').mockImplementation(function (...args) {
      scene.a.io.local.emit('forwarded')
      return release.apply(this, args)
    })
    expect(await scene.connect(scene.a)).toBe(false)
  })

  it('survives a request that the client has acknowledged, but not one that it has missed', async () => {
    await using scene = await begin()
    await scene.client.socket.emitWithAck('answered')
    await scene.disconnect()
    expect(await scene.connect(scene.b)).toBe(true)

    scene.client.vanish()
    scene.client.socket.emit('missed', () => {})
    await scene.disconnect()
    expect(await scene.connect(scene.b)).toBe(false)
  })

  it('is not restored with an invalid offset', async () => {
    await using scene = await begin()
    await scene.disconnect()
    scene.client.auth.offset = 'typing'
    expect(await scene.connect(scene.a)).toBe(false)
  })

  it('is not restored after its server has lost the broker', async () => {
    await using scene = await begin()
    await scene.disconnect()
    scene.a.emit('engine-down')
    scene.a.emit('engine-up')
    expect(await scene.connect(scene.a)).toBe(false)
  })

  it('is not restored once large events have exceeded the memory limit', { tags: ['long'] }, async () => {
    await using scene = await begin()
    await scene.disconnect()
    for (let i = 0; i < 260; i++) scene.a.io.local.emit('large', 'x'.repeat(2 ** 20))
    expect(await scene.connect(scene.a)).toBe(false)
    expect(scene.a.log.messages('warn')).toEqual([expect.stringContaining('recovery data exceeds')])
  })
})

it('nobody waits for a server that emits after it has closed', async () => {
  await using scene = await begin()
  await scene.b.io.close()
  scene.b.io.emit('late')
  await scene.network.settle()
  expect([await scene.a.io.sockets.adapter.serverCount(), scene.client.received]).toEqual([2, ['hello', 'late']])
})

it('a new server does not count the expired events of a worker that replies late as lost', () => {
  const [old, fresh] = ['aaaaaaaa', 'bbbbbbbb'].map((name) => new RecoveryLog(name, 60_000, new RecoveryBudget())) as [
    RecoveryLog,
    RecoveryLog,
  ]
  old.append({ kind: 'event', args: ['done'], rooms: [], except: [] }, 'cccccccc', 1)
  old.shrink()
  fresh.compare('aaaaaaaa', parseClock(old.heard))
  fresh.isStarting = false
  fresh.compare('cccccccc', parseClock('cccccccc:1'))
  expect(fresh.gaps).toBe(0)
})

it('a log remembers a silent worker for as long as it is connected', () => {
  const log = new RecoveryLog('aaaaaaaa', 1000, new RecoveryBudget())
  const event = { kind: 'event', args: ['done'], rooms: [], except: [] } as const
  log.isStarting = false
  log.append(event, 'cccccccc', 1)
  log.expire(performance.now() + 60_000, ['cccccccc'])
  log.append(event, 'cccccccc', 2)
  expect(log.gaps).toBe(0)
})

it.each([
  ['leaves', true],
  ['is cut off', false],
  ['was cut off before the client connected', false],
])('in a test cluster where a worker %s, recovered is %s', async (fault, expected) => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const [here, there] = cluster.nodes
  const io = new Server(createServer(), { adapter: createAdapter(here), connectionStateRecovery: {} })
  const worker = new Server({ adapter: createAdapter(there) })
  await worker.sockets.adapter.serverCount()
  const client = new SimulatedClient()
  const connect = async (): Promise<void> => {
    await io.sockets.adapter.serverCount()
    client.connect({ io })
    await expect.poll(() => client.state, { timeout: 20_000 }).toBe('connected')
  }
  const lose = async (): Promise<void> => {
    const down = once(here.pubsub('socket.io'), 'nodedown')
    await (fault === 'leaves' ? there.leave() : cluster.partition([here]))
    await down
  }

  if (fault.startsWith('was')) await lose()
  await connect()
  client.socket.emit('hello')
  client.socket.conn.close()
  if (!fault.startsWith('was')) await lose()
  await connect()
  expect(client.recovered).toBe(expected)
  await Promise.all([io.close(), worker.sockets.adapter.close()])
})
