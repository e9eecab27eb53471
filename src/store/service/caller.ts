import type { Answer, ServiceCall } from './desk.ts'
import type { Payload } from './messages.ts'

/** A call with the size of its encoded request. */
export interface SizedCall extends ServiceCall {
  readonly size: number
}

/** How a {@link Caller} reaches the instance of a service. */
export interface CallerHost<Place> {
  send(instance: Place, calls: readonly SizedCall[]): void
  /** Calls `run` when the current turn is over. */
  later(run: () => void): void
}

interface Waiting extends SizedCall {
  readonly answered: (answer: Answer) => void
}

/**
 * The calls of one node to a service. They wait while there is no instance, and are sent again when another one has
 * taken over. The {@link Desk} knows by their numbers what it has answered already.
 */
export class Caller<Place> {
  readonly #host: CallerHost<Place>
  /** By number, in the order of the calls. */
  readonly #waiting = new Map<number, Waiting>()
  readonly #freeSlots: number[] = []
  #slots = 0
  #lastNumber = 0
  #instance: Place | undefined
  /** Calls of this turn, which travel together. */
  #unsent: SizedCall[] = []

  constructor(host: CallerHost<Place>) {
    this.#host = host
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0
  }

  /** Returns a number for {@link Caller.forget}. */
  call({ value: request, size }: Payload, answered: (answer: Answer) => void): number {
    const slot = this.#freeSlots.pop() ?? this.#slots++
    const number = ++this.#lastNumber
    const call = { slot, number, request, size, answered }
    this.#waiting.set(number, call)
    if (this.#instance === undefined) return number
    if (this.#unsent.push(call) === 1) this.#host.later(() => this.#sendNew())
    return number
  }

  answered(number: number, answer: Answer): void {
    const call = this.#waiting.get(number)
    this.forget(number)
    call?.answered(answer)
  }

  /** Nobody waits for the answer any more. The call can still take effect. */
  forget(number: number): void {
    const call = this.#waiting.get(number)
    if (call === undefined) return
    this.#waiting.delete(number)
    this.#freeSlots.push(call.slot)
  }

  /** There is another instance, or the connection to it is new; undefined: there is none. */
  instanceChanged(instance: Place | undefined): void {
    this.#instance = instance
    this.#unsent = []
    if (instance !== undefined && !this.isIdle) this.#host.send(instance, [...this.#waiting.values()])
  }

  #sendNew(): void {
    const calls = this.#unsent.filter(({ number }) => this.#waiting.has(number))
    this.#unsent = []
    if (calls.length > 0 && this.#instance !== undefined) this.#host.send(this.#instance, calls)
  }
}
