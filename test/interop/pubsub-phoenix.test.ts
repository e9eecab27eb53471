/**
 * Phoenix.PubSub's adapter test cases (`test/shared/pubsub_test.exs`, `test/phoenix/pubsub_test.exs`), each run between
 * a Tsunagi node and an Elixir node, in both directions.
 */
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { atom, type Term, tuple } from '../../src/erlang/term/index.ts'
import type { Recipient } from '../../src/pubsub/delivery.ts'
import { mesh } from '../../src/pubsub/embedded/embedded-engine.ts'
import type { PubSub } from '../../src/pubsub/pubsub.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { openProcess, Scene, type TestNode } from '../support/scene.ts'
import { loadPhoenix, meet, members, next, openPubSub, received, startPubSub } from './support/phoenix.ts'

const PING = atom('ping')
const END = atom('end')
const TOPIC = 'tøpic'

const dispatcher = `
  defmodule CustomDispatcher do
    def dispatch(subscribers, from, message) do
      for {pid, metadata} <- subscribers, do: send(pid, {:custom, metadata, from, message})
      :ok
    end
  end`

/** The TypeScript equivalent. */
const dispatchers = {
  'Elixir.CustomDispatcher': (recipients: readonly Recipient[], { message }: { readonly message: Term }) => {
    for (const to of recipients) to.deliver(tuple(atom('custom'), to.metadata as Term, message))
  },
}

describeOtp(
  'Phoenix.PubSub',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode
    let tests = 0
    /** The pub/sub of this test, here and in Elixir. */
    let pubsub: PubSub
    let name: string

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
      await loadPhoenix(elixir)
      await elixir.eval(dispatcher)
    })

    beforeEach(() => {
      name = `Test${++tests}.PubSub`
    })

    /** Calls Phoenix.PubSub on the Elixir node, in the process whose mailbox {@link received} reads. */
    const theirs = (call: string) => elixir.eval(`Phoenix.PubSub.${call.replace('(', `(${name}, `)}`)

    describe.each([1, 8])('with pools of %i', (poolSize) => {
      let unharmed: () => Promise<void>

      beforeEach(async () => {
        const options = { engine: mesh({ poolSize }), dispatchers, theirs: { poolSize } }
        ;({ pubsub, unharmed } = await openPubSub(elixir, node, name, options))
      })

      afterEach(async () => {
        await pubsub.close()
        await unharmed()
        expect(await elixir.eval('Process.info(self(), :messages)')).toBe('{:messages, []}')
      })

      it('returns the node name', async () => {
        expect(pubsub.nodeName()).toBe(node.name)
        expect(await elixir.eval(`Phoenix.PubSub.node_name(${name})`)).toBe(`:"${elixir.name}"`)
        expect(pubsub.nodes()).toEqual([elixir.name])
      })

      it('sends undefined as nil', async () => {
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.broadcast(TOPIC, undefined)
        pubsub.broadcast(TOPIC, { admin: undefined })
        expect([await received(elixir), await received(elixir)]).toEqual(['nil', '%{admin: nil}'])
        await theirs(`unsubscribe("${TOPIC}")`)
      })

      it('subscribes and unsubscribes', async () => {
        const self = await openProcess(node)
        const other = pubsub.subscribe('other')
        const subscription = pubsub.subscribe(TOPIC, { to: self.pid })
        await theirs(`broadcast("${TOPIC}", :one)`)
        expect(await self.receive()).toBe(atom('one'))
        expect(pubsub.unsubscribe(TOPIC, { to: self.pid })).toBe(1)
        expect(subscription.closed).toBe(true)
        await theirs(`broadcast("${TOPIC}", :two)`)
        await theirs('broadcast("other", :end)')
        expect(await next(other)).toBe(END)
        expect(self.mailboxLength).toBe(0)

        expect(await theirs(`subscribe("${TOPIC}")`)).toBe(':ok')
        pubsub.broadcast(TOPIC, PING)
        expect(await received(elixir)).toBe(':ping')
        expect(await theirs(`unsubscribe("${TOPIC}")`)).toBe(':ok')
        await theirs('subscribe("other")')
        pubsub.broadcast(TOPIC, PING)
        pubsub.broadcast('other', END)
        expect(await received(elixir)).toBe(':end')
      })

      it('broadcasts to each subscriber of a topic', async () => {
        const ours = [pubsub.subscribe(TOPIC), pubsub.subscribe(TOPIC)]
        await theirs(`subscribe("${TOPIC}")`)
        await elixir.eval(`
          main = self()
          spawn(fn ->
            Phoenix.PubSub.subscribe(${name}, "${TOPIC}")
            send(main, :subscribed)
            for _ <- 1..3, do: receive(do: (message -> send(main, {:forwarded, message})))
          end)
          receive do :subscribed -> :ok end`)
        pubsub.broadcast(TOPIC, PING)
        for (const subscription of ours) expect(await next(subscription)).toBe(PING)
        expect([await received(elixir), await received(elixir)].sort()).toEqual([':ping', '{:forwarded, :ping}'])
        for (const broadcast of ['broadcast', 'broadcast!']) {
          expect(await theirs(`${broadcast}("${TOPIC}", :pong)`)).toBe(':ok')
          for (const subscription of ours) expect(await next(subscription)).toBe(atom('pong'))
          expect([await received(elixir), await received(elixir)].sort()).toEqual([':pong', '{:forwarded, :pong}'])
        }
      })

      it('broadcasts from any process, through whichever group that process uses', async () => {
        const subscription = pubsub.subscribe(TOPIC)
        await elixir.eval(`
          for n <- 1..200 do
            Task.async(fn -> Phoenix.PubSub.broadcast(${name}, "${TOPIC}", {n, :erlang.phash2(self(), ${poolSize})}) end)
          end |> Task.await_many()`)
        const messages: [number, number][] = []
        for (let i = 0; i < 200; i++)
          messages.push([...((await next(subscription)) as Iterable<Term>)] as [number, number])
        expect(messages.map(([n]) => n).sort((a, b) => a - b)).toEqual(Array.from({ length: 200 }, (_, i) => i + 1))
        expect(new Set(messages.map(([, group]) => group)).size).toBe(poolSize)
      })

      it('does not broadcast to subscribers of other topics', async () => {
        const other = pubsub.subscribe('unknown')
        await theirs('subscribe("unknown")')
        const several = Array.from({ length: 10 }, () => pubsub.subscribe(TOPIC))
        pubsub.broadcast(TOPIC, PING)
        pubsub.broadcast('unknown', END)
        expect(await next(other)).toBe(END)
        expect(await received(elixir)).toBe(':end')
        await theirs(`broadcast("${TOPIC}", :pong)`)
        await theirs('broadcast("unknown", :end)')
        expect(await next(other)).toBe(END)
        expect(await received(elixir)).toBe(':end')
        for (const subscription of several) {
          expect([await next(subscription), await next(subscription)]).toEqual([PING, atom('pong')])
        }
      })

      it('broadcasts from a subscriber to all others', async () => {
        const self = await openProcess(node)
        pubsub.subscribe(TOPIC, { to: self.pid })
        const [one, two] = [pubsub.subscribe(TOPIC), pubsub.subscribe(TOPIC)]
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.broadcastFrom(self.pid, TOPIC, atom('from self'))
        pubsub.broadcastFrom(one, TOPIC, atom('from one'))
        expect(await self.receive()).toBe(atom('from one'))
        expect(await next(one)).toBe(atom('from self'))
        expect([await next(two), await next(two)]).toEqual([atom('from self'), atom('from one')])
        expect([await received(elixir), await received(elixir)]).toEqual([':"from self"', ':"from one"'])
        for (const broadcast of ['broadcast_from', 'broadcast_from!']) {
          expect(await theirs(`${broadcast}(self(), "${TOPIC}", :theirs)`)).toBe(':ok')
          for (const subscription of [one, two]) expect(await next(subscription)).toBe(atom('theirs'))
          expect(await self.receive()).toBe(atom('theirs'))
        }
      })

      it('unsubscribes from a topic without subscribers', async () => {
        expect(pubsub.unsubscribe(TOPIC)).toBe(0)
        expect(await theirs(`unsubscribe("${TOPIC}")`)).toBe(':ok')
        const subscription = pubsub.subscribe(TOPIC)
        subscription.close()
        subscription.close()
        expect(pubsub.unsubscribe(TOPIC)).toBe(0)
      })

      it('broadcasts directly to a node', async () => {
        const subscription = pubsub.subscribe(TOPIC)
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.directBroadcast(node.name, TOPIC, atom('here'))
        pubsub.directBroadcast(elixir.name, TOPIC, atom('there'))
        expect(await next(subscription)).toBe(atom('here'))
        expect(await received(elixir)).toBe(':there')
        for (const broadcast of ['direct_broadcast', 'direct_broadcast!']) {
          const call = `Phoenix.PubSub.${broadcast}(:"${node.name}", ${name}, "${TOPIC}", :direct)`
          expect(await elixir.eval(call)).toBe(':ok')
          expect(await next(subscription)).toBe(atom('direct'))
        }
      })

      it('broadcasts directly to an unknown node', async () => {
        const subscription = pubsub.subscribe(TOPIC)
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.directBroadcast('IDONTKNOW@127.0.0.1', TOPIC, PING)
        pubsub.broadcast(TOPIC, END)
        expect(await next(subscription)).toBe(END)
        expect(await received(elixir)).toBe(':end')
        expect(node.nodes('known')).toEqual([elixir.name])
      })

      it('broadcasts locally', async () => {
        const subscription = pubsub.subscribe(TOPIC)
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.localBroadcast(TOPIC, PING)
        pubsub.broadcast(TOPIC, END)
        expect([await next(subscription), await next(subscription)]).toEqual([PING, END])
        expect(await received(elixir)).toBe(':end')
        expect(await theirs(`local_broadcast("${TOPIC}", :pong)`)).toBe(':ok')
        await theirs(`broadcast("${TOPIC}", :end)`)
        expect([await received(elixir), await received(elixir)]).toEqual([':pong', ':end'])
        expect(await next(subscription)).toBe(END)
      })

      it('broadcasts locally from a subscriber to all others', async () => {
        const self = await openProcess(node)
        pubsub.subscribe(TOPIC, { to: self.pid })
        const [one, two] = [pubsub.subscribe(TOPIC), pubsub.subscribe(TOPIC)]
        await theirs(`subscribe("${TOPIC}")`)
        pubsub.localBroadcastFrom(self.pid, TOPIC, atom('from self'))
        pubsub.localBroadcastFrom(one, TOPIC, atom('from one'))
        pubsub.broadcast(TOPIC, END)
        expect([await self.receive(), await self.receive()]).toEqual([atom('from one'), END])
        expect([await next(one), await next(one)]).toEqual([atom('from self'), END])
        expect([await next(two), await next(two), await next(two)]).toEqual([atom('from self'), atom('from one'), END])
        expect(await received(elixir)).toBe(':end')
      })

      it('supports custom dispatchers, which receive the metadata of each subscription', async () => {
        const plain = pubsub.subscribe(TOPIC)
        const special = pubsub.subscribe(TOPIC, { metadata: atom('special') })
        await theirs(`subscribe("${TOPIC}", metadata: :special)`)
        const custom = (metadata: Term, message: string) => tuple(atom('custom'), metadata, atom(message))
        /** What the Tsunagi and Elixir subscribers get from a broadcast; `undefined` means nothing. */
        const expectHere = async (message: string, from: { plain?: boolean } = {}): Promise<void> => {
          if (from.plain !== false) expect(await next(plain)).toEqual(custom(undefined, message))
          expect(await next(special)).toEqual(custom(atom('special'), message))
        }
        const expectThere = async (message: string, from = ':none'): Promise<void> =>
          expect(await received(elixir)).toBe(`{:custom, :special, ${from}, :${message}}`)

        // Theirs first: a node that has sent a dispatcher has it.
        await theirs(`broadcast("${TOPIC}", :a, CustomDispatcher)`)
        await expectHere('a')
        await expectThere('a')
        await theirs(`broadcast_from(self(), "${TOPIC}", :b, CustomDispatcher)`)
        await expectHere('b')
        expect(await received(elixir)).toMatch(/^\{:custom, :special, #PID<[\d.]+>, :b\}$/)
        await elixir.eval(`Phoenix.PubSub.direct_broadcast(:"${node.name}", ${name}, "${TOPIC}", :c, CustomDispatcher)`)
        await expectHere('c')

        const options = { dispatcher: 'Elixir.CustomDispatcher' }
        pubsub.broadcast(TOPIC, atom('d'), options)
        await expectHere('d')
        await expectThere('d')
        pubsub.broadcastFrom(plain, TOPIC, atom('e'), options)
        await expectHere('e', { plain: false })
        await expectThere('e')
        pubsub.localBroadcast(TOPIC, atom('f'), options)
        await expectHere('f')
        pubsub.localBroadcastFrom(plain, TOPIC, atom('g'), options)
        await expectHere('g', { plain: false })
        pubsub.directBroadcast(elixir.name, TOPIC, atom('h'), options)
        await expectThere('h')
      })
    })

    it.each([0, 1])('is ready for %i nodes only once Phoenix has processed its membership', async (nodes) => {
      await startPubSub(elixir, name)
      // An open scope already knows Phoenix's members, so only the join is outstanding.
      await using earlier = (await openPubSub(elixir, node, `Earlier${name}`)).pubsub
      await earlier.ready()
      // The scope is suspended at a level below `sys`, so that it handles no message at all.
      await elixir.eval(':erlang.suspend_process(Process.whereis(Phoenix.PubSub))')
      await using opened = node.pubsub(name)
      const stream = opened.subscribe(TOPIC)
      const early = await opened.ready({ nodes, timeout: 200 }).catch((error) => error.code)
      await elixir.eval(':erlang.resume_process(Process.whereis(Phoenix.PubSub))')
      expect(early).toBe('ERR_TIMEOUT')

      await opened.ready({ nodes })
      await theirs(`broadcast("${TOPIC}", :ping)`)
      expect(await next(stream)).toBe(PING)
    })

    describe('pool size', () => {
      afterEach(async () => {
        await pubsub?.close()
      })

      it('listens on the configured number of groups, regardless of other partitioning on the Elixir node', async () => {
        pubsub = node.pubsub(name, { engine: mesh({ poolSize: 4 }) })
        await startPubSub(elixir, name, { poolSize: 4, registrySize: 2 })
        await meet(pubsub, elixir)
        const groups = await members(elixir, name, node.name)
        const adapter = `Elixir.${name}.Adapter`
        expect(groups).toEqual([adapter, ...[1, 2, 3, 4].map((n) => `${adapter}_${n}`)])
      })

      it('requires a name', () => {
        expect(() => node.pubsub('')).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
      })

      it('does not broadcast to more groups than it listens on', () => {
        expect(() => mesh({ poolSize: 1, broadcastPoolSize: 2 })).toThrow(
          expect.objectContaining({
            code: 'ERR_INVALID_OPTION',
            message: expect.stringContaining('broadcastPoolSize'),
          }),
        )
      })
    })
  },
  { library: 'phoenix_pubsub' },
)
