import type { Save } from '../../../../src/engines/embedded/disk/disk.ts'
import { type LifecycleHost, StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { Increment, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import type { Durability } from '../../../../src/store/engine/engine.ts'
import type { SimulatedFounding } from './founding.ts'
import { describeOperation, describeOutcome } from './notation.ts'
import type { SimulatedDisk } from './simulated-disk.ts'

const LEAVE_DEADLINE_MS = 25_000
/** How late the ticks of a busy node are. */
const BUSY_DELAY_MS = 60
const WALL_OFFSET_MS = 1_700_000_000_000

export interface NodeOptions {
  readonly members: readonly string[] | undefined
  readonly loader: readonly string[] | undefined
  /** The number of entries that the log keeps. */
  readonly logEntries: number
  /** Whether tables are compared before they are transferred, as large tables are. */
  readonly compares: boolean
  readonly disk: SimulatedDisk | undefined
  /** 1 for the node's first process, 2 for the next, and so on. */
  readonly life: number
}

/** What a {@link ScriptedNode} needs from its cluster. */
interface Surroundings {
  readonly now: number
  send(from: string, to: string, message: ReplicaMessage): void
  /** @param isRoutine whether a quiet command omits the event */
  report(node: string, text: string, isRoutine?: boolean): void
  readonly founding: SimulatedFounding
  pausedPeersOf(node: string): string[]
}

/** A replica also checks its election timeout after each message. A script that holds back a node's timers holds that too. */
class ScriptedReplica extends Replica {
  hasOverdueTimers = false

  constructor(options: Replica['options']) {
    super(options)
    const startIfDue = this.election.startIfDue.bind(this.election)
    this.election.startIfDue = () => (this.hasOverdueTimers ? undefined : startIfDue())
  }
}

/** One process of a `ScriptedCluster`: a real replica and lifecycle, with the engine's part in executing actions. */
export class ScriptedNode {
  readonly name: string
  readonly options: NodeOptions
  readonly replica: ScriptedReplica
  isPaused = false
  isBusy = false
  /** The deadline of a node that is leaving. */
  leavesAt: number | undefined
  readonly #cluster: Surroundings
  readonly #lifecycle: StoreLifecycle
  /** The description of each request, whose number is its position plus one. */
  readonly #requests: string[] = []
  #tickAt: number
  #wakeTimes: number[] = []
  /** The saves that a stalled disk has not completed. Undefined unless it is stalled. */
  #stalled: (Save & { readonly id: number })[] | undefined

  constructor(name: string, options: NodeOptions, cluster: Surroundings) {
    this.name = name
    this.options = options
    this.#cluster = cluster
    this.#tickAt = cluster.now
    this.replica = this.#createReplica()

    const saved = options.disk?.load()
    if (saved !== undefined) this.replica.lineage.restore(saved)
    this.replica.actions = []

    const log = (_data: object, message?: string): void => cluster.report(name, `logs "${message}"`)
    const host: LifecycleHost = {
      name: 'app',
      options: { directory: options.disk && `/data/${name}` },
      logger: { warn: log, error: log },
      peers: { isStaying: () => true, siblings: [] },
      changes: { isEmpty: true },
      openQuestions: () => cluster.pausedPeersOf(name).map((subject) => ({ kind: 'greeting', subject })),
    }
    this.#lifecycle = new StoreLifecycle(this.replica, host, cluster.now)
    this.#lifecycle.opened(cluster.now)
  }

  #createReplica(): ScriptedReplica {
    const { compares, disk, life, loader, logEntries, members } = this.options
    return new ScriptedReplica({
      self: this.name,
      client: `${this.name}#${life}`,
      members,
      profile: { machine: this.name, user: this.name, program: 'app' },
      openedAt: WALL_OFFSET_MS + this.#cluster.now,
      isGuest: false,
      loader,
      heartbeat: 1000,
      lease: 5000,
      wallOffset: () => WALL_OFFSET_MS,
      durable: disk !== undefined,
      bounds: { entries: logEntries, bytes: 1 << 30 },
      limits: { requests: 1000, requestBytes: 1 << 30, leases: 1000 },
      minComparedBytes: compares ? 0 : Number.POSITIVE_INFINITY,
      reader: { read: (bytes) => decode(bytes) },
    })
  }

  get isClosed(): boolean {
    return this.#lifecycle.phase === 'closed'
  }

  /** When the next timer is due. */
  get dueAt(): number {
    return Math.min(this.#tickAt, ...this.#wakeTimes)
  }

  fireTimers(): void {
    const { now } = this.#cluster
    this.#wakeTimes = this.#wakeTimes.filter((at) => at > now)
    this.#lifecycle.tick(now)
    if (this.#tickAt > now) return

    const delay = this.replica.ticks.tick(now, false, this.replica.acceptsWrites)
    this.#tickAt = now + delay + (this.isBusy ? BUSY_DELAY_MS : 0)
  }

  submit(operation: Operation | Increment, durability: Durability): void {
    const request = this.#requests.push(describeOperation(operation))
    this.replica.requests.submit(request, operation, { durability })
  }

  stallDisk(): void {
    this.#stalled = []
  }

  failDisk(): void {
    this.#stalled = undefined
    this.replica.diskFailed(this.#cluster.now)
  }

  repairDisk(): void {
    const saves = this.#stalled ?? []
    this.#stalled = undefined
    for (const save of saves) this.#save(save)
    if (!this.replica.persistence.isWorking) this.replica.saveSnapshot(this.#cluster.now)
  }

  /** Starts the handover. The store keeps working until it is closed. */
  leave(deadlineMs = LEAVE_DEADLINE_MS): void {
    this.leavesAt = this.#cluster.now + deadlineMs
    this.#lifecycle.handOver(deadlineMs)
  }

  close(): void {
    this.#lifecycle.close(this.#cluster.now, (this.leavesAt ?? 0) - this.#cluster.now)
  }

  /** Ends a turn of the event loop, and runs more turns until the replica has nothing left to do. */
  endTurn(): void {
    const { now } = this.#cluster
    this.replica.hasOverdueTimers = this.dueAt < now
    let hasSaved: boolean
    do {
      if (this.#lifecycle.phase === 'leaving') this.#lifecycle.handOver((this.leavesAt as number) - now)
      this.#lifecycle.advance(now)
      this.#cluster.founding.offer(this.replica, now)
      this.replica.flush(now)
      if (this.isClosed) this.replica.close()

      const actions = this.replica.actions.splice(0)
      for (const action of actions) this.#execute(action)
      hasSaved = actions.some(({ kind }) => kind === 'save')
    } while (!this.isClosed && (hasSaved || this.replica.busy))
  }

  #execute(action: ReplicaAction): void {
    const report = (text: string, isRoutine?: boolean): void => this.#cluster.report(this.name, text, isRoutine)
    switch (action.kind) {
      case 'send':
        return this.#cluster.send(this.name, action.to, action.message)
      case 'save':
        return this.#save({ ...action, entries: [...action.entries] })
      case 'wake':
        return void this.#wakeTimes.push(this.#cluster.now + action.delay)
      case 'settled':
        return report(`${this.#requests[action.request - 1]} ${describeOutcome(action)}`)
      case 'refused':
        return report(`${this.#requests[action.request - 1]} fails with ${action.code}`)
      case 'founded':
        return report('founds the store')
      case 'leader':
        if (action.name === undefined) return report(`has no leader (${action.lost?.reason})`, true)
        return report(action.name === this.name ? 'leads' : `follows ${action.name}`, true)
      case 'incompatible':
        return report(`excludes ${action.peer}: ${action.reason}`)
      case 'yielded':
        return report(`yields to ${action.leader}`)
      case 'split':
        return report(`stops with ERR_STORE_SPLIT: ${action.reason}`)
      case 'replaced':
        // The table keeps track of the changes until they have been read.
        while (!action.changes.next().done);
    }
  }

  #save(save: Save & { readonly id: number }): void {
    if (this.#stalled !== undefined) return void this.#stalled.push(save)
    this.options.disk?.write(save)
    this.replica.saved(save.id, this.#cluster.now)
  }
}
