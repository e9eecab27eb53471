import { defaultLimits, type Limits } from '../../../src/base/limits.ts'
import type { Carrier } from '../../../src/erlang/link/carrier.ts'
import type { SignalHandler, SignalReceiver, SpawnRequest } from '../../../src/erlang/link/control-reader.ts'
import { DFLAG, ourFlags } from '../../../src/erlang/link/flags.ts'
import { Link, type LinkDownReason, type LinkOptions } from '../../../src/erlang/link/link.ts'
import { type MemoryCable, type MemoryOptions, memoryCarriers } from '../../../src/erlang/link/memory.ts'
import { type Atom, type DecodeOptions, Pid, type Reference, type Term } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A signal recorded by a {@link Recorder}: its name, then its arguments. */
export type Noted = readonly unknown[]

/** Records every signal in order, and wakes tests that wait for one. */
export class Recorder implements SignalHandler {
  readonly noted: Noted[] = []
  /** The decode options of message receivers. */
  terms: DecodeOptions | undefined
  /** Returns whether a name is registered. Messages to other names are not recorded. */
  knows: (to: unknown) => boolean = () => true
  #wake: (() => void) | undefined

  /** Resolves to all signals once there are that many. */
  async count(count: number): Promise<Noted[]> {
    while (this.noted.length < count) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    return this.noted
  }

  #note(...signal: Noted): void {
    this.noted.push(signal)
    this.#wake?.()
  }

  #receiver(kind: string, to: unknown): SignalReceiver | undefined {
    if (!this.knows(to)) return undefined
    return { terms: this.terms, deliver: (message: Term, bytes: number) => this.#note(kind, to, message, bytes) }
  }

  receiverByName(name: Atom): SignalReceiver | undefined {
    return this.#receiver('name', name.name)
  }

  receiverByPid(id: number, serial: number, creation: number): SignalReceiver | undefined {
    return this.#receiver('pid', `${id}.${serial}.${creation}`)
  }

  receiverByAlias(alias: Reference): SignalReceiver | undefined {
    return this.#receiver('alias', alias.key)
  }

  link(from: Pid, to: Pid): void {
    this.#note('link', from, to)
  }

  unlink(id: number | bigint | undefined, from: Pid, to: Pid): void {
    this.#note('unlink', id, from, to)
  }

  unlinkAck(id: number | bigint, from: Pid, to: Pid): void {
    this.#note('unlinkAck', id, from, to)
  }

  exit(from: Pid, to: Pid, reason: Term): void {
    this.#note('exit', from, to, reason)
  }

  exit2(from: Pid, to: Pid, reason: Term): void {
    this.#note('exit2', from, to, reason)
  }

  monitor(from: Pid, target: Pid | Atom, ref: Reference): void {
    this.#note('monitor', from, target, ref)
  }

  demonitor(from: Pid, target: Pid | Atom, ref: Reference): void {
    this.#note('demonitor', from, target, ref)
  }

  monitorExit(from: Pid | Atom, to: Pid, ref: Reference, reason: Term): void {
    this.#note('monitorExit', from, to, ref, reason)
  }

  spawnRequest(request: SpawnRequest): void {
    this.#note('spawnRequest', request)
  }

  spawnReply(id: Reference, to: Pid, flags: number, result: Term): void {
    this.#note('spawnReply', id, to, flags, result)
  }
}

/** One end of the tested link. */
export interface End {
  readonly link: Link
  readonly received: Recorder
  readonly drained: { times: number }
  /** Resolves when the link has closed. */
  readonly down: Promise<{ reason: LinkDownReason; error: Error | undefined }>
}

export interface JoinOptions extends MemoryOptions {
  readonly flags?: bigint
  readonly limits?: Partial<Limits>
  readonly netTickTime?: number
  readonly more?: Partial<LinkOptions>
}

export const A = 'a@127.0.0.1'
export const B = 'b@127.0.0.1'

/** All framings of a link, by the common flags. */
export const framings: readonly (readonly [string, bigint])[] = [
  ['with an atom cache and fragments', ourFlags()],
  ['with an atom cache', ourFlags({ without: DFLAG.FRAGMENTS })],
  ['with fragments', ourFlags({ without: DFLAG.DIST_HDR_ATOM_CACHE })],
  ['with neither cache nor fragments', ourFlags({ without: DFLAG.DIST_HDR_ATOM_CACHE | DFLAG.FRAGMENTS })],
]

/** Creates one end of a link over a carrier, without opening it. */
export function makeEnd(carrier: Carrier, own: string, peer: string, clock: FakeClock, options: JoinOptions = {}): End {
  const { flags = ourFlags(), limits, netTickTime = Number.POSITIVE_INFINITY, more } = options
  const received = new Recorder()
  const drained = { times: 0 }
  let settle!: (how: { reason: LinkDownReason; error: Error | undefined }) => void
  const down = new Promise<{ reason: LinkDownReason; error: Error | undefined }>((resolve) => {
    settle = resolve
  })
  const link = new Link({
    established: {
      carrier,
      leftover: new Uint8Array(),
      own: { name: own, creation: 1 },
      peer: { name: peer, creation: 2, flags },
      flags,
    },
    handler: received,
    clock,
    limits: { ...defaultLimits, ...limits },
    netTickTime,
    terms: { floats: 'exact', maps: 'map', binaries: 'bytes' },
    stringKeys: false,
    ours: true,
    onDown: (reason, error) => settle({ reason, error }),
    onDrained: () => drained.times++,
    ...more,
  })
  return { link, received, drained, down }
}

/** Two open links, connected by memory carriers. */
export function join(options: JoinOptions = {}): { a: End; b: End; cable: MemoryCable; clock: FakeClock } {
  const clock = new FakeClock()
  const pair = memoryCarriers({ clock, ...options })
  const a = makeEnd(pair.a, A, B, clock, options)
  const b = makeEnd(pair.b, B, A, clock, options)
  a.link.open()
  b.link.open()
  return { a, b, cable: pair.cable, clock }
}

/** A process of `node`. */
export function pid(node: string, id: number): Pid {
  return new Pid(node, id, 0, node === A ? 1 : 2)
}

/** Runs everything that is due in this process: microtasks, ticks and deliveries of memory carriers. */
export async function settle(turns = 20): Promise<void> {
  for (let i = 0; i < turns; i++) await new Promise((resolve) => setImmediate(resolve))
}
