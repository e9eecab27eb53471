// An application may open a store only when a request needs it. After a deploy or a restart, no running process may then
// have it open. A *stand-in* is a replica that a node runs meanwhile, at a peer's request, so that the data is neither lost
// with the last old container nor locked up in a directory. A request goes to the process `tsunagi_stand_ins`:
//
//     {Store, Heartbeat, Lease, Need}
//
// `Need` is `spare` or `leaving`, or else the sender's `fingerprintData`: see {@link Need}.
import type { Timer } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { wallClock } from '../../base/timers.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { internalsOf, notifyPeer } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { ReadinessSource } from '../../node/readiness.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { FUNCTION_PREFIX } from '../../store/engine/function-keys.ts'
import type { StorePlacements } from '../../store/engine/placement.ts'
import { fingerprintData } from './founding/data-fingerprints.ts'

const STAND_INS = atom('tsunagi_stand_ins')
const MAX_STAND_INS = 1000
/** A node that is asked this soon after its start is part of a rollout, which must not continue before it has the data. */
const STARTUP_MS = 10_000

/**
 * - `spare`: the store has too few copies.
 * - `leaving`: its last one is about to go.
 * - `data`: it has no quorum, or cannot be founded, so the nodes that have a directory for it should open that.
 */
export type Need = 'spare' | 'leaving' | 'data'

/** An engine without a store. */
export interface StandIn {
  readonly hasCaughtUp: boolean
  /** Gives its vote to another node first. */
  close(): Promise<void>
  /** Frees the store's name at once, and resolves when its directory is free too. */
  abort(): Promise<void>
}

/** A request that this node has accepted. */
interface Duty {
  /** Gives the application time to open the store itself, as it normally does at startup. */
  readonly timer: Timer
  standIn?: StandIn
  /** The node is unready while this peer is connected, and the stand-in has not caught up. */
  readonly awaitedBy: string | undefined
}

const services = new WeakMap<LocalNode, StandIns>()

/** Returns a node's stand-ins. The first call starts their process. @throws TsunagiError `ERR_CLOSED` */
export function standInsOf(host: LocalNode): StandIns {
  return getOrAdd(services, host, () => new StandIns(host))
}

/** Runs the stand-ins that peers ask for, and sends such requests. */
export class StandIns implements ReadinessSource {
  readonly description = "a copy of another node's store"
  readonly needsQuorum = false
  readonly #host: LocalNode
  readonly #process: ServiceProcess
  readonly #duties = new Map<string, Duty>()
  readonly #startedAt: number
  #provider: { readonly placements: StorePlacements; open(context: EngineContext): StandIn } | undefined

  constructor(host: LocalNode) {
    const internals = internalsOf(host)
    this.#host = host
    this.#startedAt = internals.clock.now()
    this.#process = internals.serve(STAND_INS.name, {}, (message, peer) => {
      if (peer !== undefined && internals.clusters.isMember(peer.name) && isTuple(message))
        this.#receive(peer.name, ...message)
    })
  }

  get hasCaughtUp(): boolean {
    const { clusters } = internalsOf(this.#host)
    return [...this.#duties.values()].every(
      ({ awaitedBy, standIn }) => awaitedBy === undefined || !clusters.isMember(awaitedBy) || standIn?.hasCaughtUp,
    )
  }

  /** Lets this node stand in from now on. */
  provide(placements: StorePlacements, open: (context: EngineContext) => StandIn): void {
    this.#provider = { placements, open }
    internalsOf(this.#host).closeFirst(async () => {
      this.#provider = undefined
      for (const { timer } of this.#duties.values()) timer.cancel()
      await Promise.all(Array.from(this.#duties.values(), ({ standIn }) => standIn?.close()))
    })
  }

  /** Makes way for the application's own store. See {@link StandIn.abort}. */
  abort(store: string): Promise<void> | undefined {
    const { standIn, timer } = this.#duties.get(store) ?? {}
    this.#duties.delete(store)
    timer?.cancel()
    return standIn?.abort()
  }

  ask(peers: readonly string[], { name, options }: EngineContext, need: Need): void {
    // Other nodes cannot know where their application would put a store that has its own `directory`.
    if (peers.length === 0 || this.#provider?.placements.ownOptions(name).length !== 0) return
    const term = need === 'data' ? readFingerprints(options.directory as string) : atom(need)
    const message = tuple(name, options.heartbeat, options.lease, term)
    const internals = internalsOf(this.#host)
    for (const peer of peers) {
      if (internals.clusters.isMember(peer)) notifyPeer(internals, this.#process.pid, peer, STAND_INS, message)
    }
  }

  #receive(peer: string, ...[store, heartbeat, lease, need]: readonly Term[]): void {
    const { clock, readiness } = internalsOf(this.#host)
    if (typeof store !== 'string' || typeof heartbeat !== 'number' || typeof lease !== 'number') return
    const open = (): void => this.#open(peer, store, { heartbeat, lease })

    if (!this.#duties.has(store)) {
      if (this.#duties.size >= MAX_STAND_INS || !this.#canHelp(store, need)) return
      const awaitedBy = need === atom('spare') && clock.now() - this.#startedAt < STARTUP_MS ? peer : undefined
      this.#duties.set(store, { timer: clock.after(heartbeat, open), awaitedBy })
      if (awaitedBy !== undefined) readiness.add(this)
    }
    if (need === atom('leaving')) open()
  }

  #canHelp(store: string, need: Term): boolean {
    const { directory } = this.#provider?.placements.locate(store, []) ?? {}
    if (directory === undefined || this.#host.whereis(`${store}.mesh`) !== undefined) return false
    return !Array.isArray(need) || readFingerprints(directory).some((fingerprint) => !need.includes(fingerprint))
  }

  #open(peer: string, name: string, timing: { heartbeat: number; lease: number }): void {
    const { clock, logger, shutdown, terms } = internalsOf(this.#host)
    const duty = this.#duties.get(name)
    if (duty === undefined || duty.standIn !== undefined) return
    // The new engine would otherwise abort this duty.
    void this.abort(name)
    try {
      const options = shutdown.hasReached('intake') ? undefined : this.#provider?.placements.assumeOptions(name, timing)
      if (options === undefined || this.#provider === undefined) return
      const context = { name, host: this.#host, clock, wallClock, logger, terms, options, observer: {} }
      const standIn = this.#provider.open({ ...context, guarded: FUNCTION_PREFIX, admit: refuseFunction })
      this.#duties.set(name, { ...duty, standIn })
      logger.info(
        { store: name, node: peer },
        `store ${name} is not open here, but this node keeps a copy at the request of ${peer}`,
      )
    } catch (error) {
      // The peer keeps asking, and logs the outcome.
      logger.debug({ store: name, err: error }, `cannot stand in for store ${name}: ${errorMessage(error)}`)
    }
  }
}

/** A disk that cannot be read shares no data with another node. */
function readFingerprints(directory: string): string[] {
  try {
    return fingerprintData(directory)
  } catch {
    return []
  }
}

/** Only the application's own options can allow a function. */
function refuseFunction(): never {
  throw new Error('the loader only stands in for this store, and is about to hand over. Try again')
}
