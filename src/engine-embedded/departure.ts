import { deferred } from '../base/wait.ts'
import type { EngineContext } from '../engine/engine.ts'
import type { HandoverState } from '../kernel/replicated-data.ts'
import type { Storage } from './disk/storage.ts'
import type { OpenReplica } from './replication/open-replica.ts'

const POLL_INTERVAL_MS = 2

type Progress = HandoverState | 'awaits-leader'

/**
 * Hands the data of a store without members to a node that is staying, in two phases. While the node is leaving, the
 * store keeps working and waits until a successor has a copy. When the store closes, a leader stops accepting writes
 * and waits until the successor has confirmed the last one.
 *
 * A follower whose leader is also leaving does all its waiting in the second phase, in which each store closes on its
 * own. The first phase is shared by all stores of a node, so two nodes that lead different stores would deadlock in it.
 */
export class Departure {
  readonly #context: EngineContext
  readonly #replica: OpenReplica
  readonly #storage: Storage | undefined
  readonly #handle: (event: () => void) => void
  /** Undefined unless the node is leaving. */
  #progress: Progress | undefined

  /** @param handle runs a function that changes the replica */
  constructor(
    context: EngineContext,
    replica: OpenReplica,
    storage: Storage | undefined,
    handle: (event: () => void) => void,
  ) {
    this.#context = context
    this.#replica = replica
    this.#storage = storage
    this.#handle = handle
  }

  /** See `DataHolder.handOver`. */
  handOver(): HandoverState {
    this.#progress = this.#advance()
    return this.#progress === 'awaits-leader' ? 'done' : this.#progress
  }

  /** The second phase. Returns undefined if there is nothing to wait for. */
  finish(): Promise<void> | undefined {
    if (this.#progress === undefined) return undefined
    const { clock, host, options } = this.#context
    const wasCopied = this.#progress === 'done'
    const maxWaitMs = this.#progress === 'awaits-leader' ? Number.POSITIVE_INFINITY : options.lease
    const endsAt = Math.min(host.serviceHost.data.handoverEndsAt ?? 0, clock.now() + maxWaitMs)
    const hasTime = clock.now() < endsAt

    const finished = deferred()
    const poll = (): boolean => {
      this.#handle(() => {
        this.#replica.flush(clock.now())
        this.#replica.seal()
      })
      const state = this.#advance()
      if ((state === 'copying' || state === 'awaits-leader') && clock.now() < endsAt) {
        clock.after(POLL_INTERVAL_MS, poll, { keepAlive: true })
        return true
      }

      // If calls have used up the deadline, the last writes are sent without waiting for their confirmation.
      if ((state === 'copying' || state === 'expecting') && (hasTime || !wasCopied)) this.#reportUnconfirmed(state)
      finished.resolve()
      return false
    }
    return poll() ? finished.promise : undefined
  }

  #advance(): Progress {
    const { data } = this.#context.host.serviceHost
    let state: Progress = 'done'

    this.#handle(() => {
      const progress = this.#replica.handOver((peer) => data.isStaying(peer))
      if (progress === 'pending') state = 'copying'
      if (progress === 'awaits-leader') state = progress
      if (progress !== 'no-successor') return

      if (this.#replica.table.size > 0 && data.siblings.length > 0) state = 'expecting'
      // This node accepts no more connections, so a process that starts now can get the data only from the directory.
      else this.#storage?.announceClose()
    })

    return state
  }

  #reportUnconfirmed(state: 'copying' | 'expecting'): void {
    const { host, logger, name, options } = this.#context
    const replica = this.#replica
    // The leader has everything that its follower has, and hands it over in turn.
    if (replica.role === 'follower') return

    const { data } = host.serviceHost
    const nodes = state === 'copying' ? replica.nodes.filter((peer) => data.isStaying(peer)) : data.siblings
    const writes = replica.unconfirmedWrites(nodes)
    const what = writes === undefined ? `its ${replica.table.size} keys` : `its last ${writes} writes`
    const fate = options.directory === undefined ? 'They may be lost' : `They remain in ${options.directory}`
    const [cause, fix] =
      state === 'copying'
        ? ['confirmed', 'Give leave() a longer deadline']
        : ['opened the store to copy', 'Open the store when the process starts']

    const message = `store ${name} is closing before ${nodes.join(' or ')} has ${cause} ${what}. ${fate}. ${fix}`
    logger.error({ store: name, nodes }, message)
  }
}
