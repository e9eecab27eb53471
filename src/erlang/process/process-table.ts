import type { Clock } from '../../base/clock.ts'
import { Conditions } from '../../base/conditions.ts'
import { TsunagiError } from '../../base/errors.ts'
import type { Limits } from '../../base/limits.ts'
import type { Logger } from '../../base/logger.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { Atom } from '../term/atom.ts'
import { Pid } from '../term/identifiers.ts'
import type { TermOptions } from '../term/term.ts'
import type { RegisteredName } from './address.ts'
import { CallDeadlines } from './call-deadlines.ts'
import { CallDurations } from './call-durations.ts'
import type { CallTracer } from './call-trace.ts'
import { Peer, type ProcessEntry } from './peer.ts'
import { References } from './references.ts'
import { ResponseTimes } from './response-times.ts'
import type { Router } from './router.ts'
import { ChildFailureLog } from './supervisor/failures.ts'

/** Options for a {@link ProcessTable}. */
export interface TableOptions {
  readonly clock: Clock
  readonly logger: Logger
  readonly limits: Pick<Limits, 'mailboxMessages' | 'mailboxBytes' | 'peerTies'>
  /** Conversion options for application values. A process can override them. */
  readonly terms?: TermOptions
}

/** The id in a pid has 28 bits on every OTP release. After the last id, the serial is incremented. */
const PID_ID_LIMIT = 2 ** 28

/** The processes of one node, their names, the references in use, and the peers they have links or monitors with. */
export class ProcessTable {
  readonly router: Router
  readonly clock: Clock
  readonly deadlines: CallDeadlines
  readonly logger: Logger
  readonly limits: TableOptions['limits']
  readonly terms: TermOptions
  readonly names = new NameRegistry()
  /** Traces calls, if set. */
  tracer: CallTracer | undefined
  readonly responseTimes: ResponseTimes
  readonly durations: { readonly outgoing: CallDurations; readonly served: CallDurations }
  readonly references: References
  readonly failures = new ChildFailureLog()
  readonly conditions: Conditions
  readonly #processes = new ProcessSlots()
  /** The nodes with which there is a link, monitor or call. */
  readonly peers = new Map<Atom, Peer>()
  #id: number
  #serial = 0
  #ended: ProcessEntry[] = []
  #notifying = false

  /** `firstId` lets tests start close to the last id. */
  constructor(router: Router, options: TableOptions, firstId = 1) {
    this.router = router
    this.clock = options.clock
    this.deadlines = new CallDeadlines(options.clock)
    this.responseTimes = new ResponseTimes(options.clock)
    this.durations = { outgoing: new CallDurations(options.clock), served: new CallDurations(options.clock) }
    this.conditions = new Conditions(options.clock)
    this.logger = options.logger
    this.limits = options.limits
    this.terms = options.terms ?? {}
    const [secret] = crypto.getRandomValues(new Uint32Array(1)) as unknown as [number]
    this.references = new References(router.nodeAtom, router.creation, secret)
    this.#id = firstId
  }

  /** Number of live processes. */
  get size(): number {
    return this.#processes.size
  }

  get processes(): Iterable<ProcessEntry> {
    return this.#processes.values()
  }

  /** Returns a pid that no live process is using. */
  allocatePid(): Pid {
    while (!this.#processes.isFree(this.#id)) this.#advance()
    const pid = new Pid(this.router.nodeAtom, this.#id, this.#serial, this.router.creation)
    this.#advance()
    return pid
  }

  add(process: ProcessEntry): void {
    this.#processes.add(process)
  }

  /** Finds a process by the numbers in its pid. */
  at(id: number, serial: number, creation: number): ProcessEntry | undefined {
    const process = this.#processes.find(id)
    if (process === undefined || process.pid.serial !== serial || creation !== this.router.creation) return undefined
    return process
  }

  find(pid: Pid): ProcessEntry | undefined {
    if (pid.nodeAtom !== this.router.nodeAtom) return undefined
    return this.at(pid.id, pid.serial, pid.creation)
  }

  /** Finds a local process by its pid or name. */
  lookUp(address: Pid | RegisteredName): ProcessEntry | undefined {
    return address instanceof Pid ? this.find(address) : this.names.find(address.name)
  }

  /** Returns the link and monitor state for a node, creating it if necessary. */
  peer(node: Atom): Peer {
    return getOrAdd(this.peers, node, () => new Peer(node, this.router))
  }

  /**
   * Removes an exited process, then notifies the processes that are linked to it or monitor it. Any that exit as a
   * result are queued, so that a long chain of links doesn't cause deep recursion.
   */
  remove(process: ProcessEntry): void {
    this.#processes.remove(process)
    if (process.nameAtom !== undefined) this.names.release(process.nameAtom)
    this.#ended.push(process)
    if (this.#notifying) return
    this.#notifying = true
    try {
      // The array can grow during this loop.
      for (const ended of this.#ended) ended.notifyEnd()
    } finally {
      this.#ended = []
      this.#notifying = false
    }
  }

  #advance(): void {
    if (++this.#id < PID_ID_LIMIT) return
    this.#id = 1
    this.#serial++
  }
}

const INITIAL_CAPACITY = 64

/**
 * Live processes, indexed by the id in their pid, as in OTP. Ids increase monotonically. A process's slot is its id
 * modulo the number of slots, and ids whose slot is taken are skipped. Lookups therefore need no hashing or searching,
 * and no id is reused until the counter wraps around.
 */
export class ProcessSlots {
  #slots: (ProcessEntry | undefined)[] = new Array(INITIAL_CAPACITY)
  #mask = INITIAL_CAPACITY - 1
  #size = 0

  get size(): number {
    return this.#size
  }

  /** Whether the slot for this id is free. */
  isFree(id: number): boolean {
    return this.#slots[id & this.#mask] === undefined
  }

  /** Adds a process. Its slot must be free. */
  add(process: ProcessEntry): void {
    this.#slots[process.pid.id & this.#mask] = process
    // At least an eighth of the slots stays free, so that a free id is found quickly.
    if (++this.#size > this.#slots.length - this.#slots.length / 8) this.#grow()
  }

  find(id: number): ProcessEntry | undefined {
    const process = this.#slots[id & this.#mask]
    return process?.pid.id === id ? process : undefined
  }

  remove(process: ProcessEntry): void {
    this.#slots[process.pid.id & this.#mask] = undefined
    this.#size--
  }

  *values(): Generator<ProcessEntry, void, undefined> {
    for (const process of this.#slots) if (process !== undefined) yield process
  }

  /** Doubles the table. Ids in distinct slots remain in distinct slots, so there are no collisions to resolve. */
  #grow(): void {
    const capacity = this.#slots.length * 2
    const slots: (ProcessEntry | undefined)[] = new Array(capacity)
    for (const process of this.#slots) if (process !== undefined) slots[process.pid.id & (capacity - 1)] = process
    this.#slots = slots
    this.#mask = capacity - 1
  }
}

/**
 * The registered names of local processes. As in OTP, a name belongs to one process, a process has at most one name,
 * and the name is free as soon as the process has exited.
 */
export class NameRegistry {
  readonly #processes = new Map<Atom, ProcessEntry>()
  readonly #standIns = new Map<Atom, ProcessEntry>()

  get size(): number {
    return this.#processes.size
  }

  find(name: Atom): ProcessEntry | undefined {
    return this.#processes.get(name)
  }

  /** Sets a fallback receiver for messages that peers send to an unregistered name. The name remains available. */
  standIn(name: Atom, process: ProcessEntry): void {
    this.#standIns.set(name, process)
  }

  /** Returns the process that receives messages peers send to a name. */
  receiver(name: Atom): ProcessEntry | undefined {
    return this.#processes.get(name) ?? this.#standIns.get(name)
  }

  /** All names, in the order of registration. */
  list(): string[] {
    return Array.from(this.#processes.keys(), (name) => name.name)
  }

  /** @throws TsunagiError `ERR_NAME_TAKEN` if a process has this name. */
  checkFree(name: Atom): void {
    const owner = this.#processes.get(name)
    if (owner !== undefined) {
      throw new TsunagiError(
        'ERR_NAME_TAKEN',
        `the name ${name.name} is already registered for ${owner.about ?? owner.pid}`,
      )
    }
  }

  /** @throws TsunagiError `ERR_NAME_TAKEN` if the name is taken, or the process already has a name. */
  register(name: Atom, process: ProcessEntry): void {
    this.checkFree(name)
    if (process.nameAtom !== undefined) {
      throw new TsunagiError('ERR_NAME_TAKEN', `${process.pid} is already registered as ${process.nameAtom.name}`)
    }
    this.#processes.set(name, process)
    process.nameAtom = name
  }

  /** Unregisters a name. Returns false if it was not registered. */
  release(name: Atom): boolean {
    const process = this.#processes.get(name)
    if (process === undefined) return false
    this.#processes.delete(name)
    process.nameAtom = undefined
    return true
  }
}
