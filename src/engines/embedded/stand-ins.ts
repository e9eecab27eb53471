// An application may open a store only when a request needs it. After a deploy or a restart, no running process may then
// have it open. A *stand-in* is a replica that a node runs meanwhile, at a peer's request, so that the data is neither lost
// with the last old container nor locked up in a directory. The messages go to the process `tsunagi_stand_ins`:
//
//     {open, Store, Heartbeat, Lease, Data}   `Data` is `leaving`, or the sender's `fingerprintData` if it lacks a quorum
//     {close, Store}                          the sender's application has the store open, and it works
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { wallClock } from '../../base/timers.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import { FUNCTION_PREFIX } from '../../store/engine/function-keys.ts'
import type { StorePlacements } from '../../store/engine/placement.ts'
import { fingerprintData } from './founding/data-fingerprints.ts'

const STAND_INS = atom('tsunagi_stand_ins')
const [OPEN, CLOSE, LEAVING] = [atom('open'), atom('close'), atom('leaving')]
const MAX_STAND_INS = 1000

/** An engine without a store. */
export interface StandIn {
  /** Gives its vote to another node first. */
  close(): Promise<void>
  /** Frees the store's name at once, and resolves when its directory is free too. */
  abort(): Promise<void>
}

const services = new WeakMap<LocalNode, StandIns>()

/** Returns a node's stand-ins. The first call starts their process. @throws TsunagiError `ERR_CLOSED` */
export function standInsOf(host: LocalNode): StandIns {
  return getOrAdd(services, host, () => new StandIns(host))
}

/** Runs the stand-ins that peers ask for, and sends such requests. */
export class StandIns {
  readonly #host: LocalNode
  readonly #process: ServiceProcess
  readonly #running = new Map<string, StandIn>()
  #provider: { readonly placements: StorePlacements; open(context: EngineContext): StandIn } | undefined

  constructor(host: LocalNode) {
    const internals = internalsOf(host)
    this.#host = host
    this.#process = internals.serve(STAND_INS.name, {}, (message, peer) => {
      if (peer !== undefined && internals.clusters.isMember(peer.name) && isTuple(message))
        this.#receive(peer.name, ...message)
    })
  }

  /** Lets this node stand in from now on. */
  provide(placements: StorePlacements, open: (context: EngineContext) => StandIn): void {
    this.#provider = { placements, open }
    internalsOf(this.#host).closeFirst(async () => {
      this.#provider = undefined
      await Promise.all(Array.from(this.#running.values(), (standIn) => standIn.close()))
    })
  }

  /** Makes way for the application's own store. See {@link StandIn.abort}. */
  abort(store: string): Promise<void> | undefined {
    const standIn = this.#running.get(store)
    this.#running.delete(store)
    return standIn?.abort()
  }

  /** Asks peers to take the store from a leaving node, or else to open the directories that they have for it. */
  ask(peers: readonly string[], { name, options }: EngineContext, isLeaving: boolean): void {
    // Other nodes cannot know where their application would put a store that has its own `directory`.
    if (peers.length === 0 || this.#provider?.placements.ownOptions(name).length !== 0) return
    const data = isLeaving ? LEAVING : readFingerprints(options.directory as string)
    this.#send(peers, tuple(OPEN, name, options.heartbeat, options.lease, data))
  }

  dismiss(peers: readonly string[], store: string): void {
    this.#send(peers, tuple(CLOSE, store))
  }

  #receive(peer: string, ...[kind, store, heartbeat, lease, data]: readonly Term[]): void {
    if (typeof store !== 'string') return
    const running = this.#running.get(store)
    if (kind === CLOSE)
      void running?.close().then(() => this.#running.get(store) === running && this.#running.delete(store))
    if (kind !== OPEN || running !== undefined || this.#running.size >= MAX_STAND_INS) return

    try {
      this.#open(peer, store, { heartbeat, lease } as { heartbeat: number; lease: number }, data)
    } catch (error) {
      // The peer asks again with every heartbeat, and logs the outcome.
      internalsOf(this.#host).logger.debug(
        { store, err: error },
        `cannot stand in for store ${store}: ${errorMessage(error)}`,
      )
    }
  }

  #open(peer: string, name: string, timing: { heartbeat: number; lease: number }, data: Term): void {
    const { clock, logger, shutdown, terms } = internalsOf(this.#host)
    const { open, placements } = this.#provider ?? {}
    const { directory } = placements?.locate(name, []) ?? {}
    if (open === undefined || directory === undefined || shutdown.hasReached('intake')) return
    if (Array.isArray(data) && fingerprintData(directory).every((fingerprint) => data.includes(fingerprint))) return

    const options = placements?.assumeOptions(name, timing)
    if (options === undefined) return
    const context = { name, host: this.#host, clock, wallClock, logger, terms, options, observer: {} }
    this.#running.set(name, open({ ...context, guarded: FUNCTION_PREFIX, admit: refuseFunction }))
    logger.info(
      { store: name, node: peer },
      `store ${name} is not open here, but this node keeps a copy at the request of ${peer}`,
    )
  }

  #send(peers: readonly string[], message: Term): void {
    const internals = internalsOf(this.#host)
    for (const peer of peers.filter((name) => internals.clusters.isMember(name))) {
      try {
        internals.linkTo(atom(peer))?.send.sendToName(this.#process.pid, STAND_INS, message)
      } catch (error) {
        // A link that cannot take a message is about to close.
        if (!(error instanceof TsunagiError)) throw error
      }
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
