import { hasCode } from '../../../base/errors.ts'
import type { Link } from '../../link/link.ts'
import { atom, isTuple } from '../../term/index.ts'
import type { InternalCall } from './group-leader.ts'

const TRACE_MODULE = atom('Elixir.Tsunagi.Trace')

/** Attaches the trace context of the spawn request, and then continues as `erpc:execute_call/4`. */
export const TRACED_EXECUTE_CALL = [TRACE_MODULE, atom('execute_call')] as const

/** Finds out, once per connection, whether a peer has the Elixir package's `Tsunagi.Trace` module. */
export class ElixirTracing {
  readonly #call: InternalCall
  readonly #results = new WeakMap<Link, boolean | Promise<boolean>>()

  constructor(call: InternalCall) {
    this.#call = call
  }

  /** Calls `done` with the result: synchronously if it is already known. */
  check(link: Link, done: (isInstalled: boolean) => void): void {
    const result = this.#results.get(link) ?? this.#startProbe(link)
    if (typeof result === 'boolean') done(result)
    else void result.then(done)
  }

  #startProbe(link: Link): Promise<boolean> {
    const probe = this.#call(link.peer.name, 'code', 'ensure_loaded', [TRACE_MODULE]).then(
      (reply) => {
        const isInstalled = isTuple(reply) && reply[0] === atom('module')
        this.#results.set(link, isInstalled)
        return isInstalled
      },
      (error: unknown) => {
        // Only `undef` is a definite answer. After any other failure, such as a timeout, the next call asks again.
        if (hasCode(error, 'ERR_RPC_UNDEF')) this.#results.set(link, false)
        else this.#results.delete(link)
        return false
      },
    )
    this.#results.set(link, probe)
    return probe
  }
}
