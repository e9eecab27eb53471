import type { ServiceCall, ServiceReply } from './call-processor.ts'
import type { Payload } from './messages.ts'

/** A call with the size of its encoded request. */
export interface SizedCall extends ServiceCall {
  readonly size: number
}

/** How a {@link ServiceCaller} reaches the instance of a service. */
export interface CallerHost<Address> {
  send(instance: Address, calls: readonly SizedCall[]): void
  /** Schedules `run` for the end of the current turn. */
  later(run: () => void): void
}

interface PendingCall extends SizedCall {
  readonly answered: (answer: ServiceReply) => void
}

/**
 * Tracks one node's pending calls to a service. Calls are queued while there is no instance, and resent after a
 * failover. The {@link CallProcessor} deduplicates them by call number.
 */
export class ServiceCaller<Address> {
  readonly #host: CallerHost<Address>
  /** Pending calls by number, in call order. */
  readonly #pending = new Map<number, PendingCall>()
  readonly #freeSlots: number[] = []
  #slots = 0
  #lastNumber = 0
  #instance: Address | undefined
  /** Calls made in the current turn, which are sent as one batch. */
  #unsent: SizedCall[] = []

  constructor(host: CallerHost<Address>) {
    this.#host = host
  }

  get isIdle(): boolean {
    return this.#pending.size === 0
  }

  get pending(): ServiceCall[] {
    return [...this.#pending.values()]
  }

  /** Queues a call and returns its number, which can be passed to {@link ServiceCaller.forget}. */
  call({ value: request, size }: Payload, answered: (answer: ServiceReply) => void): number {
    const slot = this.#freeSlots.pop() ?? this.#slots++
    const number = ++this.#lastNumber
    const call = { slot, number, request, size, answered }
    this.#pending.set(number, call)
    if (this.#instance === undefined) return number
    if (this.#unsent.push(call) === 1) this.#host.later(() => this.#sendNew())
    return number
  }

  answered(number: number, answer: ServiceReply): void {
    const call = this.#pending.get(number)
    this.forget(number)
    call?.answered(answer)
  }

  /** Stops waiting for a call's reply. The call may still take effect. */
  forget(number: number): void {
    const call = this.#pending.get(number)
    if (call === undefined) return
    this.#pending.delete(number)
    this.#freeSlots.push(call.slot)
  }

  /** Resends all pending calls after a failover or a reconnect. `instance` is undefined if no instance is running. */
  instanceChanged(instance: Address | undefined): void {
    this.#instance = instance
    this.#unsent = []
    if (instance !== undefined && !this.isIdle) this.#host.send(instance, [...this.#pending.values()])
  }

  #sendNew(): void {
    const calls = this.#unsent.filter(({ number }) => this.#pending.has(number))
    this.#unsent = []
    if (calls.length > 0 && this.#instance !== undefined) this.#host.send(this.#instance, calls)
  }
}
