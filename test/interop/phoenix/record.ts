/**
 * Records what Phoenix.PubSub, Phoenix.Tracker and libcluster send to another node, so that tests can play their part
 * without them: `npm run record:phoenix`. It uses the same libraries as the tests tagged `phoenix`, and writes a file
 * per version and OTP release.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { discover, sync } from '../../../src/erlang/kernel/pg/peer-scope.ts'
import * as op from '../../../src/erlang/link/control.ts'
import {
  type Atom,
  atom,
  isAtom,
  isTuple,
  Pid,
  Reference,
  type Term,
  type Tuple,
} from '../../../src/erlang/term/index.ts'
import { tuple } from '../../../src/erlang/term/term.ts'
import { PHOENIX_PUBSUB } from '../../../src/pubsub/delivery.ts'
import { forward } from '../../../src/pubsub/embedded/messages.ts'
import { heartbeat, transferRequest } from '../../../src/pubsub/presence/messages.ts'
import { readReplica, replicaKey } from '../../../src/pubsub/presence/replicas.ts'
import type { Recording, Sent } from '../../pubsub/recordings.ts'
import { freePort, type OtpNode } from '../../support/otp.ts'
import { RawPeer } from '../../support/raw-peer.ts'
import { PLAIN, plainSignals, sendPlain } from '../../support/raw-signals.ts'
import { availableReleases, type Release, versionOf } from '../../support/releases.ts'
import { Scene } from '../../support/scene.ts'
import { loadLibrary, startPubSub } from '../support/phoenix.ts'
import { loadTracker } from '../support/tracker.ts'

const PUBSUB = 'App.PubSub'
const US = 'tsunagi@127.0.0.1'
const SECRET = 'some password'
const OTHER = replicaKey('other@127.0.0.1', 7)

type Heard = Sent & { readonly message: Tuple }

/** A node that joins a pub/sub, listens, and sends only what the script tells it to. */
class Listener {
  readonly #peer: RawPeer
  readonly #scope = new Pid(US, 1, 0, 1)
  /** Its processes by group, for pools of up to three. */
  readonly #workers = new Map(
    ['', '_1', '_2', '_3'].map((member, at) => [atom(`Elixir.${PUBSUB}.Adapter${member}`), new Pid(US, 10 + at, 0, 1)]),
  )
  /** One of their processes. */
  #worker: Term
  #read = 0

  private constructor(peer: RawPeer) {
    this.#peer = peer
  }

  static async connect(elixir: OtpNode): Promise<Listener> {
    const port = await elixir.eval(`
      {:ok, names} = :erl_epmd.names({127, 0, 0, 1})
      names |> List.keyfind(~c"phoenix", 0) |> elem(1)`)
    const node = { name: elixir.name, listening: { host: '127.0.0.1', port: Number(port) } }
    return new Listener(await RawPeer.connect(node, { name: US, flags: PLAIN, creation: 1 }))
  }

  /** The next message that `is` accepts. Other messages are skipped. */
  async next(is: (message: Tuple) => boolean): Promise<Heard> {
    return await this.#peer.receive((frames) => {
      for (const { control, payload, bytes } of plainSignals(frames.slice(this.#read))) {
        this.#read++
        const to = this.#nameOf(control)
        if (to !== undefined && isTuple(payload) && is(payload)) {
          return { to: to.name, byName: control[0] === op.REG_SEND, bytes: bytes.toString('hex'), message: payload }
        }
      }
      return undefined
    })
  }

  /** The next message of a tracker to the others. */
  async nextOfTracker(kind: string, is: (message: Tuple) => boolean = () => true): Promise<Heard> {
    return await this.next(([, , message]) => isTuple(message) && message[1] === atom(kind) && is(message))
  }

  /** Joins all groups. Resolves to the pg scope's reply to a node's first discovery request. */
  async join(): Promise<Record<'pg-sync' | 'pg-discover', Heard>> {
    sendPlain(this.#peer, tuple(op.REG_SEND, this.#scope, atom(''), PHOENIX_PUBSUB), discover(this.#scope))
    const synced = await this.next(([kind]) => kind === atom('$gen_cast'))
    const discovered = await this.next(([kind]) => kind === atom('discover'))
    const groups = (synced.message[1] as Tuple)[2] as [Atom, Pid[]][]
    this.#worker = groups.find(([group]) => this.#workers.has(group))?.[1][0]
    const own = Array.from(this.#workers, ([name, pid]) => ({ name, pids: [pid] }))
    sendPlain(this.#peer, tuple(op.SEND, atom(''), discovered.message[1] as Pid), sync(this.#scope, own))
    return { 'pg-sync': synced, 'pg-discover': discovered }
  }

  /** Broadcasts to this node only. */
  broadcast(topic: string, message: Term): void {
    sendPlain(this.#peer, tuple(op.SEND, atom(''), this.#worker), forward(topic, message, PHOENIX_PUBSUB, undefined))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#peer[Symbol.asyncDispose]()
  }

  /** The name that a message is sent to, or the group of the process. */
  #nameOf(control: Tuple): Atom | undefined {
    const to = control[0] === op.REG_SEND ? control[3] : control[2]
    if (!(to instanceof Pid)) return isAtom(to) ? to : undefined
    return to.equals(this.#scope) ? PHOENIX_PUBSUB : [...this.#workers].find(([, pid]) => pid.equals(to))?.[0]
  }
}

async function recordPubSub(elixir: OtpNode): Promise<Record<string, Heard>> {
  await loadTracker(elixir)
  await startPubSub(elixir, PUBSUB, { poolSize: 2 })
  await using listener = await Listener.connect(elixir)
  const met = await listener.join()

  const broadcast = `Phoenix.PubSub.broadcast(${PUBSUB}, "room:1", {:text, "größer", 1.0, %{list: [1, nil]}})`
  const groups = (met['pg-sync'].message[1] as Tuple)[2] as unknown[]
  const broadcasts: Record<string, Heard> = {}
  while (Object.keys(broadcasts).length < groups.length) {
    // The group depends on the process that broadcasts.
    await elixir.eval(`Task.await(Task.async(fn -> ${broadcast} end))`)
    const heard = await listener.next(([, topic]) => topic === 'room:1')
    broadcasts[`broadcast to ${heard.to}`] = heard
  }
  await elixir.eval(`Phoenix.PubSub.direct_broadcast(:"${US}", ${PUBSUB}, "room:1", :direct)`)
  const direct = await listener.next(([, topic]) => topic === 'room:1')
  return { ...met, ...broadcasts, direct, ...(await recordTracker(listener, elixir)) }
}

async function recordTracker(listener: Listener, elixir: OtpNode): Promise<Record<string, Heard>> {
  const us = replicaKey(US, 1)
  const start = async (name: string, sizes: string): Promise<void> => {
    const times = 'broadcast_period: 200, max_silent_periods: 1, down_period: 60_000, permdown_period: 120_000'
    await elixir.eval(`Spy.start(${name}, ${PUBSUB}, max_delta_sizes: ${sizes}, ${times})`)
  }
  const isEmpty = (message: Tuple): boolean => message[3] === atom('empty')
  const nextDelta = () => listener.nextOfTracker('heartbeat', (message) => !isEmpty(message))

  await start('App.Presence', '[100, 1000, 10_000]')
  const empty = await listener.nextOfTracker('heartbeat', isEmpty)
  const topic = empty.message[1] as string
  const them = (empty.message[2] as Tuple)[2] as Term
  const replica = readReplica(them) as string
  await elixir.eval(`
    Spy.track(App.Presence, :alice, "lobby", "alice", %{n: 1, ratio: 1.0, name: "Älice"})
    Spy.track(App.Presence, :bob, "lobby", {:user, 2}, %{"deep" => [1, {:a, nil}]})`)
  const joins = await nextDelta()
  await elixir.eval('Spy.update(App.Presence, :alice, "lobby", "alice", %{n: 2})')
  const update = await nextDelta()
  await elixir.eval('Spy.untrack(App.Presence, :bob, "lobby", {:user, 2})')
  const leave = await nextDelta()
  const ask = async (of: string, context: [string, number][]): Promise<Heard> => {
    listener.broadcast(of, transferRequest(new Reference(US, [1, 2, 3], 1), us, new Map(context)))
    return await listener.nextOfTracker('transfer_ack')
  }
  const delta = await ask(topic, [
    [OTHER, 0],
    [replica, 2],
  ])
  // The tracker requests a transfer from a node that is ahead of it.
  listener.broadcast(topic, heartbeat(us, undefined, new Map([[us, 5]])))
  const request = await listener.nextOfTracker('transfer_req')
  await elixir.eval('Phoenix.Tracker.graceful_permdown(App.Presence)', { apart: true })
  const permdown = await listener.nextOfTracker('graceful_permdown')

  // With deltas this small, the tracker has to send its full state.
  await start('App.Small', '[1]')
  let last = joins
  for (const key of ['one', 'two', 'three']) {
    await elixir.eval(`Spy.track(App.Small, :carol, "lobby", "${key}", %{})`)
    last = await nextDelta()
  }
  await elixir.eval('Spy.untrack(App.Small, :carol, "lobby", "two")')
  last = await nextDelta()
  const small = readReplica((last.message[2] as Tuple)[2] as Term) as string
  const all = await ask(last.message[1] as string, [
    [OTHER, 0],
    [small, 0],
  ])
  return {
    'heartbeat-empty': empty,
    'heartbeat-joins': joins,
    'heartbeat-update': update,
    'heartbeat-leave': leave,
    'transfer-delta': delta,
    'transfer-request': request,
    'transfer-all': all,
    'graceful-permdown': permdown,
  }
}

/** A libcluster heartbeat. */
async function recordGossip(elixir: OtpNode, options = ''): Promise<string> {
  const port = await freePort()
  const socket = createSocket({ type: 'udp4', reuseAddr: true })
  socket.bind(port)
  await once(socket, 'listening')
  const packet = once(socket, 'message')
  const config = `port: ${port}, broadcast_only: true, multicast_addr: "127.255.255.255"${options}`
  await elixir.eval(`
    topologies = [test: [strategy: Cluster.Strategy.Gossip, config: [${config}]]]
    {:ok, supervisor} = Cluster.Supervisor.start_link([topologies, [name: Test.Cluster]])
    Process.unlink(supervisor)`)
  const [bytes] = await packet
  await elixir.eval('Supervisor.stop(Test.Cluster)')
  socket.close()
  return bytes.toString('hex')
}

async function record(release: Release): Promise<void> {
  await using scene = await Scene.open(release)
  const elixir = await scene.elixir({ name: 'phoenix@127.0.0.1' })
  const versions = { elixir: release.elixir, otp: release.otp }
  const write = (folder: string, file: string, content: object): void => {
    const url = new URL(`../../${folder}/${file}-otp-${release.otp}.json`, import.meta.url)
    writeFileSync(url, `${JSON.stringify({ ...versions, ...content }, null, 2)}\n`)
    process.stdout.write(`${url.pathname}\n`)
  }
  const phoenix = versionOf(release, 'phoenix_pubsub')
  if (phoenix !== undefined) {
    const heard = Object.entries(await recordPubSub(elixir))
    const messages = Object.fromEntries(heard.map(([name, { message: _, ...sent }]) => [name, sent]))
    write('pubsub/recorded', `phoenix-${phoenix}`, { phoenixPubSub: phoenix, messages } satisfies Partial<Recording>)
  }
  const libcluster = versionOf(release, 'libcluster')
  if (libcluster !== undefined) {
    await loadLibrary(elixir, 'libcluster')
    const plain = await recordGossip(elixir)
    const encrypted = await recordGossip(elixir, `, secret: "${SECRET}"`)
    write('cluster/strategies/gossip/recorded', `libcluster-${libcluster}`, {
      libcluster,
      plain,
      secret: SECRET,
      encrypted,
    })
  }
}

for (const release of availableReleases()) await record(release)
