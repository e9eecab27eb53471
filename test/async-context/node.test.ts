/** @module-tag slow */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { Actor, currentCall, type StartOptions, startNode } from '../../src/index.ts'
import { openObservatory } from '../../src/observe/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { ContextProbe } from '../support/context-probe.ts'

/** Starts two nodes during one request, and connects them over TCP during another. */
async function tcpPair(probe: ContextProbe, options: StartOptions = {}) {
  const start = (name: string) =>
    startNode({ name, cookie: 'context', epmd: false, listen: { host: '127.0.0.1', port: 0 }, ...options })
  const [a, b] = await probe.as('starter', () => Promise.all([start('a@127.0.0.1'), start('b@127.0.0.1')]))
  await probe.as('dialer', () => a.connect(`${b.name}:${b.listening?.port}`))
  await b.ready()
  return { nodes: [a, b] as const, [Symbol.asyncDispose]: async () => void (await Promise.all([a.close(), b.close()])) }
}

const memoryPair = (probe: ContextProbe, options: StartOptions = {}) =>
  probe.as('starter', () => startCluster(2, options))

describe.each([
  ['TCP', tcpPair],
  ['a test cluster', memoryPair],
])('the async context over %s', (_, startPair) => {
  it('is empty in node options and listeners', async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe, {
      logger: createLogger(probe.none('logger')),
      allow: probe.none('allow', true),
    })
    const [a, b] = pair.nodes
    await probe.as('acme', async () => {
      for (const node of [a, b]) {
        node.on('nodedown', probe.none(`nodedown on ${node.name}`))
        node.pg().on('join', probe.none(`join on ${node.name}`))
      }
      a.pg().join(
        'group',
        a.spawn((self) => self.receive()),
      )
      await expect.poll(() => b.pg().members('group'), { timeout: 15_000 }).toHaveLength(1)
      await a.disconnect(b.name)
    })
    await probe.verify()
  })

  it('is empty in exposed methods, their schemas, streams and signals', async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a] = pair.nodes
    let started = deferred()
    const api = {
      login(tenant: string) {
        probe.none('method')()
        probe.storage.enterWith(tenant)
      },
      checked: probe.none('checked method', 1),
      async *count() {
        try {
          for (;;) yield probe.none('stream', 1)()
        } finally {
          onStreamEnd()
        }
      },
      hang() {
        const { signal } = currentCall()
        signal.addEventListener('abort', probe.none('signal'))
        started.resolve()
        return new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()))
      },
    }
    const onStreamEnd = probe.none('end of stream')
    probe.as('exposer', () => {
      a.expose({ api }, { schemas: { api: { checked: { result: probe.schema<number>(probe.none('schema')) } } } })
      a.expose('plain', { call: probe.none('rpc'), cast: probe.none('rpcCast'), spawn: probe.none('spawnAt') })
    })

    for (const node of pair.nodes) {
      await probe.concurrently(async (tenant) => {
        const remote = node.proxy<typeof api>('api')
        await remote.login(tenant)
        await remote.checked()
        for await (const _ of remote.count()) break
        const schemas = { call: { result: probe.schema<undefined>(probe.own('proxy schema')) } }
        await node.proxy<{ call(): undefined }>({ nodes: a.name }, 'plain', { schemas }).call()
        node.rpcCast(a.name, 'plain', 'cast')
        await node.spawnAt(a.name, 'plain', 'spawn')
      })
      started = deferred()
      const cancel = new AbortController()
      const hanging = node.proxy<typeof api>('api', { signal: cancel.signal }).hang()
      await started.promise
      probe.as('canceler', () => cancel.abort())
      await expect(hanging).rejects.toThrow()
    }
    await probe.verify()
  })

  it("is the caller's in the diagnostics of an outgoing call", async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a, b] = pair.nodes
    const callbacks = new Map<string, () => void>()
    const listener = (call: unknown) => callbacks.get((call as { target: string }).target)?.()
    const channels = ['tsunagi:call:start', 'tsunagi:call:ok']
    for (const name of channels) subscribe(name, listener)
    try {
      await probe.concurrently((tenant) => {
        callbacks.set(`${tenant}:run/0`, probe.own('channel'))
        a.expose({ [tenant]: { run: () => 1 } })
        return b.proxy<{ run(): number }>(tenant).run()
      })
    } finally {
      for (const name of channels) unsubscribe(name, listener)
    }
    await probe.verify()
  })

  it('is empty in the handlers of a server, and in supervised children', async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a] = pair.nodes
    const server = await probe.as('owner', () => {
      const onInit = probe.own('init')
      return a.start({
        init(self) {
          onInit()
          self.continue(1)
          self.timeout(0)
        },
        handleContinue: probe.none('handleContinue'),
        handleCall: probe.none('handleCall', 1),
        handleCast: probe.none('handleCast'),
        handleInfo: probe.none('handleInfo'),
        terminate: probe.none('terminate'),
      })
    })
    for (const node of pair.nodes) {
      await probe.concurrently(() => {
        node.send(server.pid, 1)
        node.cast(server.pid, 1)
        return node.call(server.pid, 1)
      })
    }
    await probe.as('closer', () => server.close())

    const child = (id: string) => ({ id, server: { init: probe.none(`child ${id}`) } })
    const supervisor = await probe.as('owner', () => a.supervise({ children: [child('first')] }))
    await probe.concurrently((tenant) => supervisor.startChild(child(tenant)))
    await probe.verify()
  })

  it("is the caller's in a process, its matcher, a timer and a global transaction", async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe, { visible: true })
    const [a] = pair.nodes
    await probe.concurrently(async (tenant) => {
      const [match, received] = [probe.own('match', true), probe.own('body')]
      const [waiting, done] = [deferred(), deferred()]
      const pid = a.spawn(async (self) => {
        self.signal.addEventListener('abort', probe.none('signal'))
        waiting.resolve()
        await self.receive(match)
        done.resolve(received())
        await self.receive()
      })
      await waiting.promise
      probe.as('sender', () => a.send(pid, 1))
      await done.promise
      probe.as('killer', () => a.exit(pid, atom('kill')))
      a.clock.after(0, probe.own('timer'))
      await a.global.trans(tenant, probe.own('trans'))
    })
    await probe.verify()
  })

  it('is empty in subscribers and presence listeners, and unchanged in a loop', async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a] = pair.nodes
    await probe.as('opener', async () => {
      for (const node of pair.nodes) {
        const pubsub = node.pubsub('Shop', { dispatchers: { custom: probe.none(`dispatcher on ${node.name}`) } })
        pubsub.subscribe('sales', { onMessage: probe.none(`subscriber on ${node.name}`) })
        pubsub.topic('sales', probe.schema<number>(probe.none('schema'))).subscribe({ onMessage: probe.none('topic') })
        void pubsub
          .subscribe('sales')
          .next()
          .then(probe.own(`loop on ${node.name}`))
        pubsub.presence({ name: 'Online' }).on('diff', probe.none(`diff on ${node.name}`))
      }
    })
    const pubsub = a.pubsub('Shop')
    await pubsub.ready({ nodes: 1 })
    // The peer's reply follows its subscriptions.
    await pubsub.count('sales')
    await probe.concurrently((tenant) => {
      pubsub.broadcast('sales', 1, { retain: true })
      pubsub.broadcast('sales', 1, { dispatcher: 'custom' })
      pubsub.subscribe('sales', { replay: true, onMessage: probe.none(`replay for ${tenant}`) })
      pubsub
        .presence({ name: 'Online' })
        .track('room', tenant, {})
        .update(probe.own('presence update', { away: true }))
    })
    await probe.verify()
  })

  it('is empty in discovery and in the listeners of an observatory', async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a, b] = pair.nodes
    const topology = probe.as('opener', () =>
      a.topology('own', {
        strategy: probe.none('strategy', [b.name]),
        filter: probe.none('filter', true),
        mapName: probe.none('mapName', b.name),
        list: probe.none('list', []),
        connect: probe.none('connect'),
      }),
    )
    topology.on('found', probe.none('found'))
    await probe.concurrently(() => topology.refresh())

    await using observatory = probe.as('opener', () => openObservatory(a))
    probe.as('acme', () => observatory.follow(probe.none('follow')))
    await probe.verify()
  })

  it("is empty in an actor's methods and hooks, and the caller's in the functions that they pass", async () => {
    using probe = new ContextProbe()
    await using pair = await startPair(probe)
    const [a] = pair.nodes
    const [onStart, onAlarm, onStop] = [probe.none('onStart'), probe.none('onAlarm'), probe.none('onStop')]
    class Room extends Actor {
      override state = { visits: 0 }
      override onStart() {
        onStart()
        this.signal.addEventListener('abort', probe.none('signal'))
      }
      override onAlarm() {
        onAlarm()
        this.deleteSelf()
      }
      override onStop() {
        onStop()
      }
      async visit(tenant: string) {
        probe.none('method')()
        probe.storage.enterWith(tenant)
        this.state.visits++
        void this.runExclusive(probe.own('runExclusive'))
        this.runInBackground(probe.own('runInBackground'))
        this.waitForState(probe.own('waitForState', false)).catch(() => {})
      }
      finish() {
        probe.as('finisher', () => this.setAlarm(Date.now()))
      }
    }
    await probe.as('host', () => a.hostActors({ Room }))
    for (const node of pair.nodes) await probe.concurrently((tenant) => node.actor<Room>('Room', '1').visit(tenant))
    await a.actor<Room>('Room', '1').finish()
    await probe.verify()
  })
})
