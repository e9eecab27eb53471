import { type Deferred, deferred } from '../../base/wait.ts'
import type { ConnectError } from '../link/errors.ts'
import type { Link } from '../link/link.ts'

/** A queued signal: a function that sends it once the link is up. */
export type QueuedSignal = (link: Link) => void

/** The signals and callers waiting for the link to a peer. */
export class LinkWaiters {
  readonly #held: QueuedSignal[] = []
  #connected: Deferred<Link> | undefined
  /** The encoded size of the messages that have been queued. */
  bytes = 0

  /** The number of queued signals. */
  get held(): number {
    return this.#held.length
  }

  /** Resolves with the link. All callers get the same promise. */
  get connected(): Promise<Link> {
    this.#connected ??= deferred()
    return this.#connected.promise
  }

  hold(signal: QueuedSignal, bytes: number): void {
    this.bytes += bytes
    this.#held.push(signal)
  }

  /** Sends the queued signals in order. A signal that fails does not prevent the rest from being sent. */
  send(link: Link, onUnsent: (error: unknown) => void): void {
    for (const signal of this.#held.splice(0)) {
      try {
        signal(link)
      } catch (error) {
        onUnsent(error)
      }
    }
  }

  resolve(link: Link): void {
    this.#connected?.resolve(link)
  }

  reject(error: ConnectError): void {
    this.#connected?.reject(error)
  }
}
