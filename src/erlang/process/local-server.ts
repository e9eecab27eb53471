import { systemClock, type Timer } from '../../base/clock.ts'
import { duration, rejectSecondArgument } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { nextTurn, soon, takeTurn } from '../../base/turn.ts'
import { type Atom, atom } from '../term/atom.ts'
import type { Pid } from '../term/identifiers.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../term/json-values.ts'
import { isTuple, type Term, type Tuple, tuple } from '../term/term.ts'
import type { CallOptions } from './address.ts'
import { call } from './call.ts'
import { attachCarrier, getCarrier, readTraceToken, serveCall, tracesIncoming } from './call-trace.ts'
import { EXIT, ExitError, type ExitSource, isCleanExit, NORMAL, SHUTDOWN, toExitReason } from './exit-reason.ts'
import { FromImpl } from './from.ts'
import { GEN_CALL, GEN_CAST, isFromTuple, SYSTEM } from './gen.ts'
import {
  makeServer,
  noReply,
  type ServerHandlers,
  type ServerProcess,
  type ServerRef,
  type ServerSource,
} from './gen-server.ts'
import { LocalProcess } from './local-process.ts'
import type { ProcessKind } from './process-info.ts'
import { reasonText, termText } from './reason-text.ts'
import { KERNEL_SERVERS } from './response-times.ts'
import { ONE_WAY_ADVICE, sendCast } from './send.ts'
import { answerSystem, type SystemTarget } from './system-message.ts'
import { whenExited } from './watchers.ts'

const TIMEOUT = atom('timeout')

/** How long work that may never end can delay `terminate`. */
export const STOP_DELAY_MS = 1000

/**
 * The process of a GenServer. It reads its mailbox directly, one message at a time, and creates a promise only for
 * async handlers. An idle server therefore doesn't keep a suspended async function in memory.
 */
export class LocalServer extends LocalProcess implements ServerProcess, SystemTarget {
  #handlers: ServerHandlers = {}
  #parent: Pid | undefined
  /** True while a handler is running or scheduled. New messages are queued. */
  #busy = true
  /**
   * Number of unanswered calls. If the server never replies to some calls, only this counter grows; no memory is
   * leaked.
   */
  #unanswered = 0
  #stopping: { readonly reason: Term } | undefined
  /** The message being handled, which is logged if the handler throws. */
  #currentMessage: Term
  #continues: Term[] | undefined
  /** Whether the latest handler was `handleContinue`. */
  #isContinuing = false
  /**
   * The time after which a closing server accepts no further continuations. They may form an endless loop,
   * which must also end under a fake clock.
   */
  #chainsEndAt: number | undefined
  #timeout: IdleTimeout | undefined
  /**
   * Messages that are handled even while the server is suspended. Created on `suspend`, and discarded once it has been
   * drained after `resume`.
   */
  #urgent: Term[] | undefined
  #suspended = false
  /** Rejects the promise returned by `begin`. Set while `init` is running. */
  #startFailed: ((error: Error) => void) | undefined

  /**
   * Creates the server and runs `init`. If either fails, the promise rejects and the process exits.
   *
   * @param parent an exit signal from this process stops a server that traps exits. Default: the server itself, as in
   *   OTP.
   */
  begin(source: ServerSource, parent?: Pid): Promise<void> {
    this.#parent = parent
    return new Promise((resolve, reject) => {
      this.#startFailed = reject
      this.#initialize(source).then(
        () => {
          this.#startFailed = undefined
          resolve()
          if (this.ended) return
          this.#run()
        },
        (thrown: unknown) => {
          const reason = toExitReason(thrown)
          // Not logged, because the caller of `begin` gets the error with its cause.
          reject(thrown instanceof ExitError ? thrown : new ExitError(reason, thrown))
          this.end(reason)
        },
      )
    })
  }

  async #initialize(source: ServerSource): Promise<void> {
    this.#handlers = makeServer(source, this)
    await this.#handlers.init?.(this)
    if (this.#stopping !== undefined) throw new ExitError(this.#stopping.reason)
  }

  override get kind(): ProcessKind {
    return 'server'
  }

  /** The handlers created from the source. */
  get handlers(): ServerHandlers {
    return this.#handlers
  }

  stop(reason: Term = NORMAL): void {
    if (this.ended || this.#stopping !== undefined) return
    this.#stopping = { reason }
    this.wake()
  }

  /** Stops the server after the messages that it has received so far, and their continuations. */
  stopInOrder(reason: Term): void {
    this.#chainsEndAt ??= systemClock.now() + STOP_DELAY_MS
    const signal = tuple(EXIT, this.parent, reason)
    // A handler that is waiting in `receive` must not get the signal.
    if (this.length === 0) this.#pushUrgent(signal)
    else this.deliver(signal, 0)
  }

  continue(argument: Term): void {
    if (this.#isContinuing && this.#chainsEndAt !== undefined && systemClock.now() >= this.#chainsEndAt) {
      return this.log('warn', `dropped a chained continuation because it is closing: ${termText(argument)}`)
    }
    this.#continues ??= []
    this.#continues.push(argument)
    this.wake()
  }

  timeout(ms: number, message: Term = TIMEOUT): void {
    duration(ms, 'ms')
    this.#timeout?.timer?.cancel()
    this.#timeout = this.ended || ms === Number.POSITIVE_INFINITY ? undefined : { ms, message }
    // If this is called outside a handler, the server may be idle and must start the timer.
    this.wake()
  }

  override get serving(): boolean {
    // A caller monitors the server for as long as it waits.
    return this.#busy || this.length > 0 || (this.#unanswered > 0 && this.info.monitoredBy > 0)
  }

  override callReceived(): void {
    this.#unanswered++
  }

  override callAnswered(): void {
    this.#unanswered--
  }

  // The `SystemTarget` interface, used by `answerSystem`.

  get parent(): Pid {
    return this.#parent ?? this.pid
  }

  get suspended(): boolean {
    return this.#suspended
  }

  set suspended(suspended: boolean) {
    if (suspended && !this.#suspended) {
      this.#urgent ??= []
      const isUrgent = (message: Term): boolean => this.#isUrgent(message)
      for (let found = this.take(isUrgent); found; found = this.take(isUrgent)) this.#urgent.push(found.message)
    }
    this.#suspended = suspended
  }

  override deliver(message: Term, bytes: number, _peer?: Atom, _as?: unknown, token?: Term): void {
    if (token !== undefined && tracesIncoming(this.table.tracer)) attachCarrier(message, readTraceToken(token))
    if (!this.#isUrgent(message)) return super.deliver(message, bytes)
    // A request to stop keeps its place in the mailbox, but must not be lost if that is full.
    if (!this.#suspended && (message as Tuple)[0] === SYSTEM) return super.deliver(message, bytes)
    if (this.#suspended || !this.push(message, bytes || undefined)) this.#pushUrgent(message)
  }

  #pushUrgent(message: Term): void {
    this.#urgent ??= []
    this.#urgent.push(message)
    this.wake()
  }

  /**
   * Messages are queued unconverted. The payload is converted later, once its call or cast envelope has been removed.
   */
  protected override unpacked(message: Term): Term {
    return message
  }

  /** A server that is already stopping still gets to terminate when a linked process shuts down with it. */
  override receiveExit(source: ExitSource, from: Pid, reason: Term, bytes?: number): void {
    const isStopping = this.#stopping !== undefined || this.#chainsEndAt !== undefined
    if (isStopping && source === 'link' && reason === SHUTDOWN && !this.trapExit) return
    super.receiveExit(source, from, reason, bytes)
  }

  override crash(thrown: unknown): void {
    const reason = toExitReason(thrown)
    if (!this.ended) this.publishCrash(reason, thrown)
    this.#finish(reason, thrown)
  }

  override end(reason: Term): void {
    super.end(reason)
    this.#timeout?.timer?.cancel()
    this.#startFailed?.(this.endError())
    this.#startFailed = undefined
  }

  /** Schedules the message loop, unless it is already running. */
  override wake(): void {
    if (this.#busy) return
    this.#busy = true
    soon(() => this.#run())
  }

  /** Processes pending work until there is none left or a handler returns a promise. */
  #run(): void {
    while (!this.ended) {
      if (this.#stopping !== undefined) return this.#finish(this.#stopping.reason)

      let handled: PromiseLike<void> | undefined
      try {
        if (this.#continues !== undefined && this.#continues.length > 0) {
          if (!takeTurn()) return nextTurn(() => this.#run())
          handled = this.inOwnContext(() => this.#handleContinue(this.#continues?.shift()))
        } else if (this.#urgent !== undefined) {
          if (this.#urgent.length > 0) this.inOwnContext(() => this.#handleUrgent(this.#urgent?.shift()))
          else if (this.#suspended) return this.#becomeIdle()
          else this.#urgent = undefined
        } else if (this.#timeout?.isDue === true) {
          handled = this.inOwnContext(() => this.#handleInfo(this.#takeTimeout()))
        } else if (this.mailbox.length === 0) {
          if (this.#timeout !== undefined) this.#startTimeout(this.#timeout)
          return this.#becomeIdle()
        } else if (takeTurn()) {
          handled = this.inOwnContext(() => this.#handle(this.mailbox.shift()))
        } else {
          return nextTurn(() => this.#run())
        }
      } catch (thrown) {
        return this.crash(thrown)
      }

      if (handled !== undefined) {
        handled.then(
          () => this.#run(),
          (thrown: unknown) => this.crash(thrown),
        )
        return
      }
    }
  }

  #becomeIdle(): void {
    this.#busy = false
    this.#currentMessage = undefined
  }

  #startTimeout(timeout: IdleTimeout): void {
    timeout.timer ??= this.clock.after(timeout.ms, () => {
      timeout.isDue = true
      this.wake()
    })
  }

  /** Removes the idle timeout and returns its message. */
  #takeTimeout(): Term {
    const message = this.#timeout?.message
    this.#timeout?.timer?.cancel()
    this.#timeout = undefined
    return message
  }

  /** Whether a message is handled even while suspended: a `sys` request, or the parent's exit signal. */
  #isUrgent(message: Term): boolean {
    if (!isTuple(message) || message.length !== 3) return false
    return message[0] === SYSTEM ? isFromTuple(message[1]) : message[0] === EXIT && this.parent.equals(message[1])
  }

  #handleUrgent(message: Term): void {
    const [label, from, content] = message as Tuple
    if (label === EXIT) this.stop(content)
    else answerSystem(this, new FromImpl(this, from as Tuple), content)
  }

  #handle(message: Term): PromiseLike<void> | undefined {
    this.#currentMessage = message
    this.#isContinuing = false
    if (this.#timeout !== undefined && !this.#isUrgent(message)) this.#takeTimeout()

    if (isTuple(message)) {
      const label = message[0]
      if (message.length === 3 && label === GEN_CALL && isFromTuple(message[1])) {
        return this.#handleCall(new FromImpl(this, message[1]), message)
      }
      if (message.length === 2 && label === GEN_CAST) return this.#handleCast(message[1])
      if (this.#isUrgent(message)) return void this.#handleUrgent(message)
    }

    return this.#handleInfo(message)
  }

  #handleContinue(argument: Term): PromiseLike<void> | undefined {
    this.#isContinuing = true
    if (this.#handlers.handleContinue === undefined) throw new ExitError(tuple(atom('bad_continue'), argument))
    return ifPromise(this.#handlers.handleContinue(argument, this))
  }

  #handleInfo(message: Term): PromiseLike<void> | undefined {
    if (this.#handlers.handleInfo !== undefined)
      return ifPromise(this.#handlers.handleInfo(fromIncomingTerm(message, this.valueOptions), this))
    this.log('warn', `dropped a message because it has no handleInfo: ${termText(message)}`)
    return undefined
  }

  #handleCall(from: FromImpl, message: Tuple): PromiseLike<void> | undefined {
    const request = fromIncomingTerm(message[2], this.valueOptions)
    if (this.#handlers.handleCall === undefined) throw new ExitError(tuple(atom('bad_call'), request))

    const { durations, tracer } = this.table
    const isObserved = (durations.served.isEnabled || tracesIncoming(tracer)) && !KERNEL_SERVERS.has(this.name ?? '')
    const reply = isObserved
      ? this.#observeCall(from, request, message)
      : this.#handlers.handleCall(request, from, this)
    if (isPromiseLike(reply)) return reply.then((value) => sendReply(from, value))
    sendReply(from, reply)
    return undefined
  }

  #observeCall(from: FromImpl, request: Term, message: Tuple) {
    const { durations, router, tracer } = this.table
    const target = this.name ?? String(this.pid)
    const run = () => this.#handlers.handleCall?.(request, from, this)
    const self = router.nodeAtom.name
    const handle = tracesIncoming(tracer)
      ? () => serveCall(tracer, { kind: 'call', self, node: from.pid.node, target }, getCarrier(message), run)
      : run
    return durations.served.isEnabled ? durations.served.run('call', target, handle) : handle()
  }

  #handleCast(content: Term): PromiseLike<void> | undefined {
    const message = fromIncomingTerm(content, this.valueOptions)
    if (this.#handlers.handleCast === undefined) throw new ExitError(tuple(atom('bad_cast'), message))
    return ifPromise(this.#handlers.handleCast(message, this))
  }

  /** Runs `terminate` and exits. `thrown` is the handler's error, if that caused the exit. */
  #finish(reason: Term, thrown?: unknown): void {
    if (this.ended) return
    this.#busy = true
    this.#terminate(reason).then(
      () => this.#logAndExit(reason, thrown),
      (error: unknown) => {
        if (thrown instanceof Error)
          this.log('error', `crashed with ${thrown.name}: ${thrown.message}`, { err: thrown })
        this.#logAndExit(toExitReason(error), error)
      },
    )
  }

  async #terminate(reason: Term): Promise<void> {
    await this.inOwnContext(() => this.#handlers.terminate?.(reason, this))
  }

  #logAndExit(reason: Term, thrown: unknown): void {
    if (!this.ended && !isCleanExit(reason)) {
      const error = thrown instanceof Error && !(thrown instanceof ExitError) ? thrown : undefined
      if (error === undefined) this.log('error', `exited with reason ${reasonText(reason)}`)
      else {
        const during =
          this.#currentMessage === undefined ? '' : ` (while handling ${describeMessage(this.#currentMessage)})`
        const advice = this.#parent === undefined ? '. To have it restarted, start it with node.supervise()' : ''
        this.log('error', `crashed with ${error.name}: ${error.message}${during}${advice}`, { err: error })
      }
    }
    this.end(reason)
  }
}

function describeMessage(message: Term): string {
  if (isTuple(message) && message[0] === GEN_CALL) return `the call ${termText(message[2])}`
  if (isTuple(message) && message[0] === GEN_CAST) return `the cast ${termText(message[1])}`
  return `the message ${termText(message)}`
}

function sendReply(from: FromImpl, reply: Term | typeof noReply): void {
  if (reply === noReply) return
  try {
    from.reply(reply)
  } catch (error) {
    if (!from.refuse(reply, error)) throw error
  }
}

function ifPromise(result: void | PromiseLike<void>): PromiseLike<void> | undefined {
  return isPromiseLike(result) ? result : undefined
}

/** A message that a server sends itself when no other message arrives for some time. */
interface IdleTimeout {
  readonly ms: number
  readonly message: Term
  /** Started when the server becomes idle. */
  timer?: Timer
  isDue?: boolean
}

export class LocalServerRef implements ServerRef {
  readonly #server: LocalServer
  /** The sender of calls and casts. */
  readonly #outside: LocalProcess

  constructor(server: LocalServer, outside: LocalProcess) {
    this.#server = server
    this.#outside = outside
  }

  get pid(): Pid {
    return this.#server.pid
  }

  call(request: Term, options?: CallOptions): Promise<Term> {
    const { valueOptions } = this.#outside
    const sendCall = () => call(this.#outside, this.pid, toOutgoingTerm(request, valueOptions), options)
    return fromCallResult(sendCall, options?.terms ?? valueOptions)
  }

  cast(message: Term, ...ignored: never[]): boolean {
    rejectSecondArgument(ignored, 'cast()', ONE_WAY_ADVICE)
    return sendCast(this.#outside, this.pid, toOutgoingTerm(message, this.#outside.valueOptions))
  }

  close(reason: Term = SHUTDOWN): Promise<void> {
    this.#server.stopInOrder(reason)
    return whenExited(this.#server)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  toString(): string {
    return this.pid.toString()
  }
}
