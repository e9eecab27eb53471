// A notification tells a session to read the change log. If the server cannot deliver one, as behind a transaction pooler,
// the writer sends it over its own connection to that session's node. The message is only the session's ID, so a lost one
// delays a change until the next poll, and a false one costs a read.

import { getOrAdd } from '../../base/maps.ts'
import { addAbortCallback } from '../../base/wait.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'

const PROCESS_NAME = atom('tsunagi_store_wakeups')

const instances = new WeakMap<object, PeerWakeups>()

/** Sends and receives the wake-ups of all of a node's stores. */
export class PeerWakeups {
  readonly #host: ReturnType<typeof internalsOf>
  readonly #sessions = new Map<unknown, () => void>()

  private constructor(node: EngineContext['host']) {
    this.#host = internalsOf(node)
    this.#host.processes.standIn(PROCESS_NAME.name, {}, (sessionId) => this.#sessions.get(sessionId)?.())
  }

  static of(node: EngineContext['host']): PeerWakeups {
    return getOrAdd(instances, node, () => new PeerWakeups(node))
  }

  /** Calls `wake` for each wake-up of a session, until the signal aborts. */
  listen(sessionId: number, wake: () => void, signal: AbortSignal): void {
    this.#sessions.set(sessionId, wake)
    addAbortCallback(signal, () => this.#sessions.delete(sessionId))
  }

  /** Wakes a session, if its node is connected. A full connection would deliver the message too late to help. */
  send(node: string, sessionId: number): void {
    const link = this.#host.linkTo(atom(node))
    if (link?.hasPeerFeatures && !link.send.full) {
      link.send.sendToName(this.#host.processes.pid, PROCESS_NAME, sessionId)
    }
  }
}
