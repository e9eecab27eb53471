import { channelWithoutContext, type RoleScope, roleScopes, withoutContext } from '../../base/async-context.ts'
import type { Clock } from '../../base/clock.ts'
import { OptionError } from '../../base/errors.ts'
import { boolean, rejectArgument, rejectSecondArgument, rejectUnknownOptions } from '../../base/options.ts'
import { type Atom, atom } from '../term/atom.ts'
import { Pid, type Reference } from '../term/identifiers.ts'
import { fromCallResult, fromIncomingTerm, toOutgoingTerm } from '../term/json-values.ts'
import {
  type DecodeOptions,
  type OwnTermOptions,
  type Sendable,
  type Term,
  type TermOptions,
  tuple,
} from '../term/term.ts'
import {
  type CallOptions,
  type CastOf,
  checkName,
  type Destination,
  type MonitorTarget,
  type ReplyOf,
  type RequestOf,
  type UntypedDestination,
} from './address.ts'
import { type Caller, call, PendingCall } from './call.ts'
import { EXIT, ExitError, type ExitSource, exitEffect, KILLED, NORMAL, toExitReason } from './exit-reason.ts'
import { replyReference } from './gen.ts'
import { breakLinks, link, unlink } from './links.ts'
import { Mailbox, type MailboxLimits, type Match, type ReceiveOptions, type Receiver, receive } from './mailbox.ts'
import { cancelMonitor, demonitor, type Monitor, type MonitorOwner, monitor } from './monitors.ts'
import { type LinkEnd, PeerMonitor, type ProcessEntry } from './peer.ts'
import { checkSpawnOptions, type Process, type ProcessBody, type SpawnOptions } from './process.ts'
import type { ProcessInfo, ProcessKind } from './process-info.ts'
import type { ProcessTable } from './process-table.ts'
import { reasonText } from './reason-text.ts'
import type { References, ReferenceUse } from './references.ts'
import type { MessageReceiver } from './router.ts'
import { ONE_WAY_ADVICE, reasonForLocalReceiver, sendCast, sendExit, sendMessage } from './send.ts'
import { type Watcher, Watchers } from './watchers.ts'

const MAILBOX_OVERFLOW = atom('mailbox_overflow')

/** Publishes errors that a process did not catch. */
const crashChannel = channelWithoutContext('tsunagi:process:crash')

/**
 * A process on this node. User code sees it as a {@link Process}; the rest of this folder sees it as a {@link
 * ProcessEntry}.
 *
 * A node can run a very large number of processes, so each one uses as little memory as possible. The process is its
 * own mailbox and message iterator. Links, monitors, aliases, calls and the abort signal, which few processes have, are
 * created on first use.
 */
export class LocalProcess extends Mailbox implements Process, ProcessEntry, MonitorOwner, Caller, Receiver {
  readonly pid: Pid
  readonly table: ProcessTable
  trapExit: boolean
  readonly terms: OwnTermOptions | undefined
  /** When the process started, in whole seconds. V8 stores a small integer like this without extra memory. */
  readonly #startedAtSeconds: number
  /** Number of dropped messages, or undefined if the process exits instead of dropping messages. */
  #dropped: number | undefined
  #exited: { readonly reason: Term } | undefined
  #relations: ProcessRelations | undefined

  constructor(table: ProcessTable, options: SpawnOptions) {
    super()
    this.table = table
    this.pid = table.allocatePid()
    this.trapExit = options.trapExit ?? false
    this.terms = options.terms
    this.#startedAtSeconds = Math.trunc(table.clock.now() / 1000)
    this.#dropped = options.overflow === 'drop' ? 0 : undefined
    const scope = roleScopes.getStore()
    if (scope !== undefined) this.#ensureRelations().scope = scope
    table.add(this)
  }

  // Internal interface.

  /** Calls the process's code in no request's context, but fenced like the code that has started the process. */
  inOwnContext<T>(work: () => T): T {
    const scope = this.#relations?.scope
    return withoutContext(scope === undefined ? work : () => scope.run(work))
  }

  get mailbox(): Mailbox {
    return this
  }

  protected override get limits(): MailboxLimits {
    return this.table.limits
  }

  get nameAtom(): Atom | undefined {
    return this.#relations?.name
  }

  set nameAtom(name: Atom | undefined) {
    this.#ensureRelations().name = name
  }

  get clock(): Clock {
    return this.table.clock
  }

  get ended(): boolean {
    return this.#exited !== undefined
  }

  /** Runs the body. Anything it throws becomes the exit reason, never an unhandled rejection. */
  run(body: ProcessBody): void {
    if (this.ended) return
    try {
      const result = body(this) as PromiseLike<unknown> | undefined
      // Bound methods take less memory than closures, and these are kept as long as the process lives.
      if (typeof result?.then === 'function') result.then(this.endNormally.bind(this), this.crash.bind(this))
      else this.end(NORMAL)
    } catch (error) {
      this.crash(error)
    }
  }

  endNormally(): void {
    this.end(NORMAL)
  }

  deliver(message: Term, bytes: number): void {
    const calls = this.#relations?.calls
    if (calls !== undefined && calls.length > 0 && this.takeReply(message)) return
    if (this.push(this.unpacked(message), bytes || undefined)) return

    if (this.#dropped !== undefined) {
      if (this.#dropped++ === 0) this.log('warn', 'is dropping messages: its mailbox is full')
    } else {
      this.log('error', `is exiting: its mailbox is full (${this.length} messages, ${this.bytes} bytes)`)
      this.end(MAILBOX_OVERFLOW)
    }
  }

  /** Converts a message to the form that user code receives. */
  protected unpacked(message: Term): Term {
    return fromIncomingTerm(message, this.valueOptions)
  }

  /** Conversion options for the values that user code sends and receives. */
  get valueOptions(): TermOptions {
    return this.terms ?? this.table.terms
  }

  /**
   * If a message is the reply to a call, settles the call and returns true. Servers before OTP 24 send replies to the
   * pid instead of the alias.
   */
  takeReply(message: Term): boolean {
    const ref = replyReference(message)
    const use = ref === undefined ? undefined : this.table.references.find(ref)
    if (!(use instanceof PendingCall)) return false
    use.deliver(message)
    return true
  }

  /** Handles an exit signal. `bytes` is its size on the wire, if it came from another node. */
  receiveExit(source: ExitSource, from: Pid, reason: Term, bytes = 0): void {
    const effect = exitEffect(source, reason, this.trapExit, from.equals(this.pid))
    if (effect === 'message') this.deliver(tuple(EXIT, from, reason), bytes)
    else if (effect !== 'ignore') this.end(effect === 'kill' ? KILLED : reason)
  }

  protected publishCrash(reason: Term, error: unknown): void {
    const { name, pid, table } = this
    if (crashChannel.hasSubscribers)
      crashChannel.publish({ self: table.router.nodeAtom.name, pid, name, reason, error })
  }

  /** Terminates the process because its code threw. */
  crash(thrown: unknown): void {
    if (this.ended) return
    const reason = toExitReason(thrown)
    this.publishCrash(reason, thrown)

    if (thrown instanceof Error && !(thrown instanceof ExitError)) {
      this.log('error', `crashed with ${thrown.name}: ${thrown.message}`, { err: thrown })
    } else if (!(thrown instanceof Error)) {
      this.log('error', `crashed with a thrown value: ${reasonText(reason)}`)
    }
    this.end(reason)
  }

  end(reason: Term): void {
    if (this.ended) return
    this.#exited = { reason }
    this.close()
    this.table.remove(this)
    const controller = this.#relations?.controller
    if (controller !== undefined) this.inOwnContext(() => controller.abort(this.endError()))
  }

  notifyEnd(): void {
    const relations = this.#relations
    if (relations === undefined) return
    const { aliases, calls, links, monitors, watchers } = relations
    relations.links = undefined
    relations.watchers = undefined

    for (const pending of [...(calls ?? [])]) pending.callerEnded(this.endError())
    for (const alias of aliases ?? []) this.table.references.drop(alias.ref)
    for (const held of monitors ?? []) cancelMonitor(this.table, held)

    const reason = this.#exited?.reason
    if (links !== undefined) breakLinks(this.table, this, links.values(), reason)
    for (const watcher of watchers?.clear() ?? []) {
      watcher.down(watcher instanceof PeerMonitor ? reason : reasonForLocalReceiver(this.table, reason))
    }
  }

  endError(): ExitError {
    return new ExitError(this.#exited?.reason)
  }

  watch(watcher: Watcher): void {
    const relations = this.#ensureRelations()
    relations.watchers ??= new Watchers()
    relations.watchers.add(watcher)
  }

  unwatch(watcher: Watcher): void {
    this.#relations?.watchers?.delete(watcher)
  }

  linkTo(pid: Pid): LinkEnd | undefined {
    return this.#relations?.links?.get(pid.key)
  }

  setLink(pid: Pid, end: LinkEnd): void {
    const relations = this.#ensureRelations()
    relations.links ??= new Map()
    relations.links.set(pid.key, end)
  }

  forgetLink(pid: Pid): void {
    this.#relations?.links?.delete(pid.key)
  }

  addMonitor(added: Monitor): void {
    const relations = this.#ensureRelations()
    relations.monitors ??= new Set()
    relations.monitors.add(added)
  }

  forgetMonitor(removed: Monitor): void {
    this.table.references.drop(removed.ref)
    this.#relations?.monitors?.delete(removed)
  }

  forgetAlias(alias: Alias): void {
    this.table.references.drop(alias.ref)
    this.#relations?.aliases?.delete(alias)
  }

  addCall(pending: PendingCall): void {
    const relations = this.#ensureRelations()
    relations.calls ??= []
    pending.index = relations.calls.push(pending) - 1
  }

  forgetCall(pending: PendingCall): void {
    const calls = this.#relations?.calls
    const last = calls?.at(-1)
    if (calls === undefined || last === undefined || calls[pending.index] !== pending) return
    calls[pending.index] = last
    last.index = pending.index
    calls.pop()
  }

  /** Logs a message prefixed with this process's pid and name. */
  log(level: 'warn' | 'error', message: string, data: object = {}): void {
    const { pid, name } = this
    const subject = name === undefined ? String(pid) : `${pid} (${name})`
    this.table.logger[level](
      { pid: pid.toString(), ...(name === undefined ? {} : { name }), ...data },
      `process ${subject} ${message}`,
    )
  }

  get serving(): boolean {
    return false
  }

  /** Called by `From` for every call that arrives. */
  callReceived(): void {}

  /** Called by `From` for the first reply to a call. */
  callAnswered(): void {}

  get kind(): ProcessKind {
    return 'process'
  }

  get info(): ProcessInfo {
    const { bytes, dropped, kind, length, name, pid, trapExit } = this
    const relations = this.#relations
    return {
      pid,
      name,
      kind,
      mailboxLength: length,
      mailboxBytes: bytes,
      dropped,
      trapExit,
      links: relations?.links?.size ?? 0,
      monitors: relations?.monitors?.size ?? 0,
      monitoredBy: relations?.watchers?.size ?? 0,
      age: Math.trunc(this.clock.now() / 1000) - this.#startedAtSeconds,
    }
  }

  // The `Process` interface.

  get dropped(): number {
    return this.#dropped ?? 0
  }

  get name(): string | undefined {
    return this.nameAtom?.name
  }

  get mailboxLength(): number {
    return this.length
  }

  get signal(): AbortSignal {
    const relations = this.#ensureRelations()
    if (relations.controller === undefined) {
      relations.controller = new AbortController()
      if (this.ended) relations.controller.abort(this.endError())
    }
    return relations.controller.signal
  }

  [Symbol.asyncIterator](): AsyncIterator<Term, undefined> {
    return this
  }

  receive<T extends Term>(match?: Match | ((message: Term) => message is T), options: ReceiveOptions = {}): Promise<T> {
    return receive(this, match, options) as Promise<T>
  }

  send(to: Destination, message: Sendable, ignored?: never): boolean {
    rejectArgument(ignored, 'send()', ONE_WAY_ADVICE)
    return this.ended || sendMessage(this, to, toOutgoingTerm(message, this.valueOptions))
  }

  call<Reply extends Sendable = Term>(to: UntypedDestination, request: Sendable, options?: CallOptions): Promise<Reply>
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>>
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>> {
    if (this.ended) return handledRejection(this.endError())
    const { valueOptions } = this
    const sendCall = () => call(this, to, toOutgoingTerm(request, valueOptions), options)
    return fromCallResult(sendCall, options?.terms ?? valueOptions) as Promise<ReplyOf<To>>
  }

  cast<To extends Destination>(to: To, message: CastOf<To>, ignored?: never): boolean {
    rejectArgument(ignored, 'cast()', ONE_WAY_ADVICE)
    return this.ended || sendCast(this, to, toOutgoingTerm(message, this.valueOptions))
  }

  link(pid: Pid): void {
    this.#assertAlive()
    if (!(pid instanceof Pid)) throw new OptionError('pid', pid, 'a pid, such as server.pid')
    link(this.table, this, pid)
  }

  unlink(pid: Pid): void {
    if (!this.ended) unlink(this.table, this, pid)
  }

  monitor(target: MonitorTarget, ...ignored: never[]): Reference {
    rejectSecondArgument(ignored, 'monitor()', 'To end a monitor, pass its reference to demonitor()')
    this.#assertAlive()
    return monitor(this.table, this, target)
  }

  demonitor(ref: Reference, options: { readonly flush?: boolean } = {}): void {
    rejectUnknownOptions(options, ['flush'])
    const flush = boolean(options.flush ?? false, 'flush')
    if (!this.ended) demonitor(this.table, this, ref, flush)
  }

  alias(options: { readonly once?: boolean } = {}): Reference {
    this.#assertAlive()
    rejectUnknownOptions(options, ['once'])
    const alias = new Alias(this.table.references, this, boolean(options.once ?? false, 'once'))
    const relations = this.#ensureRelations()
    relations.aliases ??= new Set()
    relations.aliases.add(alias)
    return alias.ref
  }

  unalias(ref: Reference): void {
    const alias = this.table.references.find(ref)
    if (alias instanceof Alias && alias.owner === this) this.forgetAlias(alias)
  }

  exit(reason: Term): never
  exit(to: Pid, reason: Term): void
  exit(...args: [Term] | [Pid, Term]): void {
    if (args.length === 1) throw this.ended ? this.endError() : new ExitError(args[0])
    if (!this.ended) sendExit(this, args[0], args[1])
  }

  #ensureRelations(): ProcessRelations {
    this.#relations ??= new ProcessRelations()
    return this.#relations
  }

  #assertAlive(): void {
    if (this.ended) throw this.endError()
  }
}

/** Returns a rejected promise that never triggers an unhandled rejection. */
function handledRejection(error: Error): Promise<never> {
  const rejected = Promise.reject(error)
  rejected.catch(() => {})
  return rejected
}

/** A process's relationships with other processes. Many processes have none, so each field is created lazily. */
class ProcessRelations {
  /** The registered name. */
  name: Atom | undefined
  /** The other end of each link, keyed by `Pid.key`. */
  links: Map<string, LinkEnd> | undefined
  /** Monitors on this process, and calls waiting for its reply. */
  watchers: Watchers | undefined
  /** Monitors held by this process. */
  monitors: Set<Monitor> | undefined
  aliases: Set<Alias> | undefined
  /** Outgoing calls that are waiting for a reply. */
  calls: PendingCall[] | undefined
  /** The source of `self.signal`. */
  controller: AbortController | undefined
  /** The lock, singleton or service under which the process was started. */
  scope: RoleScope | undefined
}

/** A process alias: a reference that can be used as a destination for messages to the process. */
class Alias implements ReferenceUse, MessageReceiver {
  readonly ref: Reference
  readonly owner: LocalProcess
  readonly #once: boolean

  /** With `once`, the alias is removed by the first message. */
  constructor(references: References, owner: LocalProcess, once: boolean) {
    this.ref = references.create(this)
    this.owner = owner
    this.#once = once
  }

  get receiver(): this {
    return this
  }

  get terms(): DecodeOptions | undefined {
    return this.owner.terms
  }

  deliver(message: Term, bytes: number): void {
    if (this.#once) this.owner.forgetAlias(this)
    this.owner.deliver(message, bytes)
  }

  receiveExit(source: ExitSource, from: Pid, reason: Term, bytes?: number): void {
    this.owner.receiveExit(source, from, reason, bytes)
  }
}

/**
 * Represents code that runs outside any process: `node.send`, `node.call` and `node.exit` send from it, because the
 * protocol requires every sender to have a pid. It accepts the replies of servers that reply to a pid, and ignores all
 * other messages and exit signals.
 */
export class ExternalCaller extends LocalProcess {
  override deliver(message: Term): void {
    this.takeReply(message)
  }

  override receiveExit(): void {}
}

/**
 * Creates a process and registers its name. The process doesn't run yet.
 *
 * @throws TsunagiError `ERR_NAME_TAKEN`; OptionError.
 */
export function makeProcess<P extends LocalProcess>(
  table: ProcessTable,
  ProcessClass: new (table: ProcessTable, options: SpawnOptions) => P,
  options: SpawnOptions,
): P {
  checkSpawnOptions(options)
  if (options.name === undefined) return new ProcessClass(table, options)
  const name = checkName(options.name)
  table.names.checkFree(name)
  const process = new ProcessClass(table, options)
  table.names.register(name, process)
  return process
}
