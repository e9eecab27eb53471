import { errorMessage } from '../../base/errors.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { Turn } from '../runtime/turn.ts'
import type { HostedConnection } from './hosted-connection.ts'

/** How many connections a sampled turn compares with their snapshots. */
const SAMPLE_SIZE = 32
const ADVICE = 'Keep the connection instead, and read connection.data on each use'

interface KeptDataOwner {
  /** Stores a connection as a part of a turn. Returns whether it had changed. @throws EncodeError; TsunagiError */
  store(connection: HostedConnection, turn: Turn): boolean
  /** Returns the snapshot if nothing has changed. @throws EncodeError; TsunagiError */
  encode(connection: HostedConnection): EncodedTerm
  warnOnce(kind: string, message: string): void
}

/**
 * Finds changes that an actor makes through a reference to `connection.data` that it has kept from an earlier turn.
 * Comparing every connection after every turn would be too slow for a large room. A hook's own connection is always
 * compared, and the others in rotation after sampled turns, and when the actor stops. A failed turn must not undo
 * a change that has not been found yet, so it returns to a checkpoint instead of the snapshot.
 */
export class KeptData {
  /** The connection whose hook is running. */
  subject: HostedConnection | undefined
  readonly #owner: KeptDataOwner
  /** The connections whose data the actor may refer to, least recently sampled first. */
  readonly #exposed = new Set<HostedConnection>()
  /** The stored form of each connection when the running turn first used it. */
  readonly #checkpoints = new Map<HostedConnection, EncodedTerm | undefined>()

  constructor(owner: KeptDataOwner) {
    this.#owner = owner
  }

  add(connection: HostedConnection): void {
    if (!connection.isRemoved) this.#exposed.add(connection)
  }

  delete(connection: HostedConnection): void {
    this.#exposed.delete(connection)
  }

  /** Called before the running turn can change a connection, other than through a kept reference. */
  checkpoint(connection: HostedConnection): void {
    if (!this.#checkpoints.has(connection)) this.#checkpoints.set(connection, this.#current(connection))
  }

  /** Called after a failed turn. Connections with earlier changes stay `touched`, so that the next turn stores them. */
  rollBack(touched: Set<HostedConnection>): void {
    // These were used only between turns, but one that cannot be stored would fail every turn.
    for (const connection of touched) this.checkpoint(connection)
    touched.clear()

    for (const [connection, checkpoint] of this.#checkpoints) {
      if (checkpoint === undefined) continue
      connection.rollBack(checkpoint)
      if (checkpoint === connection.snapshot) continue
      touched.add(connection)
      this.#reportLateChange()
    }
  }

  turnEnded(): void {
    this.subject = undefined
    if (this.#checkpoints.size > 0) this.#checkpoints.clear()
  }

  /** Called after a successful turn, once the connections that it has `touched` are stored. */
  check(turn: Turn, touched: ReadonlySet<HostedConnection>): void {
    const { subject } = this
    for (const connection of touched) this.#reportLostWrite(connection)
    if (subject !== undefined && this.#exposed.has(subject) && !touched.has(subject)) this.tryStore(subject, turn)
    if (!turn.isSampled) return

    let remaining = Math.min(this.#exposed.size, turn.name === 'onStop' ? Number.POSITIVE_INFINITY : SAMPLE_SIZE)
    for (const connection of this.#exposed) {
      if (remaining-- === 0) return
      this.#exposed.delete(connection)
      this.#exposed.add(connection)
      if (this.tryStore(connection, turn)) this.#reportLateChange()
    }
  }

  /** The latest form of a connection that can be stored. Undefined until `onConnect` has succeeded. */
  #current(connection: HostedConnection): EncodedTerm | undefined {
    const { snapshot } = connection
    if (snapshot === undefined || !this.#exposed.has(connection)) return snapshot
    try {
      return this.#owner.encode(connection)
    } catch (error) {
      this.#reportInvalid(error)
      return snapshot
    }
  }

  /** The turn may not have made the change, so it does not fail if the change cannot be stored. */
  tryStore(connection: HostedConnection, turn: Turn): boolean {
    this.#reportLostWrite(connection)
    try {
      return this.#owner.store(connection, turn)
    } catch (error) {
      this.#reportInvalid(error)
      return false
    }
  }

  #reportLateChange(): void {
    const message =
      "a connection's data changed through a kept reference or outside a turn, so such a change can be lost"
    this.#owner.warnOnce('kept data', `${message}. ${ADVICE}, inside a method, a hook or runExclusive()`)
  }

  #reportInvalid(error: unknown): void {
    const message = `a change through a kept reference to a connection's data cannot be stored: ${errorMessage(error)}`
    this.#owner.warnOnce('invalid data', message)
  }

  #reportLostWrite(connection: HostedConnection): void {
    const path = connection.findLostWrite()
    if (path === undefined) return
    const message = `a write went to an old copy of ${path}, which a rollback has replaced`
    this.#owner.warnOnce('replaced data', `${message}. ${ADVICE}`)
  }
}
