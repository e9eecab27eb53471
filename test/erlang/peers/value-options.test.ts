/** @module-tag slow */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { atom, isAtom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import type { StartOptions } from '../../../src/start/start-options.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Inbox } from '../../pubsub/inbox.ts'
import { Cluster } from '../../support/cluster.ts'

let cluster: Cluster
beforeEach(async () => {
  cluster = await Cluster.create()
})
afterEach(() => cluster[Symbol.asyncDispose]())

const NPM: StartOptions = { values: 'json', binaries: 'buffer', atoms: 'strings' }

/** Two connected nodes: one with the options, and one with or without them. */
async function pair(other: StartOptions): Promise<[npm: TsunagiNode, other: TsunagiNode]> {
  const npm = await cluster.start('npm', NPM)
  const peer = await cluster.start('other', { ...other, connectTo: npm.name })
  await Promise.all([npm.ready(), peer.ready()])
  return [npm, peer]
}

class Order {
  id = 7
  at = new Date(0)
  note = undefined
}
const ORDER = { id: 7, at: '1970-01-01T00:00:00.000Z' }

/** A typical Elixir message: `{:ok, %{state: :paid, tags: [:new], key: <<255>>}, nil, true}`. */
const ELIXIR = tuple(atom('ok'), { state: atom('paid'), tags: [atom('new')], key: Uint8Array.of(255) }, null, true)
const STRINGS = tuple('ok', { state: 'paid', tags: ['new'], key: Buffer.of(255) }, null, true)

describe.each([
  ['a node with the same options', NPM],
  ['a node without them', {}],
])('values: json, binaries: buffer and atoms: strings, with %s', (_, other) => {
  it('apply to requests and replies, for both local and remote servers', async () => {
    const [npm, peer] = await pair(other)
    const asked: Term[] = []
    const handlers = {
      handleCall: (request: Term) => {
        asked.push(request)
        return new Order()
      },
      handleCast: (message: Term) => void asked.push(message),
      handleInfo: (message: Term) => void asked.push(message),
    }
    const server = await npm.start(handlers, { name: 'shop' })
    const there = { name: 'shop', node: npm.name }
    expect(await npm.call('shop', new Order())).toEqual(ORDER)
    expect(await server.call(new Order() as never)).toEqual(ORDER)
    expect(await peer.call(there, ELIXIR)).toEqual(ORDER)
    npm.cast('shop', new Order())
    peer.cast(there, ELIXIR)
    peer.send(there, ELIXIR)
    await peer.call(there, null)
    expect(asked).toEqual([ORDER, ORDER, STRINGS, ORDER, STRINGS, STRINGS, null])

    await peer.start({ handleCall: () => ELIXIR }, { name: 'elixir' })
    const elixir = { name: 'elixir', node: peer.name }
    expect(await npm.call(elixir, 1)).toEqual(STRINGS)
    const { replies } = await npm.multiCall([peer.name], 'elixir', 1)
    expect(replies.get(peer.name)).toEqual(STRINGS)
    expect(await npm.call(elixir, 1, { terms: {} })).toEqual(ELIXIR)
  })

  it("apply to a process's messages, including DOWN messages", async () => {
    const [npm, peer] = await pair(other)
    const done = deferred<Term[]>()
    npm.spawn(
      async (self) => {
        const messages = [await self.receive(), await self.receive()]
        const gone = peer.spawn(() => {})
        const ref = self.monitor(gone)
        messages.push(await self.receive((message) => Array.isArray(message) && message[1] === ref))
        const second = self.monitor(gone)
        await peer.ping(npm.name)
        self.demonitor(second, { flush: true })
        messages.push(self.mailboxLength)
        done.resolve(messages)
      },
      { name: 'inbox' },
    )
    peer.send({ name: 'inbox', node: npm.name }, ELIXIR)
    await peer.ping(npm.name)
    npm.send('inbox', new Order())
    const [first, second, down, left] = await done.promise
    expect([first, second, left]).toEqual([STRINGS, ORDER, 0])
    expect([...(down as Term[])].toSpliced(1, 3)).toEqual(['DOWN', 'noproc'])
  })

  it('apply to remote functions', async () => {
    const [npm, peer] = await pair(other)
    const asked: Term[] = []
    npm.expose('shop', {
      order: (request: Term) => {
        asked.push(request)
        return new Order()
      },
    })
    peer.expose('elixir', { echo: (...args: Term[]) => args.length, get: { arity: 1, call: () => ELIXIR } })
    expect(await peer.rpc(npm.name, 'shop', 'order', [ELIXIR])).toEqual(ORDER)
    expect(asked).toEqual([STRINGS])
    expect(await npm.rpc(peer.name, 'elixir', 'get', [new Order()])).toEqual(STRINGS)
    expect(await npm.proxy(peer.name, 'elixir').get?.(new Order())).toEqual(STRINGS)
    const results = await npm.rpcMulticall([peer.name], 'elixir', 'get', [new Order()])
    expect(results).toEqual([{ status: 'fulfilled', value: STRINGS }])
    const nodes = await peer.rpc(npm.name, 'erlang', 'nodes', [atom('connected')], { terms: {} })
    expect(nodes).toEqual([atom(peer.name)])
  })

  it('apply to topics consistently on all nodes, and presence still works', async () => {
    const [npm, peer] = await pair(other)
    const [ours, theirs] = [npm.pubsub('Shop'), peer.pubsub('Shop')]
    await Promise.all([ours.ready(), theirs.ready()])
    const [here, there] = [new Inbox(ours, 'orders'), new Inbox(theirs, 'orders')]
    const exact: Term[] = []
    ours.subscribe('orders', { atoms: 'atoms', binaries: 'auto', onMessage: (message) => exact.push(message) })
    ours.broadcast('orders', new Order(), { retain: true })
    expect(await here.atLeast(1)).toEqual([ORDER])
    expect(await there.atLeast(1)).toEqual([ORDER])
    theirs.broadcast('orders', ELIXIR)
    expect((await here.atLeast(2))[1]).toEqual(STRINGS)
    expect(exact[1]).toEqual(ELIXIR)

    const [people, others] = [ours.presence({ name: 'Shop.People' }), theirs.presence({ name: 'Shop.People' })]
    people.track('room', 'ada', { since: new Date(0) } as never)
    others.track('room', 'bob', { state: atom('away') })
    await Promise.all([people.ready(), others.ready()])
    await expect.poll(() => others.get('room', 'ada')).toMatchObject([{ since: '1970-01-01T00:00:00.000Z' }])
    await expect.poll(() => people.get('room', 'bob')).toMatchObject([{ state: 'away' }])
  })

  it('apply to stores, whose values other nodes read as they were written', async () => {
    const [npm, peer] = await pair(other)
    const [ours, theirs] = [npm.store(), peer.store()]
    await Promise.all([ours.ready(), theirs.ready()])
    await ours.put('order', new Order())
    await theirs.put('elixir', ELIXIR)
    expect(await ours.get('order')).toEqual(ORDER)
    await expect.poll(() => theirs.peek('order')).toEqual(ORDER)
    await expect.poll(() => ours.peek('elixir')).toEqual(STRINGS)
    // Send the request the way an Elixir GenServer would.
    const answer = await peer.call({ name: 'tsunagi_store', node: npm.name }, tuple(atom('get'), 'elixir'), {
      terms: {},
    })
    expect(answer).toEqual(tuple(atom('ok'), ELIXIR))
    expect(await ours.get('computed', () => new Order())).toEqual(ORDER)
  })
})

it('atoms: strings leaves error reasons unchanged', async () => {
  const npm = await cluster.start('npm', NPM)
  const error = await npm.call({ name: 'nobody', node: npm.name }, 1).catch((thrown: unknown) => thrown)
  expect(isAtom((error as { reason: Term }).reason)).toBe(true)
})

it('values: json rejects a call with a circular object', async () => {
  const npm = await cluster.start('npm', NPM)
  const order: { self?: unknown } = {}
  order.self = order
  await expect(npm.call('shop', order)).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '.self' })
  await expect(npm.rpc(npm.name, 'a', 'b', [order])).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  expect(() => npm.send('shop', order)).toThrow('contains itself')
})
