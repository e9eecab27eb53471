// The caller's and the callee's side of a typed call, over simulated links.
import type { RoutedCall } from '../../../src/actors/caller/router.ts'
import type { Invocation } from '../../../src/actors/runtime/turn.ts'
import type { TsunagiError } from '../../../src/base/errors.ts'
import { decodeValue, encodeValue } from '../../../src/calls/protocol/wire.ts'
import type { MethodTable } from '../../../src/calls/provider/methods.ts'
import { isAsyncIterable } from '../../../src/calls/streams/streams.ts'
import type { Term } from '../../../src/erlang/term/index.ts'

/** How a call ended. `failed` means that the caller's own node ended it. */
export type CallEnd = 'returned' | 'threw' | 'failed'

/** The node that makes a {@link SimulatedCall}. */
export interface CallingNode {
  readonly name: string
  readonly now: number
  sendCall(host: string, attempt: SimulatedAttempt): void
  sendCancel(host: string, attempt: SimulatedAttempt): void
  refused(call: SimulatedCall, host: string, reason: Term): void
  settled(call: SimulatedCall, end: CallEnd, value: unknown): void
}

export class SimulatedCall implements RoutedCall {
  readonly address: string
  readonly method: string
  readonly args: readonly unknown[]
  readonly caller: string
  readonly turn = undefined
  isSettled = false
  number = 0
  host: string | undefined
  mayHaveRun = false
  declined: Map<string, TsunagiError> | undefined
  current: SimulatedAttempt | undefined
  /** When hosts consider the call expired, on the simulated clock. */
  deadline = Number.POSITIVE_INFINITY
  /** Reads the stream that the method returns. It runs on the host, because the links do not carry streams. */
  consume: ((stream: AsyncIterableIterator<unknown>) => void) | undefined
  /** Runs before the router learns that the call has failed. */
  beforeFailure: (() => void) | undefined
  readonly #earlier: SimulatedAttempt[] = []
  readonly #node: CallingNode

  constructor(node: CallingNode, address: string, method: string, args: readonly unknown[]) {
    this.#node = node
    this.address = address
    this.method = method
    this.args = args
    this.caller = node.name
  }

  get remainingMs(): number {
    return this.deadline - this.#node.now
  }

  attempt(host: string, header: Term): void {
    this.#setAside()
    this.current = new SimulatedAttempt(this, host, header)
    this.#node.sendCall(host, this.current)
  }

  receive(attempt: SimulatedAttempt, kind: CallEnd | 'refused', value: unknown): void {
    if (attempt !== this.current) return
    this.current = undefined
    if (kind === 'refused') this.#node.refused(this, attempt.host, value as Term)
    else this.#settle(kind, value)
  }

  fail(error: unknown): void {
    if (!this.isSettled) this.beforeFailure?.()
    this.#setAside()
    this.#settle('failed', error)
  }

  #setAside(): void {
    if (this.current !== undefined) this.#earlier.push(this.current)
    this.current = undefined
  }

  #settle(end: CallEnd, value: unknown): void {
    if (this.isSettled) return
    this.isSettled = true
    for (const attempt of this.#earlier) this.#node.sendCancel(attempt.host, attempt)
    this.#node.settled(this, end, value)
  }
}

export class SimulatedAttempt implements Invocation {
  readonly call: SimulatedCall
  readonly host: string
  readonly target: Term
  readonly method: string
  isCanceled = false
  isFinished = false
  /** Set by the node that receives the attempt. */
  respond: (kind: CallEnd | 'refused', value: unknown) => void = () => {}

  constructor(call: SimulatedCall, host: string, target: Term) {
    this.call = call
    this.host = host
    this.target = target
    this.method = call.method
  }

  get caller(): string {
    return this.call.caller
  }

  get args(): readonly unknown[] {
    return decodeValue(encodeValue(this.call.args).bytes) as unknown[]
  }

  get remainingMs(): number {
    return this.call.remainingMs
  }

  isAbandoned(): boolean {
    return this.isCanceled || this.remainingMs <= 0
  }

  run(methods: MethodTable, receiver: object): unknown {
    return methods.apply(receiver, this as never)
  }

  reply(value: unknown): void {
    const isStream = isAsyncIterable(value)
    if (isStream) this.call.consume?.(value as AsyncIterableIterator<unknown>)
    this.#finish('returned', isStream ? undefined : decodeValue(encodeValue(value).bytes))
  }

  explainDelay(): void {}

  failAs(description: Term): void {
    this.#finish('threw', description)
  }

  refuse(reason: Term): void {
    this.#finish('refused', reason)
  }

  #finish(kind: CallEnd | 'refused', value: unknown): void {
    this.respond(kind, value)
    this.isFinished = true
  }
}
