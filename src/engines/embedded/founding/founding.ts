import { randomUUID } from 'node:crypto'
import type { Timer } from '../../../base/clock.ts'
import { errorMessage } from '../../../base/errors.ts'
import { getOrAdd } from '../../../base/maps.ts'
import { hasCertainlyExited, PROCESS_FEATURE, processState, workerThreadId } from '../../../base/os-process.ts'
import type { ServiceProcess } from '../../../erlang/process/service-process.ts'
import { atom, type Term } from '../../../erlang/term/index.ts'
import { internalsOf, notifyPeer } from '../../../node/internals.ts'
import type { LocalNode } from '../../../node/local-node.ts'
import type { NodeInternals } from '../../../node/node-internals.ts'
import type { StorePlacements } from '../../../store/engine/placement.ts'
import { Backing, type BackingView } from './backing.ts'
import { fingerprintData } from './data-fingerprints.ts'
import { type CandidateFacts, FOUNDING, type FoundingMessage, packFounding, unpackFounding } from './messages.ts'
import { answerRecovery, type Recoverable } from './recovery.ts'

/** An open store, as its engine describes it. */
export interface Founder extends Recoverable {
  /**
   * An opening store answers later, and a founded one backs nobody. The store must have greeted its peers before it is
   * `unfounded`, so that a candidate learns of this copy's data before it gets its backing. Only a cache may return
   * from `founded` to `unfounded`.
   */
  readonly state: 'opening' | 'unfounded' | 'founded'
  /** False for a guest, and while the replica or the disk objects. */
  readonly isCandidate: boolean
  /** Why this node must back no candidate: it sees data that its greeting does not describe. */
  readonly obstacle?: string | undefined
  readonly isCache: boolean
  readonly isDurable: boolean
  readonly members: readonly string[] | undefined
  /** A Unix time in milliseconds. */
  readonly openedAt: number
  /** Called once every required node backs this one, possibly from within {@link Founding.update}. */
  found(): void
}

/** An open store's part in founding. */
export interface Founding {
  /** Call it on every tick while the store is not founded, and whenever `state` or `isCandidate` may have changed. */
  update(): void
  /** Why the store cannot be founded, and the remedy. Undefined while a normal start merely needs a moment. */
  readonly problem: string | undefined
  /** Releases this node's backers. Call it once the store can acknowledge no more writes. Idempotent. */
  close(): void
}

interface OpenStore {
  readonly founder: Founder
  /** Since when the store has been unfounded, on the node's clock. */
  unfoundedAt: number | undefined
  wasFounded: boolean
  /** Why this node may have missed the store at the last update. It also explains the wait of a node that cannot found. */
  doubt: string | undefined
}

interface StoreEntry {
  readonly backing: Backing<CandidateFacts>
  open: OpenStore | undefined
  /** The OS process of the run that this node backs, if it is visible from here. */
  pledged: { readonly run: string; readonly process: string | undefined } | undefined
}

/** Every start has doubts at first, and they deserve no alarm. */
const NORMAL_START_MS = 2000
/** Discovery has no event for each of its answers, so a starting store polls it more often than it ticks. */
const DOUBT_POLL_MS = 10
/** How many stores a node remembers on behalf of its peers. */
const MAX_STORES = 10_000
const RECOVER =
  'If no other node has the data, or those that have it are gone for good, run `tsunagi store recover NODE` once'

/** Begins the run of every node that this copy of the module serves. */
const RUN_PREFIX = `${randomUUID()}/`
const activeRuns = new Set<string>()
const services = new WeakMap<NodeInternals, FoundingService>()

/** Returns a node's founding service, which the first call starts. @throws TsunagiError `ERR_CLOSED` */
export function foundingOf(host: LocalNode): FoundingService {
  const internals = internalsOf(host)
  return getOrAdd(services, internals, () => new FoundingService(internals))
}

/** Connects each store's {@link Backing} to the node. It also answers for the stores that the node has not opened. */
export class FoundingService {
  placements: Pick<StorePlacements, 'locate' | 'ownOptions'> = { ownOptions: () => [], locate: () => ({}) }
  readonly #internals: NodeInternals
  readonly #process: ServiceProcess
  readonly #run = RUN_PREFIX + randomUUID()
  readonly #stores = new Map<string, StoreEntry>()
  /** The connected nodes that share data with this one. */
  readonly #peers = new Set<string>()
  #attempts = 0
  #poll: Timer | undefined

  constructor(internals: NodeInternals) {
    this.#internals = internals
    this.#process = internals.serve(FOUNDING.name, { binaries: 'bytes' }, (message, peer) => {
      if (peer !== undefined && this.#peers.has(peer.name)) this.#receive(peer.name, message)
    })
    this.#process.callHandler = (request) => {
      const founders = [...this.#stores.values()].flatMap(({ open }) => open?.founder ?? [])
      return answerRecovery(request, founders)
    }
    activeRuns.add(this.#run)
    internals.followCluster({
      joined: ({ name }) => this.#peerChanged(name, 'connected'),
      left: ({ name }) => this.#peerChanged(name, 'disconnected'),
    })
  }

  /** Adds a store that is being opened. Nothing happens before its first `update`, or a message from a peer. */
  join(store: string, founder: Founder): Founding {
    const entry = this.#entry(store)
    const open: OpenStore = { founder, unfoundedAt: undefined, wasFounded: false, doubt: undefined }
    const findProblem = (): string | undefined => (entry.open === open ? this.#problem(entry.backing, open) : undefined)
    entry.open = open
    return {
      update: () => {
        if (entry.open === open) this.#advance(store, entry)
      },
      get problem() {
        return findProblem()
      },
      close: () => {
        if (entry.open !== open) return
        entry.open = undefined
        this.#advance(store, entry)
      },
    }
  }

  /** Call it when the node and its stores have closed. To the other nodes in this process, that proves its exit. */
  close(): void {
    activeRuns.delete(this.#run)
    this.#poll?.cancel()
  }

  #entry(store: string): StoreEntry {
    return getOrAdd(this.#stores, store, () => ({
      backing: new Backing(this.#internals.self.name, this.#run, () => ++this.#attempts),
      open: undefined,
      pledged: undefined,
    }))
  }

  #receive(peer: string, term: Term): void {
    const { store, message } = unpackFounding(term) ?? {}
    if (store === undefined || message === undefined) return
    if (message.kind === 'ask' && this.#stores.size >= MAX_STORES && !this.#stores.has(store)) {
      this.#send(peer, store, { kind: 'refuse', reason: `already knows ${MAX_STORES} stores` })
      return
    }

    const entry = this.#entry(store)
    entry.backing.receive(peer, message)
    this.#advance(store, entry)
  }

  #peerChanged(peer: string, event: 'connected' | 'disconnected'): void {
    this.#peers[event === 'connected' ? 'add' : 'delete'](peer)
    for (const { backing } of this.#stores.values()) backing[event](peer)
    // Other observers must hear of the peer first. The mesh may redial it, and a store must greet it.
    this.#pollAfter(0)
  }

  #pollAfter(delayMs: number): void {
    if (this.#stores.size === 0 || !activeRuns.has(this.#run) || (delayMs > 0 && this.#poll !== undefined)) return
    this.#poll?.cancel()
    this.#poll = this.#internals.clock.after(delayMs, () => {
      this.#poll = undefined
      for (const [store, entry] of [...this.#stores]) this.#advance(store, entry)
    })
  }

  #advance(store: string, entry: StoreEntry): void {
    const { backing, open } = entry
    const now = this.#internals.clock.now()
    if (open !== undefined) this.#observe(open, now)
    if (this.#hasPledgeEnded(entry)) backing.pledgeEnded()

    const hasWon = backing.advance(this.#view(store, open), now)
    this.#notePledge(entry)
    for (const { to, message } of backing.outbox.splice(0)) this.#send(to, store, message)
    if (open === undefined && backing.isIdle) this.#stores.delete(store)
    if (hasWon) open?.founder.found()
  }

  #observe(open: OpenStore, now: number): void {
    const { state } = open.founder
    open.wasFounded ||= state === 'founded'
    open.unfoundedAt = state === 'unfounded' ? (open.unfoundedAt ?? now) : undefined
    open.doubt = state === 'unfounded' ? this.#doubt(open) : undefined
    if (open.doubt !== undefined && now - (open.unfoundedAt ?? now) < NORMAL_START_MS) this.#pollAfter(DOUBT_POLL_MS)
  }

  #doubt({ founder: { isCache, isDurable, members }, wasFounded }: OpenStore): string | undefined {
    const { initialDiscovery, self } = this.#internals
    if (members === undefined) return initialDiscovery.foundingDoubt(wasFounded, isDurable && !isCache)

    // Every candidate needs the same members, so it does not matter which other nodes discovery has missed.
    const absent = members.filter((name) => name !== self.name && !this.#peers.has(name))
    if (absent.length === 0) return undefined
    return `a new store needs all of its \`members\`, and this node is not connected to ${absent.join(', ')}`
  }

  #view(store: string, open: OpenStore | undefined): BackingView<CandidateFacts> {
    const founder = open?.founder
    return {
      state: founder?.state ?? 'unopened',
      mayRun: founder?.isCandidate === true && founder.obstacle === undefined && open?.doubt === undefined,
      backers: [...this.#peers],
      candidate: () => this.#describe(store, founder as Founder),
      objection: (candidate) =>
        founder === undefined
          ? this.#objection(store, candidate)
          : founder.obstacle && `may have the store's data: ${founder.obstacle}`,
    }
  }

  #describe(store: string, { isCache, openedAt }: Founder): CandidateFacts {
    const options = this.placements.ownOptions(store)
    const { directory } = this.placements.locate(store, options)
    const facts = { openedAt, isCache, options, thread: workerThreadId() }
    try {
      return { ...facts, data: directory === undefined ? [] : fingerprintData(directory) }
    } catch {
      // A backer with data then refuses, and the store reports the state of its disk.
      return { ...facts, data: [] }
    }
  }

  /** Why this node must not back a store that is not open on its embedded engine. */
  #objection(store: string, { data, options }: CandidateFacts): string | undefined {
    const { directory, server } = this.placements.locate(store, options)
    if (server !== undefined)
      return `keeps the store on ${server}. Give all nodes the same \`stores\` option or TSUNAGI_STORE`
    if (directory === undefined) return undefined

    try {
      if (fingerprintData(directory).every((fingerprint) => data.includes(fingerprint))) return undefined
      return `has the store's data in ${directory}, but has not opened the store. Open it there`
    } catch (error) {
      return `cannot check whether it has the store's data: ${errorMessage(error)}`
    }
  }

  /** Cloned machines have the same system id, so a process must be seen while it is known to run. */
  #notePledge(entry: StoreEntry): void {
    const { pledge } = entry.backing
    if (pledge === undefined || pledge.ballot.run === entry.pledged?.run) return
    const identity = this.#internals.linkTo(atom(pledge.node))?.featureValue(PROCESS_FEATURE)
    const isVisible = identity !== undefined && processState(identity) === 'running'
    entry.pledged = { run: pledge.ballot.run, process: isVisible ? identity : undefined }
  }

  #hasPledgeEnded({ backing: { pledge }, pledged }: StoreEntry): boolean {
    if (pledge === undefined || pledged === undefined) return false
    if (pledged.run.startsWith(RUN_PREFIX)) return !activeRuns.has(pledged.run)
    const { process } = pledged
    if (process === undefined) return false
    return processState(process) === 'exited' || hasCertainlyExited(process, pledge.candidate.thread)
  }

  #problem(backing: Backing<CandidateFacts>, { doubt, founder, unfoundedAt }: OpenStore): string | undefined {
    if (founder.state !== 'unfounded' || unfoundedAt === undefined) return undefined
    if (this.#internals.clock.now() - unfoundedAt < NORMAL_START_MS) return undefined

    // A recovery would refuse too, until the obstacle is gone.
    if (founder.obstacle !== undefined) return `it cannot be created: ${founder.obstacle}`

    if (doubt !== undefined && this.#internals.initialDiscovery.bootstrap.isAbandoned) {
      return 'it cannot be created, because this node is shutting down. Open the store before leave()'
    }

    // A slow start needs no recovery, and only the candidate knows whether anything blocks it.
    const candidate = backing.activeCandidate
    if (candidate !== undefined && doubt === undefined) {
      return `${candidate} is still creating it. If that takes long, the log of that node says why`
    }

    const cause = doubt ?? this.#awaited(backing, founder)
    return cause && `it cannot be created, because another node may have it: ${cause}. ${RECOVER}`
  }

  #awaited(backing: Backing<CandidateFacts>, { isCandidate }: Founder): string | undefined {
    const answers = isCandidate ? [...backing.answers] : []
    const refusal = answers.find(([, { kind }]) => kind === 'refuse')
    if (refusal !== undefined) return `${refusal[0]} ${refusal[1].reason}`
    if (backing.pledge !== undefined) return `this node ${backing.reason}`

    const missing = isCandidate ? [...this.#peers].find((peer) => !backing.isBackedBy(peer)) : undefined
    return missing && `${missing} ${backing.answers.get(missing)?.reason ?? 'has not answered'}`
  }

  #send(to: string, store: string, message: FoundingMessage): void {
    notifyPeer(this.#internals, this.#process.pid, to, FOUNDING, packFounding(store, message))
  }
}
