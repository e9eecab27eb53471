/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import type { Carrier } from '../../../src/erlang/link/carrier.ts'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import { ourFlags } from '../../../src/erlang/link/flags.ts'
import type { Decision } from '../../../src/erlang/link/handshake-config.ts'
import { Link, type LinkDownReason } from '../../../src/erlang/link/link.ts'
import { Listener } from '../../../src/erlang/link/listener.ts'
import { memoryCarriers } from '../../../src/erlang/link/memory.ts'
import { Setup } from '../../../src/erlang/link/setup.ts'
import { resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { Peers } from '../../../src/erlang/peers/peers.ts'
import type { ProcessSystem } from '../../../src/erlang/process/process-system.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'
import { makeEnd, Recorder, settle } from '../link/joined-links.ts'

const FLAGS = ourFlags()
/** The clock step, in milliseconds. */
const STEP_MS = 5

/** A simulated network with latency. */
class Network {
  readonly clock = new FakeClock()
  readonly nodes = new Map<string, { accept(carrier: Carrier): void }>()
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  /** Connects to a node. Each connection has its own latency, because packets can be lost and retransmitted. */
  async connect(name: string, signal?: AbortSignal): Promise<Carrier> {
    const latency = this.#random.pick([0, 10, 50, 100, 300])
    await this.pass(latency * 2)
    signal?.throwIfAborted()
    const { a, b, cable } = memoryCarriers({ clock: this.clock })
    if (latency > 0) cable.slow(latency)
    // Data that was written to a socket still arrives after the socket is destroyed.
    for (const end of [a, b]) end.destroy = () => end.close()
    this.nodes.get(name)?.accept(b)
    return a
  }

  pass(ms: number): Promise<void> {
    return new Promise((resolve) => void this.clock.after(ms, resolve))
  }

  async advance(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += STEP_MS) {
      this.clock.advance(STEP_MS)
      await settle(2)
    }
  }
}

/** A Tsunagi or BEAM node, and a record of its connection events. */
interface Party {
  readonly events: string[]
  readonly isUp: boolean
  connect(): void
  disconnect(): void
}

/** The connection logic of a Tsunagi node. */
class TsunagiModel implements Party {
  readonly events: string[] = []
  readonly #peers: Peers
  readonly #peer: string

  constructor(name: string, peer: string, network: Network) {
    this.#peer = peer
    const { clock } = network
    const options = { ...resolveNodeOptions({ name, logger: silentLogger }), clock }
    const handshake = { own: { name, creation: 5 }, flags: FLAGS, cookieFor: () => 'c' }
    this.#peers = new Peers(
      options,
      {
        dial: async (peerName, _port, signal, reached) => {
          const carrier = await network.connect(peerName, signal)
          reached('peer')
          const setup = new Setup({ carrier, handshake: { role: 'dialler', ...handshake, peerName }, clock, signal })
          return { established: await setup.result, ours: false }
        },
        isAccepting: (peerName) => listener.isAccepting(peerName),
        dismiss: (peerName) => listener.abortHandshakesFrom(peerName),
        link: (settings) => new Link(settings),
      },
      {
        onUp: () => void this.events.push('up'),
        onDown: (_connector, _link, reason) => void this.events.push(reason),
        onFailed: (_connector, { code }) => void this.events.push(code),
        onUnsent() {},
        onDrained() {},
        handlerFor: () => new Recorder(),
      },
    )
    this.#peers.processes = { linkDown() {} } as unknown as ProcessSystem
    const listener = new Listener({
      handshake: { role: 'acceptor', ...handshake, decide: (peerName) => this.#peers.decide(peerName) },
      clock,
      logger: silentLogger,
      onEstablished: (established) => this.#peers.accepted(established),
      onReplace: (peerName) => this.#peers.replaced(peerName),
      onAbandoned: (peerName) => this.#peers.onHandshakeAbandoned(peerName),
    })
    network.nodes.set(name, listener)
  }

  get isUp(): boolean {
    return [...this.#peers.links].length === 1
  }

  connect(): void {
    const connector = this.#peers.connector(this.#peer)
    connector.connect().catch(() => {})
    connector.want('test')
  }

  disconnect(): void {
    this.#peers.connector(this.#peer).disconnect()
  }
}

/** The other node's entry in `net_kernel`'s connection table. */
interface Entry {
  state: 'pending' | 'up' | 'up_pending'
  /** Kills the process that sets up the connection. */
  owner: AbortController
  link?: Link
}

/** A model of the connection logic in OTP's `net_kernel` and `dist_util`. */
class Beam implements Party {
  readonly events: string[] = []
  readonly #name: string
  readonly #peer: string
  readonly #network: Network
  readonly #handshake: { own: { name: string; creation: number }; flags: bigint; cookieFor: () => string }
  #entry: Entry | undefined

  constructor(name: string, peer: string, network: Network) {
    this.#name = name
    this.#peer = peer
    this.#network = network
    this.#handshake = { own: { name, creation: 5 }, flags: FLAGS, cookieFor: () => 'c' }
    network.nodes.set(name, this)
  }

  get isUp(): boolean {
    return this.#entry?.state === 'up'
  }

  connect(): void {
    if (this.#entry !== undefined) return
    const entry: Entry = { state: 'pending', owner: new AbortController() }
    this.#entry = entry
    void this.#dial(entry, entry.owner)
  }

  disconnect(): void {
    this.#entry?.link?.close('disconnect')
  }

  accept(carrier: Carrier): void {
    const owner = new AbortController()
    const { clock } = this.#network
    const decide = (): Decision => this.#acceptPending(owner)
    const setup = new Setup({
      carrier,
      handshake: { role: 'acceptor', ...this.#handshake, decide },
      clock,
      signal: owner.signal,
      onReplace: () => this.#entry?.link?.close('replaced'),
    })
    setup.result.then(
      ({ carrier }) => this.#up(owner, carrier),
      () => this.#ended(owner),
    )
  }

  /** Models `accept_pending` in OTP's net_kernel. */
  #acceptPending(owner: AbortController): Decision {
    const entry = this.#entry
    if (entry === undefined) {
      this.#entry = { state: 'pending', owner }
      return 'ok'
    }
    if (entry.state === 'up') {
      entry.state = 'up_pending'
      entry.owner = owner
      return 'alive'
    }
    // OTP closes the connection without a reply, and so does a handshake whose decision throws.
    if (entry.state === 'up_pending') throw new Error('busy')
    if (this.#name > this.#peer) return 'nok'
    const before = entry.owner
    entry.owner = owner
    before.abort('remarked')
    return 'ok_simultaneous'
  }

  async #dial(entry: Entry, owner: AbortController): Promise<void> {
    const { signal } = owner
    const stillWanted = (): boolean => entry.owner === owner
    const handshake = { role: 'dialler', ...this.#handshake, peerName: this.#peer, stillWanted } as const
    try {
      const carrier = await this.#network.connect(this.#peer, signal)
      const { clock } = this.#network
      const { carrier: ready } = await new Setup({ carrier, handshake, clock, signal }).result
      this.#up(owner, ready)
    } catch (error) {
      // Wait until the other node's dial replaces this attempt, or until the setup timer expires.
      const isRefused = error instanceof ConnectError && error.code === 'ERR_CONNECT_SIMULTANEOUS'
      if (isRefused) await this.#network.pass(7000)
      this.#ended(owner)
    }
  }

  #up(owner: AbortController, carrier: Carrier): void {
    const entry = this.#entry
    if (entry === undefined || entry.owner !== owner) return carrier.destroy()
    const onDown = (reason: LinkDownReason): void => {
      this.events.push(reason)
      if (this.#entry === entry && entry.link === link && entry.state !== 'up_pending') this.#entry = undefined
    }
    const { link } = makeEnd(carrier, this.#name, this.#peer, this.#network.clock, { more: { onDown } })
    entry.state = 'up'
    entry.link = link
    this.events.push('up')
    link.open()
  }

  #ended(owner: AbortController): void {
    const entry = this.#entry
    if (entry?.owner !== owner) return
    if (entry.state === 'up_pending') entry.state = 'up'
    else if (entry.state === 'pending') this.#entry = undefined
  }
}

type Kind = new (name: string, peer: string, network: Network) => Party

const LESSER = 'a@127.0.0.1'
const GREATER = 'b@127.0.0.1'

describe.each<[string, Kind, Kind]>([
  ['two Tsunagi nodes', TsunagiModel, TsunagiModel],
  ['a Tsunagi node and a BEAM node with a greater name', TsunagiModel, Beam],
  ['a Tsunagi node and a BEAM node with a lesser name', Beam, TsunagiModel],
])('%s', (_, First, Second) => {
  it('that dial each other end up with one stable connection, regardless of timing', async () => {
    for (let n = 0; n < 60; n++) {
      const random = new Random(seed + n)
      const network = new Network(random)
      const parties = [new First(LESSER, GREATER, network), new Second(GREATER, LESSER, network)]
      for (let round = 0; round < 2; round++) {
        for (const party of parties) {
          party.events.length = 0
          network.clock.after(random.below(600), () => party.connect())
        }
        await network.advance(4000)
        const seen = parties.map(({ events, isUp }) => ({ events, isUp }))
        const fine = { events: ['up'], isUp: true }
        expect(seen, `seed ${seed + n}, round ${round}`).toEqual([fine, fine])
        for (const party of parties) party.disconnect()
        await network.advance(1000)
      }
    }
  })
})
