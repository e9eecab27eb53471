import { TsunagiError } from '../base/errors.ts'
import type { Deferred } from '../base/wait.ts'
import { noConnection, type RpcTarget, refused, timedOut } from '../erlang/kernel/rpc/outcome.ts'
import type { DeadlineQueue, Expiring } from '../erlang/process/call-deadlines.ts'
import { exact } from '../erlang/term/exact.ts'
import { type Atom, atom, EncodeError, type Term } from '../erlang/term/index.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import { asIterable } from './call-promise.ts'
import { type CallEnd, SUCCEEDED } from './call-scope.ts'
import type { CallSettings, InheritedDeadline } from './call-settings.ts'
import { encodeCallValue, explainUnsendable } from './call-values.ts'
import { CallerScope } from './caller-scope.ts'
import type { CallChannel, TrackedCall } from './channel.ts'
import { restoreError } from './errors.ts'
import { WINDOW_ITEMS } from './flow-control.ts'
import { isUpload, OutgoingUploads } from './outgoing-uploads.ts'
import * as wire from './wire.ts'

/** Decides where a call goes, and what happens when an attempt fails. Its methods must not throw. */
export interface CallRouter<Call> {
  /** Sends a new call to a node, now or later. */
  dispatch(call: Call): void
  /** The call did not run on `node`. */
  refused(call: Call, node: Atom, reason: Term): void
  /** The connection to `node` was lost, so the call may have run. */
  lost(call: Call, node: Atom): void
  /** An attempt has ended, for any reason. `isAnswered`: the node has replied. */
  released?(call: Call, node: Atom, isAnswered: boolean): void
  /** The call has its result or its stream, and will not be sent again. */
  settled?(call: Call): void
  /** The call's stream is open on `node`, until the returned function is called. */
  streaming?(call: Call, node: Atom): () => void
  /** Whether no connected node provides the call's module or class. */
  lacksProvider?(call: Call): boolean
  /** Returns a more specific error for a call that has timed out. */
  timeoutError?(call: Call, timeout: number): Error | undefined
}

/** One call of a method, with its timeout, its uploads and its attempts. A router may send it several times. */
export class TypedCall extends CallerScope implements TrackedCall, Expiring {
  queue: DeadlineQueue | undefined = undefined
  earlier: Expiring | undefined = undefined
  later: Expiring | undefined = undefined
  deadline = Number.POSITIVE_INFINITY
  /** Whether the outcome of any attempt will do. Otherwise only the current attempt counts. */
  isIdempotent = false
  readonly #router: CallRouter<TypedCall>
  protected readonly arity: number
  /** A snapshot, because the application may change the arguments before the call is sent or sent again. */
  readonly #args: Term
  readonly #signalPositions: Term
  readonly #signals: readonly AbortSignal[]
  readonly #settings: CallSettings
  #uploads: OutgoingUploads | undefined
  #id = 0
  /** The nodes of earlier attempts that are still running, by id. */
  #earlierAttempts: Map<number, Atom> | undefined
  #delaysLeave = false

  /** @throws EncodeError */
  constructor(
    channel: CallChannel,
    router: CallRouter<never>,
    module: string,
    method: string,
    given: readonly unknown[],
    settings: CallSettings,
  ) {
    super(channel, module, method, settings.timeout)
    this.#router = router as CallRouter<TypedCall>
    this.#settings = settings

    const copy = wire.copyPlainData(given)
    const split = copy === undefined ? wire.splitSignals(given) : undefined
    const args = split?.args ?? given
    this.#args = copy === undefined ? this.#encode(args) : exact(copy)
    this.arity = args.length
    this.#signalPositions = settings.isFromBeam ? wire.FROM_BEAM : split?.positions
    this.#signals = split === undefined ? settings.signals : [...settings.signals, ...split.signals]
  }

  #encode(args: readonly unknown[]): Term {
    const { core, transport } = this.channel
    const { types } = core.options
    try {
      if (args.some((arg) => isUpload(arg, types))) {
        const owner = { progressed: () => this.#restartTimeout(), failed: (error: unknown) => this.giveUp(error) }
        this.#uploads = new OutgoingUploads(args, transport, types, owner)
        if (this.#settings.allowsUploads !== true) {
          const why = 'only the methods of a module can take a stream or a Blob as an argument'
          throw new TsunagiError('ERR_UNSUPPORTED', `${this.module}.${this.method} was not called: ${why}`)
        }
      }
      return encodeCallValue(this.#uploads?.args ?? args, types) as unknown as Term
    } catch (error) {
      this.#uploads?.close()
      throw explainUnsendable(error, `${this.module}.${this.method}`, 'arguments')
    }
  }

  get hasUploads(): boolean {
    return this.#uploads !== undefined
  }

  /** An upload whose source has stalled is not waiting for the provider. */
  protected get isWaitingForProvider(): boolean {
    return this.node !== undefined && this.#uploads?.isWaitingForSource !== true
  }

  protected get lacksProvider(): boolean {
    return this.lastNode === undefined && this.#router.lacksProvider?.(this) === true
  }

  /** Describes the call for an `RpcError`. */
  get target(): RpcTarget {
    const node = this.lastNode?.name ?? 'any node'
    return { node, module: atom(this.module), name: atom(this.method), arity: this.arity }
  }

  /**
   * Dispatches the call. The caller cannot know yet whether the method streams, so the promise is also an async
   * iterable.
   */
  start(): Promise<unknown> {
    const { core, deadlines, isClosed } = this.channel
    const aborted = this.#signals.length === 0 ? undefined : this.#signals.find((signal) => signal.aborted)

    const { promise } = this.result as Deferred<unknown>

    if (aborted !== undefined) this.giveUp(aborted.reason)
    else if (isClosed) this.giveUp(new TsunagiError('ERR_CLOSED', `the node ${core.self.name} is closed`))
    else {
      if (this.#signals.length > 0) this.onEnd(wire.onAnyAbort(this.#signals, (why) => this.giveUp(why, true)))
      this.#delaysLeave = this.channel.callStarted()
      deadlines.add(this, this.timeoutMs)
      this.startedAt = core.processes.responseTimes.startOf(this, this.timeoutMs)
      const { inherited } = this.#settings
      const stopWatching = inherited?.watch(() => this.#extend(inherited))
      if (stopWatching !== undefined) this.onEnd(stopWatching)
      this.#router.dispatch(this)
      this.sentAt = this.startedAt
    }
    return asIterable(promise)
  }

  /** Starts an attempt, and lets the previous one run on. Returns false if the node is not connected. */
  sendTo(node: Atom, service: Atom, target: Term): boolean {
    const { transport } = this.channel
    if (!transport.isConnected(node)) return false
    if (this.isSettled) return true

    this.#setAttemptAside()
    if (this.lastNode === undefined) this.startTrace(node)
    this.node = node
    this.lastNode = node
    this.#id = this.channel.track(this)
    this.delayReason = undefined
    // An attempt that `start` sends needs no second reading of the clock.
    if (!Number.isNaN(this.sentAt)) this.sentAt = this.channel.core.options.clock.now()

    const { meta, readAhead } = this.#settings
    const timeout = this.timeoutMs
    try {
      const obstacle = this.#explainUnsupported(node)
      if (obstacle !== undefined) {
        this.channel.refuseUnsupported(node, this.#id, `${this.label} was not sent to ${node.name}: ${obstacle}`)
        return true
      }

      const hasDeadline = timeout !== Number.POSITIVE_INFINITY
      const message = [
        wire.CALL,
        this.#id,
        service,
        target,
        this.method,
        this.#args,
        this.#signalPositions,
        // An absent value is sent as 0, which is cheaper than an atom.
        this.trace?.token ?? 0,
        hasDeadline ? Math.ceil(this.deadline - timeout) : undefined,
        hasDeadline ? timeout : undefined,
        meta ?? 0,
      ]
      if (this.#uploads !== undefined) message.push(exact(this.#uploads.headers))
      if (readAhead !== WINDOW_ITEMS) message.push(...(this.hasUploads ? [readAhead] : [0, readAhead]))
      transport.send(node, message)
    } catch (error) {
      this.#endAttempt(false)
      this.fail(EncodeError.of(error, 5))
    }
    return true
  }

  #explainUnsupported(node: Atom): string | undefined {
    const { transport } = this.channel
    if (this.#settings.meta !== undefined && !transport.supports(node, 'call-context')) {
      return 'the call has meta, which needs Tsunagi 0.5.0 on that node'
    }
    if (this.#uploads !== undefined && !transport.supports(node, 'uploads')) {
      return 'the call has an upload, which needs Tsunagi 0.6.0 on that node'
    }
    return transport.explainUnsupported(node, this.#args, this.#settings.meta)
  }

  /** Handles a message from the node of the current attempt. */
  receive(message: wire.WireMessage, bytes: number): void {
    const kind = message[0]
    const value = message[2]
    if (kind === wire.RESULT) {
      this.#endAttempt(true)
      const failure = findTypeFailure(value)
      if (failure !== undefined) return this.fail(failure)
      this.result?.resolve(value)
      return this.finish(SUCCEEDED)
    }
    if (kind === wire.ERROR) {
      this.#endAttempt(true)
      return this.fail(this.restoreError(value), value)
    }
    if (kind === wire.ITEM) return this.receiveItems(message.slice(2), bytes)
    if (kind === wire.PULL) return this.#uploads?.pull(this.node as Atom, this.#id, value)
    if (this.isSettled) return

    if (kind === wire.STREAM) return this.#receiveStream(this.node as Atom)
    if (kind === wire.DELAYED && typeof value === 'string') this.delayReason = value
    // After the deadline, the call's own timer is about to report the timeout.
    if (kind !== wire.REFUSED || (value === wire.EXPIRED && this.channel.core.options.clock.now() >= this.deadline))
      return
    const node = this.#endAttempt(true)
    if (this.#uploads?.isRead === true) this.fail(refused(this.target, value))
    else this.#router.refused(this, node, value)
  }

  /** Restores an error that a provider has described. */
  restoreError(description: Term): unknown {
    return restoreError(description, this.#settings.errors, this.channel.core.options.types)
  }

  /** Called when the connection to the node of the current attempt is lost. */
  disconnected(): void {
    const node = this.#endAttempt(false)
    // A stream that has started cannot be resumed on another node.
    if (this.isSettled) this.fail(noConnection(this.target, undefined))
    else this.#router.lost(this, node)
  }

  timeOut(): void {
    this.fail(this.#router.timeoutError?.(this, this.timeoutMs) ?? timedOut(this.target, this.timeoutMs))
  }

  protected override ended(end: CallEnd, wasStreaming: boolean): void {
    super.ended(end, wasStreaming)
    if (this.node !== undefined) {
      this.channel.transport.notify(this.node, [wire.CANCEL, this.#id])
      this.#endAttempt(false)
    }
    this.#uploads?.close()
    if (!wasStreaming) this.settled()
  }

  /** Runs once, when the call leaves `running`, and releases what only that state needs. */
  protected settled(): void {
    if (this.#earlierAttempts !== undefined) {
      for (const [id, node] of this.#earlierAttempts) {
        this.channel.transport.notify(node, [wire.CANCEL, id])
        this.channel.untrack(id)
        this.#router.released?.(this, node, false)
      }
    }
    this.queue?.remove(this)
    if (this.#delaysLeave) this.channel.callSettled()
    this.#router.settled?.(this)
  }

  /** While a call uploads, its timeout limits inactivity. */
  #restartTimeout(): void {
    if (this.queue === undefined) return
    this.queue.remove(this)
    this.channel.deadlines.add(this, this.timeoutMs)
  }

  #extend(inherited: InheritedDeadline): void {
    const { core, deadlines, transport } = this.channel
    const remainingMs = Math.ceil(inherited.remainingMs())
    const addedMs = core.options.clock.now() + remainingMs - this.deadline
    if (this.isSettled || !(addedMs > 0)) return

    this.queue?.remove(this)
    this.deadline = Number.POSITIVE_INFINITY
    this.timeoutMs = Math.round(this.timeoutMs + addedMs)
    deadlines.add(this, remainingMs)
    if (this.node === undefined) return
    transport.notify(this.node, [wire.EXTEND, this.#id, Number.isFinite(remainingMs) ? remainingMs : undefined])
  }

  #receiveStream(node: Atom): void {
    this.openStream(this.#settings.readAhead, (count) =>
      this.channel.transport.notify(node, [wire.ACK, this.#id, count]),
    )
    this.#router.released?.(this, node, true)
    if (this.#router.streaming !== undefined) this.onEnd(this.#router.streaming(this, node))
    this.settled()
  }

  #setAttemptAside(): void {
    const { node } = this
    if (node === undefined) return
    const id = this.#id
    this.node = undefined
    this.#earlierAttempts = (this.#earlierAttempts ?? new Map()).set(id, node)

    const attempt: TrackedCall = {
      node,
      // A later attempt cannot be given the stream that this one has opened.
      receive: (reply) => (this.isIdempotent || reply[0] === wire.STREAM) && this.#switchTo(id, node).receive(reply, 0),
      disconnected: () => this.isIdempotent && this.#switchTo(id, node).disconnected(),
      fail: (error) => this.fail(error),
    }
    this.channel.untrack(id)
    this.channel.track(attempt, id)
  }

  /** Makes an earlier attempt the current one. */
  #switchTo(id: number, node: Atom): this {
    this.#earlierAttempts?.delete(id)
    this.#setAttemptAside()
    this.channel.untrack(id)
    this.#id = this.channel.track(this, id)
    this.node = node
    this.lastNode = node
    return this
  }

  /** Returns the attempt's node. */
  #endAttempt(isAnswered: boolean): Atom {
    const node = this.node as Atom
    this.node = undefined
    this.channel.untrack(this.#id)
    if (this.consumer === undefined) this.#router.released?.(this, node, isAnswered)
    return node
  }
}
