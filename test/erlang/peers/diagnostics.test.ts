/** @module-tag slow */
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { mesh } from '../../../src/pubsub/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Cluster } from '../../support/cluster.ts'

/** Subscribes to channels, until the returned function is called. */
function recordChannels(...names: string[]) {
  const heard: { channel: string; message: Record<string, unknown> }[] = []
  const waiting: (() => void)[] = []
  const listener = (message: unknown, channel: string | symbol): void => {
    heard.push({ channel: String(channel), message: message as Record<string, unknown> })
    for (const wake of waiting.splice(0)) wake()
  }
  for (const name of names) subscribe(name, listener)
  return {
    heard,
    /** Resolves to the first message on a channel, which may already have arrived. */
    async on(channel: string): Promise<Record<string, unknown>> {
      for (;;) {
        const found = heard.find((it) => it.channel === channel)
        if (found !== undefined) return found.message
        await new Promise<void>((resolve) => waiting.push(resolve))
      }
    },
    [Symbol.dispose]() {
      for (const name of names) unsubscribe(name, listener)
    },
  }
}

let cluster: Cluster
let a: TsunagiNode
let b: TsunagiNode

beforeEach(async () => {
  cluster = await Cluster.create()
  a = await cluster.start('a')
  b = await cluster.start('b')
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
})

describe('diagnostics channels', () => {
  it('report links that come up and go down, and why', async () => {
    using channels = recordChannels('tsunagi:node:up', 'tsunagi:node:down')
    await a.connect(b.name)
    expect(await channels.on('tsunagi:node:up')).toMatchObject({ nodeType: 'hidden', connectionId: 1 })
    await b.close()
    expect(await channels.on('tsunagi:node:down')).toHaveProperty('reason')
  })

  it('report failed dials, and the messages lost with them', async () => {
    using channels = recordChannels('tsunagi:dial:error', 'tsunagi:send:error')
    a.send({ name: 'nobody', node: 'none@127.0.0.1' }, 'hello')
    expect(await channels.on('tsunagi:dial:error')).toMatchObject({
      self: a.name,
      node: 'none@127.0.0.1',
      error: { code: 'ERR_CONNECT_NOT_REGISTERED' },
    })
    expect(await channels.on('tsunagi:send:error')).toMatchObject({ self: a.name, dropped: 1 })
  })

  it("report calls on both the caller's node and the server's node", async () => {
    const ends = ['start', 'ok', 'error']
    using channels = recordChannels(...ends.flatMap((end) => [`tsunagi:call:${end}`, `tsunagi:serve:${end}`]))
    await a.connect(b.name)
    channels.heard.length = 0
    await b.start({ handleCall: (request) => request }, { name: 'echo' })
    b.expose('math', {
      fail: () => {
        throw new RangeError('too big')
      },
    })
    await a.call({ name: 'echo', node: b.name }, 'hello')
    await a.rpc(b.name, 'math', 'fail').catch(() => {})
    const call = { kind: 'call', self: a.name, node: b.name, target: 'echo' }
    const rpc = { kind: 'rpc', self: a.name, node: b.name, target: 'math:fail/0' }
    const other = { self: b.name, node: a.name }
    expect(channels.heard).toEqual([
      { channel: 'tsunagi:call:start', message: call },
      { channel: 'tsunagi:serve:start', message: { ...call, ...other } },
      { channel: 'tsunagi:serve:ok', message: { ...call, ...other, duration: expect.any(Number) } },
      { channel: 'tsunagi:call:ok', message: { ...call, duration: expect.any(Number) } },
      { channel: 'tsunagi:call:start', message: rpc },
      { channel: 'tsunagi:serve:start', message: { ...rpc, ...other } },
      {
        channel: 'tsunagi:serve:error',
        message: { ...rpc, ...other, duration: expect.any(Number), error: new RangeError('too big') },
      },
      {
        channel: 'tsunagi:call:error',
        message: {
          ...rpc,
          duration: expect.any(Number),
          error: expect.objectContaining({ code: 'ERR_RPC_EXCEPTION' }),
        },
      },
    ])
  })

  it("run a handler's thenable only once, as a query builder needs", async () => {
    using _channels = recordChannels('tsunagi:serve:ok')
    let runs = 0
    // biome-ignore lint/suspicious/noThenProperty: a query builder runs its query on every `then`.
    const query = { then: (resolve: (rows: number) => void) => resolve(++runs) } as unknown as PromiseLike<number>
    b.expose('orders', { insert: () => query })
    const server = await b.start({ handleCall: () => query })

    expect(await a.rpc(b.name, 'orders', 'insert')).toBe(1)
    expect(await a.call(server.pid, 'insert')).toBe(2)
    expect(runs).toBe(2)
  })

  it('report crashed processes', async () => {
    using channels = recordChannels('tsunagi:process:crash')
    const pid = a.spawn(() => {
      throw new TypeError('oops')
    })
    expect(await channels.on('tsunagi:process:crash')).toMatchObject({ self: a.name, pid, error: { message: 'oops' } })
  })

  it('report crashed GenServers', async () => {
    using channels = recordChannels('tsunagi:process:crash')
    const handleCast = () => {
      throw new TypeError('oops')
    }
    await a.start({ handleCall: () => null, handleCast }, { name: 'fragile' })
    a.cast('fragile', 1)
    expect(await channels.on('tsunagi:process:crash')).toMatchObject({ name: 'fragile', error: { message: 'oops' } })
  })

  it('report pub/sub and store events', async () => {
    using channels = recordChannels('tsunagi:pubsub:event', 'tsunagi:store:event')
    const pubsub = a.pubsub('P', { engine: mesh() })
    await pubsub.close()
    expect(await channels.on('tsunagi:pubsub:event')).toMatchObject({ self: a.name, pubsub: 'P' })
    const store = a.store()
    await store.ready()
    expect(await channels.on('tsunagi:store:event')).toMatchObject({ self: a.name, store: 'tsunagi_store' })
  })
})
