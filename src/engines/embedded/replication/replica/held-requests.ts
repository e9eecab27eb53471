import type { PeerLimits } from '../log/actions.ts'
import { isEphemeralWrite, sizeOf } from '../log/log.ts'
import type { Request } from '../log/messages.ts'

/**
 * The leader's queue of one node's requests that cannot be appended yet. Requests must be appended in submission order,
 * because a later write may overwrite an earlier one. A held request therefore blocks all later requests.
 */
export class HeldRequests {
  /** Sorted by request number. */
  #requests: Request[] = []
  #bytes = 0

  get isEmpty(): boolean {
    return this.#requests.length === 0
  }

  /** Returns false if the request would exceed the limits. */
  add(request: Request, limits: PeerLimits): boolean {
    const held = this.#requests
    let position = held.length
    while (position > 0 && (held[position - 1] as Request).request >= request.request) position--
    // A resent request replaces the original.
    if (held[position]?.request === request.request) this.#removed(held.splice(position, 1))
    const bytes = this.#bytes + sizeOf(request)
    if (held.length >= limits.requests || bytes > limits.requestBytes) return false
    this.#bytes = bytes
    held.splice(position, 0, request)
    return true
  }

  /** Yields and removes the requests before the first one that has to wait, which may depend on those before it. */
  *take(mustWait: (request: Request) => boolean): Generator<Request, void, undefined> {
    const held = this.#requests
    let count = 0
    while (count < held.length && !mustWait(held[count] as Request)) yield held[count++] as Request
    this.#removed(held.splice(0, count))
  }

  #removed(requests: Request[]): void {
    for (const request of requests) this.#bytes -= sizeOf(request)
  }
}

/** Whether a request has a fence or an expected version, or writes an ephemeral value. */
export function isLagExempt({ fence, operation }: Pick<Request, 'operation' | 'fence'>): boolean {
  if (fence !== undefined) return true
  if (operation.kind !== 'write') return false
  return operation.writes.some((write) => write.expected !== undefined || isEphemeralWrite(write))
}
