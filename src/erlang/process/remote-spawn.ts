import { Pid, type Reference } from '../term/identifiers.ts'
import type { DecodeOptions, Term } from '../term/term.ts'
import type { MonitorHooks, Peer } from './peer.ts'
import type { Process } from './process.ts'
import type { ProcessTable } from './process-table.ts'
import type { ReferenceUse } from './references.ts'
import { Watcher } from './watchers.ts'

/** Flags of SPAWN_REPLY. */
export const SPAWN_LINKED = 1
export const SPAWN_MONITORED = 2

/** The link and monitor that a peer requested when spawning a process. Both are set up before the process runs. */
export interface SpawnRelations extends MonitorHooks {
  readonly link: boolean
  /** The request's id, if it asked for a monitor. */
  readonly monitor: Reference | undefined
  /** Called when the process has exited. */
  readonly ended?: () => void
}

/**
 * The body of a process that is spawned for a peer. `end` terminates it with any reason, without creating an error
 * object.
 */
export type SpawnedBody = (self: Process, end: (reason: Term) => void) => unknown

/** Callbacks of a {@link RemoteSpawn}. Either `refused` or `down` is called at most once, and always last. */
export interface SpawnListener {
  /** Decoding options for the exit reason. Undefined selects the node's defaults. */
  readonly terms: DecodeOptions | undefined
  /** Called when the process has been spawned. */
  spawned?(pid: Pid): void
  /** Called if the remote node rejects the request. `reason` is an atom such as `notsup` or `system_limit`. */
  refused(reason: Term): void
  /** Called when the process exits, or when the connection to its node is lost (`noconnection`). */
  down(reason: Term): void
}

/**
 * A request to spawn a process on another node: SPAWN_REQUEST with the `monitor` option. One reference serves as both
 * the request id and the monitor. The code that creates this object sends the request.
 */
export class RemoteSpawn extends Watcher implements ReferenceUse {
  readonly ref: Reference
  readonly target: Peer
  override readonly terms: DecodeOptions | undefined
  readonly #table: ProcessTable
  readonly #from: Pid
  readonly #listener: SpawnListener
  #pid: Pid | undefined
  #monitored = false

  constructor(table: ProcessTable, from: Pid, target: Peer, listener: SpawnListener) {
    super()
    this.ref = table.references.create(this)
    this.target = target
    this.#table = table
    this.#from = from
    this.#listener = listener
    this.terms = listener.terms
    target.watch(this)
  }

  get watcher(): this {
    return this
  }

  /** Handles SPAWN_REPLY. Duplicates are ignored. */
  answered(flags: number, result: Term): void {
    if (this.#pid !== undefined) return
    if (!(result instanceof Pid) || result.nodeAtom !== this.target.node) {
      this.#forget()
      return this.#listener.refused(result)
    }
    this.#pid = result
    this.#monitored = (flags & SPAWN_MONITORED) !== 0
    this.#listener.spawned?.(result)
  }

  down(reason: Term): void {
    this.#table.references.drop(this.ref)
    this.#listener.down(reason)
  }

  /**
   * Stops waiting. A spawned process continues to run, and the monitor on it is removed: now, or when the SPAWN_REPLY
   * arrives.
   */
  abandon(): void {
    this.#forget()
    if (this.#pid === undefined || !this.#monitored) return
    this.#table.router.demonitor(this.#from, this.target.node, this.#pid, this.ref)
  }

  #forget(): void {
    this.#table.references.drop(this.ref)
    this.target.unwatch(this)
  }
}
