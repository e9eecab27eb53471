import { queueMicrotask } from '../../base/timers.ts'
import type { Atom } from '../term/atom.ts'
import { type Pid, Reference } from '../term/identifiers.ts'
import { isTuple, type Term } from '../term/term.ts'
import { DOWN } from './exit-reason.ts'
import type { Process } from './process.ts'

/** A monitor that invokes a callback. */
export interface MonitorHandle {
  cancel(): void
}

interface Entry {
  readonly node: Atom
  readonly onDown: () => void
}

/** Callback-based monitors for an internal process, which must pass its messages to {@link MonitorCallbacks.receive}. */
export class MonitorCallbacks {
  readonly #process: Process
  readonly #entries = new Map<string, Entry>()
  /** The key of a monitor that fired synchronously, before `add` could record it. */
  #firedEarly: string | undefined

  constructor(process: Process) {
    this.#process = process
  }

  get size(): number {
    return this.#entries.size
  }

  /** Calls `onDown` when the process exits, does not exist, or cannot be reached. It is never called synchronously. */
  add(pid: Pid, onDown: () => void): MonitorHandle {
    this.#firedEarly = undefined
    const ref = this.#process.monitor(pid)
    const key = ref.key
    this.#entries.set(key, { node: pid.nodeAtom, onDown })
    if (this.#firedEarly === key) queueMicrotask(() => this.#fire(key))
    return {
      cancel: () => {
        if (this.#entries.delete(key)) this.#process.demonitor(ref)
      },
    }
  }

  /** Handles a DOWN message. Returns false for any other message. */
  receive(message: Term): boolean {
    if (!isTuple(message) || message.length !== 5 || message[0] !== DOWN) return false
    const ref = message[1]
    if (ref instanceof Reference) {
      if (this.#entries.has(ref.key)) this.#fire(ref.key)
      else this.#firedEarly = ref.key
    }
    return true
  }

  #fire(key: string): void {
    const entry = this.#entries.get(key)
    this.#entries.delete(key)
    entry?.onDown()
  }

  /** Fires the callbacks as if every process on `node` had exited. */
  dropNode(node: Atom): void {
    for (const { node: of, onDown } of [...this.#entries.values()]) {
      // `onDown` cancels the monitor, or finds that there is nothing left to do.
      if (of === node) onDown()
    }
  }
}
