import { withoutContext } from '../base/async-context.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import type { NodeCore } from '../node/node-core.ts'
import { readTraceToken, serveCall, tracesIncoming } from '../process/call-trace.ts'
import { exact } from '../term/exact.ts'
import { type Atom, EncodeError, type Term } from '../term/index.ts'
import { describeError, type ErrorDetails } from './errors.ts'
import { IdMap } from './id-map.ts'
import type { CurrentCall, MethodTable } from './methods.ts'
import { isAsyncIterable, StreamProducer } from './streams.ts'
import type { CallTransport } from './transport.ts'
import { CLOSED, ERROR, ITEM, REFUSED, RESULT, STREAM, SYSTEM_LIMIT, UNAVAILABLE, type WireMessage } from './wire.ts'

/** Handles the calls to one service, in the order of their arrival. */
export type CallHandler = (call: IncomingCall) => void

/** The calls from one node, for as long as its connection lasts. */
interface CallerSession {
  readonly core: NodeCore
  readonly transport: CallTransport
  readonly node: Atom
  /** A canceled call stays here until its method returns, so that it still counts toward the limit. */
  readonly calls: IdMap<IncomingCall>
  lastId: number
}

/** The callee's side of typed calls. */
export class CallServer {
  readonly #core: NodeCore
  readonly #transport: CallTransport
  readonly #handlers = new Map<Term, CallHandler>()
  readonly #sessions = new Map<Atom, CallerSession>()
  #hasServed = false
  #isClosed = false

  constructor(core: NodeCore, transport: CallTransport) {
    this.#core = core
    this.#transport = transport
  }

  /** Whether any call is unfinished. */
  get busy(): boolean {
    for (const { calls } of this.#sessions.values()) if (calls.size > 0) return true
    return false
  }

  serve(service: Atom, handler: CallHandler): () => void {
    this.#hasServed = true
    this.#handlers.set(service, handler)
    return () => {
      if (this.#handlers.get(service) === handler) this.#handlers.delete(service)
    }
  }

  /** Handles a `call` message. */
  accept(node: Atom, id: number, message: WireMessage): void {
    const session = this.#sessions.get(node) ?? this.#openSession(node)
    if (typeof message[4] !== 'string' || !Array.isArray(message[5]) || !(id > session.lastId)) return
    session.lastId = id

    const call = new IncomingCall(session, id, message)
    const handler = this.#isClosed ? undefined : this.#handlers.get(message[2])
    if (handler === undefined) return call.refuse(UNAVAILABLE)
    if (session.calls.size >= this.#core.options.limits.spawnedPerPeer) return call.refuse(SYSTEM_LIMIT)

    session.calls.add(id, call)
    try {
      // Calls arrive in batches, and a method may set a context with `enterWith`.
      withoutContext(() => handler(call))
    } catch (error) {
      call.fail(error)
    }
  }

  find(node: Atom, id: number): IncomingCall | undefined {
    return this.#sessions.get(node)?.calls.get(id)
  }

  down(node: Atom): void {
    const session = this.#sessions.get(node)
    this.#sessions.delete(node)
    for (const { value: call } of session?.calls.entries() ?? []) call.cancel()
  }

  /** Cancels all calls, and tells each peer which of its calls have not run, so that it can send them elsewhere. */
  close(): void {
    this.#isClosed = true
    if (!this.#hasServed) return

    for (const { peer, ours } of this.#core.peers.connectors) {
      if (ours) this.#transport.notify(peer, [CLOSED, this.#sessions.get(peer)?.lastId ?? 0])
    }
    for (const node of this.#sessions.keys()) this.down(node)
  }

  #openSession(node: Atom): CallerSession {
    const session: CallerSession = { core: this.#core, transport: this.#transport, node, calls: new IdMap(), lastId: 0 }
    this.#sessions.set(node, session)
    return session
  }
}

/** A call that has arrived. Its handler must finish it with `reply`, `fail` or `refuse`, even if it is canceled. */
export class IncomingCall implements CurrentCall {
  readonly #session: CallerSession
  readonly #id: number
  readonly #message: WireMessage
  #controller: AbortController | undefined
  #producer: StreamProducer | undefined
  #isCanceled = false
  #isFinished = false

  constructor(session: CallerSession, id: number, message: WireMessage) {
    this.#session = session
    this.#id = id
    this.#message = message
  }

  get caller(): string {
    return this.#session.node.name
  }

  /** Identifies the callee within the service, such as the name of a module. It comes from a peer. */
  get target(): Term {
    return this.#message[3]
  }

  get method(): string {
    return this.#message[4] as string
  }

  get args(): readonly unknown[] {
    return this.#message[5] as readonly unknown[]
  }

  /** Created on first use, because most methods never use it. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    if (this.#isCanceled) this.#controller.abort()
    return this.#controller.signal
  }

  /** Whether the caller has stopped waiting. */
  get isCanceled(): boolean {
    return this.#isCanceled
  }

  /** Calls the method, which `methods` must have, and traces it. Returns the method's result or a promise. */
  run(methods: MethodTable, receiver: object): unknown {
    const { args, method } = this
    const { processes, self } = this.#session.core
    const signalPositions = this.#message[6]
    if (!tracesIncoming(processes.tracer)) return methods.apply(receiver, method, args, this, signalPositions)

    const target = `${methods.name}:${method}/${args.length}`
    const traced = { kind: 'rpc', self: self.name, node: this.caller, target } as const
    const apply = (): unknown => methods.apply(receiver, method, args, this, signalPositions)
    return serveCall(processes.tracer, traced, readTraceToken(this.#message[7]), apply)
  }

  /** Calls the method, and finishes the call with its outcome. */
  runAndReply(methods: MethodTable, receiver: object, errors: ErrorDetails): void {
    try {
      const result = this.run(methods, receiver)
      if (!isPromiseLike(result)) return this.reply(result, errors)
      Promise.resolve(result).then(
        (value) => this.reply(value, errors),
        (error: unknown) => this.fail(error, errors),
      )
    } catch (error) {
      this.fail(error, errors)
    }
  }

  /** Sends the result. An async iterable is streamed. If the result cannot be sent, the caller gets that error. */
  reply(value: unknown, errors?: ErrorDetails): void {
    try {
      if (isAsyncIterable(value)) return this.#stream(value, errors)
      this.#send(RESULT, exact(value))
      this.#finish()
    } catch (error) {
      this.#producer?.stop()
      this.fail(EncodeError.of(error, 2))
    }
  }

  fail(error: unknown, errors?: ErrorDetails): void {
    this.failAs(describeError(error, errors))
  }

  /** Sends an error that `describeError` has already converted. */
  failAs(description: Term): void {
    this.#conclude(ERROR, description)
  }

  /** Tells the caller that the method has not run and will not run, so that it is safe to send the call elsewhere. */
  refuse(reason: Term): void {
    this.#conclude(REFUSED, reason)
  }

  /** Handles an `ack` message. */
  acknowledge(count: Term): void {
    if (typeof count === 'number') this.#producer?.acknowledge(count)
  }

  /** Called when the caller gives up or disconnects. */
  cancel(): void {
    this.#isCanceled = true
    withoutContext(() => this.#controller?.abort())
    if (this.#producer === undefined) return
    this.#producer.stop()
    this.#finish()
  }

  #stream(source: AsyncIterable<unknown>, errors: ErrorDetails | undefined): void {
    const { node, transport } = this.#session
    this.#producer = new StreamProducer(source, {
      item: (value) => {
        this.#send(ITEM, value as unknown as Term)
        return transport.whenWritable(node)
      },
      end: (failure) => {
        if (failure === undefined) this.#endStream(RESULT, undefined)
        else this.#endStream(ERROR, describeError(failure.error, errors))
      },
    })

    if (this.#isCanceled) return this.cancel()
    transport.send(node, [STREAM, this.#id])
    this.#producer.start()
  }

  /** An open stream has no timeout, so its last message waits for room on the connection instead of being dropped. */
  #endStream(kind: Atom, value: Term): void {
    const { node, transport } = this.#session
    const congested = this.#isCanceled ? undefined : transport.whenWritable(node)
    if (congested === undefined) this.#conclude(kind, value)
    else void congested.then(() => this.#endStream(kind, value))
  }

  #send(kind: Atom, value: Term): void {
    if (this.#isCanceled || this.#isFinished) return
    this.#session.transport.send(this.#session.node, [kind, this.#id, value])
  }

  #conclude(kind: Atom, value: Term): void {
    try {
      this.#send(kind, value)
    } catch (error) {
      // The caller's connection is full, or accepts only very small messages. The call times out.
      this.#session.core.options.logger.debug({ node: this.caller, err: error }, 'could not reply to a call')
    }
    this.#finish()
  }

  #finish(): void {
    this.#isFinished = true
    this.#session.calls.delete(this.#id)
  }
}
