import { ChangeQueue } from '../../../../src/engines/embedded/change-queue.ts'
import type { Save } from '../../../../src/engines/embedded/disk/disk.ts'
import type { StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import { ReadIndex } from '../../../../src/engines/embedded/read-index.ts'
import type { LeaderChange, Saved } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { CacheLimits } from '../../../../src/engines/embedded/replication/log/eviction.ts'
import type { LogEntry, Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { LeaseVerdict, ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import type { SimulatedDisk } from './simulated-disk.ts'

/** Breaks a simulated cluster, to test that the checks notice it. */
export interface Mutation {
  /** Changes a message before it is sent. Undefined: the message is lost. */
  readonly tamper?: (message: ReplicaMessage, from: string, to: string) => ReplicaMessage | undefined
  /** Changes the contents of the disk that a restarted node reads. */
  readonly load?: (saved: Saved | undefined, name: string) => Saved | undefined
  /** Changes a save before it is written. */
  readonly save?: (save: PendingSave) => PendingSave
  /** Changes a new replica. */
  readonly patch?: (replica: Replica) => void
}

/** A save that has not reached the disk yet. */
export interface PendingSave extends Save {
  readonly id: number
  /** Its turn has also saved entries. A real disk writes a turn's saves together, whereas this one may write them apart. */
  readonly isWithEntries: boolean
}

/** Options of a {@link StoreSimulation}. Times are in milliseconds of simulated time. */
export interface SimulationOptions {
  readonly seed: number
  readonly names: readonly string[]
  readonly members: readonly string[] | undefined
  readonly loader: readonly string[] | undefined
  readonly durable: boolean
  /** The stores' `lag` option. Defaults to 0. */
  readonly lag?: number | undefined
  readonly mutation?: Mutation | undefined
  /** The longest time that a message takes. Default 400. */
  readonly latency?: number
  /** The maximum time until a node notices a closed connection. Defaults to 100. */
  readonly notice?: number
  /** The limits of the store. Default: none. */
  readonly cache?: CacheLimits
  /** Whether tables of any size are compared before they are transferred. Default: they never are. */
  readonly compares?: boolean
  /** Entries that a log keeps. With few of them, snapshots are needed more often. */
  readonly logEntries: number
}

/** What distinguishes one process from the others. By default, each has its own machine and the disk of its name. */
export interface ProcessOptions {
  readonly machine?: string
  /** `null` for memory. */
  readonly disk?: SimulatedDisk | null
  readonly program?: string
}

/** Receives the events of a simulation. */
export interface SimulationObserver {
  applied(process: SimulatedProcess, entry: LogEntry): void
  change(process: SimulatedProcess, change: TableChange): void
  settled(process: SimulatedProcess, request: number, outcome: Outcome, written: Uint8Array | undefined): void
  refused(process: SimulatedProcess, request: number, code: string): void
  lease(process: SimulatedProcess, request: number, verdict: LeaseVerdict): void
  leaseLost(process: SimulatedProcess, request: number): void
  /** Called before the receiver handles a message. */
  delivered(process: SimulatedProcess, from: string, message: ReplicaMessage): void
  sent(process: SimulatedProcess, to: string, message: ReplicaMessage): void
  down(process: SimulatedProcess, peer: string): void
  /** A node gives up its history. Without this method, that fails the simulation, as does a split. */
  yielded?(process: SimulatedProcess): void
  split?(process: SimulatedProcess): void
  /** Called before the first event of a process. */
  started?(process: SimulatedProcess): void
  /** Another node accepts writes; undefined: none is known. */
  leader?(process: SimulatedProcess, name: string | undefined, lost: LeaderChange['lost']): void
}

/** One run of a node, from startup to exit. */
export class SimulatedProcess {
  readonly name: string
  /** The incarnation of the store, as in its requests. */
  readonly client: string
  readonly replica: Replica
  readonly changes: ChangeQueue
  readonly reads: ReadIndex
  readonly rate: number
  readonly offset: number
  /** Set in schedules that depend on readiness or on leaving. */
  lifecycle: StoreLifecycle | undefined
  /** Undefined in memory. */
  disk: SimulatedDisk | undefined
  alive = true
  paused = false
  /** When it was last resumed, in simulated time. */
  resumedAt = Number.NEGATIVE_INFINITY
  diskFailed = false
  /** Set while the disk is stalled. `finish` completes the write that is pending. */
  diskStall: { finish?: () => void } | undefined
  request = 0
  /** Events that came while the process was paused, each with the peer whose connection it came from. */
  readonly held: { readonly run: () => void; readonly from?: string | undefined }[] = []
  /** The process pauses in the middle of a turn, once it has sent this many more messages. */
  sendsUntilPause = Number.POSITIVE_INFINITY
  flushing = false
  /** Increases each time the next regular tick is scheduled. Only the latest schedule fires. */
  ticks = 0
  saves: PendingSave[] = []
  saving = false

  constructor(
    name: string,
    client: string,
    replica: Replica,
    rate: number,
    offset: number,
    observer: SimulationObserver,
  ) {
    this.changes = new ChangeQueue((change) => observer.change(this, change))
    this.reads = new ReadIndex(replica, (to, message) => replica.send(to, message))
    this.name = name
    this.client = client
    this.replica = replica
    this.rate = rate
    this.offset = offset
  }
}
