import type { ReplicaAction, ReplicaOptions } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { Increment, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'

const STEP_MS = 250

type RequestOptions = Parameters<Replica['requests']['submit']>[2]
type Sent = ReplicaMessage & { readonly to: string }

export const OPTIONS: ReplicaOptions = {
  ...{ self: 'a', client: 'a#1', loader: undefined, heartbeat: 1000, lease: 5000, durable: true },
  ...{ members: undefined, profile: { machine: 'a', user: 'a', program: 'app' }, openedAt: 0, isGuest: false },
  wallOffset: () => 0,
  bounds: { entries: 100, bytes: 1 << 20 },
  limits: { requests: 1000, requestBytes: 1 << 20, leases: 1000 },
  minComparedBytes: Number.POSITIVE_INFINITY,
  reader: { read: () => 1 },
}

/**
 * Runs one replica, while the test plays its peers and its disk. This suits a rule about a single message, which a
 * scenario would need many steps to provoke. Each method is one turn, and returns the messages that the replica sent.
 */
export class Driver {
  readonly replica: Replica
  /** Every action so far. */
  readonly actions: ReplicaAction[] = []
  now = 0
  /** While this is set, only {@link completeSave} completes a save. */
  isDiskSlow = false
  readonly #saves: number[] = []

  constructor(replica: Replica) {
    this.replica = replica
  }

  receive(peer: string, message: ReplicaMessage): Sent[] {
    this.replica.receive(peer, message, this.now)
    return this.flush()
  }

  tick(afterMs: number): Sent[] {
    this.now += afterMs
    this.replica.tick(this.now)
    return this.flush()
  }

  /** Lets time pass in steps that are too short to count as a stall. `each` runs before every step. */
  wait(durationMs: number, each?: () => void): Sent[] {
    return Array.from({ length: durationMs / STEP_MS }, () => {
      each?.()
      return this.tick(STEP_MS)
    }).flat()
  }

  /** Submits a request of the replica's own client. They are numbered from 1. */
  submit(operation: Operation | Increment, options: Partial<RequestOptions> = {}): Sent[] {
    const { requests } = this.replica
    requests.submit(requests.lastSubmitted + 1, operation, { durability: 'majority', ...options })
    return this.flush()
  }

  /** What the client has been told so far, such as `1 settled` or `2 ERR_LIMIT`. */
  get outcomes(): string[] {
    return this.actions.flatMap((action) => {
      if (action.kind === 'refused') return `${action.request} ${action.code}`
      return action.kind === 'settled' ? `${action.request} settled` : []
    })
  }

  disconnect(peer: string): Sent[] {
    this.replica.peerDown(peer, this.now)
    return this.flush()
  }

  failDisk(): Sent[] {
    this.#saves.length = 0
    this.replica.diskFailed(this.now)
    return this.flush()
  }

  repairDisk(): Sent[] {
    this.replica.saveSnapshot(this.now)
    return this.flush()
  }

  /** Completes the oldest pending save. */
  completeSave(): Sent[] {
    const id = this.#saves.shift()
    if (id === undefined) throw new Error('no save is pending')
    this.replica.saved(id, this.now)
    return this.flush()
  }

  flush(): Sent[] {
    this.replica.flush(this.now)
    const sent: Sent[] = []
    for (const action of this.replica.actions.splice(0)) {
      this.actions.push(action)
      if (action.kind === 'save') this.#saves.push(action.id)
      if (action.kind === 'send') sent.push({ ...action.message, to: action.to })
      // The table keeps track of the changes until they have been read.
      if (action.kind === 'replaced') while (!action.changes.next().done);
    }
    return this.isDiskSlow || this.#saves.length === 0 ? sent : [...sent, ...this.completeSave()]
  }
}

/** Whether a snapshot is arriving, or the leader is comparing tables in order to send one. */
export function isReceiving({ comparison, incoming }: Replica['follower']['receiver']): boolean {
  return incoming !== undefined || comparison !== undefined
}

export function only<Kind extends Sent['kind']>(kind: Kind, sent: readonly Sent[]): Extract<Sent, { kind: Kind }>[] {
  return sent.filter((message): message is Extract<Sent, { kind: Kind }> => message.kind === kind)
}
