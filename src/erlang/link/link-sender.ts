import { TsunagiError } from '../../base/errors.ts'
import type { Limits } from '../../base/limits.ts'
import { BUFFER_LIMITS, messageLimits } from '../term/encode-limits.ts'
import type { AtomRefs } from '../term/encoder.ts'
import { type Atom, isTuple, Pid, type Reference, type Term, tuple } from '../term/index.ts'
import type { TypeRegistry } from '../term/type-registry.ts'
import { Writer } from '../term/writer.ts'
import { type AtomBudget, NoAtomCache, OutgoingAtomCache } from './atom-cache.ts'
import type { Carrier } from './carrier.ts'
import * as op from './control.ts'
import { BEAM_NODE_FLAGS, DFLAG } from './flags.ts'
import { FRAGMENT_THRESHOLD_BYTES, FragmentScheduler, messageTooLarge, type Source, type Target } from './fragments.ts'
import { MapSetLayout, type MapSetProbe } from './map-set-layout.ts'
import { MessageWriter } from './message-writer.ts'
import { Outbox } from './outbox.ts'

/** Options of a {@link LinkSender}. */
export interface LinkSenderOptions {
  readonly carrier: Carrier
  /** The flags that both nodes announced. */
  readonly flags: bigint
  readonly limits: Limits
  /** Whether keys of plain objects are sent as binaries. */
  readonly stringKeys: boolean
  readonly types?: TypeRegistry | undefined
  readonly probeMapSets?: MapSetProbe | undefined
  /** Limits the atoms introduced to a BEAM peer. Undefined for a Tsunagi peer. */
  readonly budget: AtomBudget | undefined
  /** Called when the queue has fallen to half of the high-water mark after a send returned false. */
  readonly onDrained: () => void
  /** Called when bytes have been sent. */
  readonly onWritten: () => void
}

/**
 * The sending side of a link, with one method per signal. Each returns true, or false while more than
 * `limits.linkHighWater` bytes are queued. Above `limits.linkMax`, messages throw `ERR_LINK_FULL`. Links, monitors and
 * exits are always accepted, because they must fire. Every method throws `ERR_ENCODE` for a value that is not a term. A
 * method that throws has queued nothing.
 *
 * Signals from one process to another are delivered in order. A large message is sent in fragments, interleaved with
 * unrelated signals. Later signals between the same two processes wait until it has been sent, no matter how they
 * address the receiver.
 */
export class LinkSender {
  readonly #flags: bigint
  /** Flags checked for every message, cached as booleans because bigint arithmetic is slow. */
  readonly #sendSender: boolean
  readonly #alias: boolean
  readonly #altact: boolean
  readonly #monitorsPids: boolean
  readonly #monitorsNames: boolean
  readonly #limits: Limits
  readonly #options: LinkSenderOptions
  readonly #outbox: Outbox
  readonly #fragments: FragmentScheduler
  readonly #sets: MapSetLayout
  readonly #mainWriter: MessageWriter
  readonly #hasHeaders: boolean
  #isForTsunagi = false
  #maxMessageBytes = Number.POSITIVE_INFINITY
  #encodeLimits = BUFFER_LIMITS
  #full = false
  /** The number of messages sent so far. */
  messages = 0

  constructor(options: LinkSenderOptions) {
    this.#options = options
    this.#flags = options.flags
    this.#sendSender = this.#has(DFLAG.SEND_SENDER)
    this.#alias = this.#has(DFLAG.ALIAS)
    this.#altact = this.#has(DFLAG.ALTACT_SIG)
    this.#monitorsPids = this.#has(DFLAG.DIST_MONITOR)
    this.#monitorsNames = this.#monitorsPids && this.#has(DFLAG.DIST_MONITOR_NAME)

    this.#limits = options.limits
    this.#outbox = new Outbox(options.carrier, {
      onRoom: () => this.#fragments.feed(),
      onWritten: () => this.#onWritten(),
    })
    this.#fragments = new FragmentScheduler(this.#outbox, options.limits)
    // Elixir 1.14 does not run on OTP 28, which introduced ALTACT_SIG.
    const mayRunOldElixir = this.#has(DFLAG.SPAWN) && !this.#altact
    this.#sets = new MapSetLayout(this.#fragments, mayRunOldElixir ? options.probeMapSets : undefined)

    const cached = this.#has(DFLAG.DIST_HDR_ATOM_CACHE)
    this.#hasHeaders = cached || this.#has(DFLAG.FRAGMENTS)
    const refs = cached ? new OutgoingAtomCache(options.budget) : new NoAtomCache(options.budget)
    this.#mainWriter = this.#createWriter(this.#outbox.writer, refs)
  }

  /** Bytes that have not left this process yet. */
  get queuedBytes(): number {
    return this.#outbox.queuedBytes + this.#fragments.bytesLeft + this.#sets.heldBytes
  }

  /** Bytes sent or queued so far. */
  get bytes(): number {
    return this.#outbox.acceptedBytes
  }

  /** Bytes sent so far. */
  get writtenBytes(): number {
    return this.#outbox.writtenBytes
  }

  /** Whether a send returned false and {@link LinkSenderOptions.onDrained} has not been called since. */
  get full(): boolean {
    return this.#full
  }

  /**
   * Call this when the peer is known to run Tsunagi: `Uint8Array`s are then marked as bytes, and the limits for atoms
   * no longer apply.
   */
  peerIsTsunagi(): void {
    this.#isForTsunagi = true
    this.#mainWriter.isForTsunagi = true
    this.#options.budget?.removeLimits()
    // Assume that the peer's limit equals this node's until the peer announces its own (`LARGEST_MESSAGE_FEATURE`).
    this.maxMessageBytes = this.#limits.fragmentedBytes
  }

  /** The size of the largest message that the peer accepts, in bytes. Larger ones throw `ERR_LIMIT`. */
  get maxMessageBytes(): number {
    return this.#maxMessageBytes
  }

  set maxMessageBytes(bytes: number) {
    this.#maxMessageBytes = bytes
    this.#mainWriter.maxMessageBytes = bytes
    if (this.#isForTsunagi) this.#encodeLimits = messageLimits({ ...this.#limits, fragmentedBytes: bytes })
    this.#mainWriter.out.limits = this.#encodeLimits
    this.#fragments.peerBytes = bytes
  }

  /** @throws TsunagiError `ERR_LIMIT` if the peer rejects messages of this size, in bytes. */
  checkSize(bytes: number): void {
    if (bytes > this.#maxMessageBytes) throw messageTooLarge(bytes, this.#maxMessageBytes, 'the other node')
  }

  /** Call this when the carrier has room again. */
  drained(): void {
    this.#outbox.drained()
  }

  /** Sends a tick, the protocol's heartbeat: four zero bytes. */
  tick(): void {
    this.#outbox.push(Buffer.alloc(4))
  }

  /** Passes everything that is queued to the carrier, including large messages. Later messages are dropped. */
  close(): void {
    this.#sets.release()
    this.#fragments.flush()
    this.#outbox.close()
  }

  /** REG_SEND; or REG_SEND_TT with a token that the peer accepts. */
  sendToName(from: Pid, name: Atom, message: Term, stringKeys?: boolean, token?: Term): boolean {
    this.#checkQueueLimit()

    const trace = this.#acceptedToken(token)
    const traced = trace !== undefined
    const writer = this.#begin(from, name, traced ? 5 : 4, traced ? op.REG_SEND_TT : op.REG_SEND)
    try {
      writer.pid(from)
      writer.unused()
      writer.atom(name)
      if (traced) writer.write(trace)
      writer.payload(message, stringKeys)
    } catch (error) {
      throw writer.fail(message, error)
    }

    return this.#end(writer, from, name)
  }

  /**
   * CALL or BARE_CALL: a message that also makes the sender monitor the receiver. The peer must support the `call` or
   * `bare-call` feature.
   */
  call(from: Pid, to: Pid | Atom, ref: Reference, message: Term, isBare = false): boolean {
    this.#checkQueueLimit()

    const writer = this.#begin(from, to, 4, isBare ? op.BARE_CALL : op.CALL)
    try {
      writer.pid(from)
      writer.reference(ref)
      if (to instanceof Pid) writer.pid(to)
      else writer.atom(to)
      writer.payload(message)
    } catch (error) {
      throw writer.fail(message, error)
    }

    return this.#end(writer, from, to)
  }

  /** BARE_REPLY, to the alias of a call by `caller`. The peer must support the `bare-call` feature. */
  bareReply(from: Pid, alias: Reference, reply: Term, caller: Pid): boolean {
    this.#checkQueueLimit()

    const writer = this.#begin(from, caller, 2, op.BARE_REPLY)
    try {
      writer.reference(alias)
      writer.payload(reply)
    } catch (error) {
      throw writer.fail(reply, error)
    }

    return this.#end(writer, from, caller)
  }

  /** SEND_SENDER, or SEND if the peer does not support it; or SEND_SENDER_TT with a token that the peer accepts. */
  sendToPid(from: Pid, to: Pid, message: Term, stringKeys?: boolean, token?: Term): boolean {
    this.#checkQueueLimit()

    const sender = this.#sendSender
    const trace = this.#acceptedToken(token)
    const traced = trace !== undefined && sender
    const operation = traced ? op.SEND_SENDER_TT : sender ? op.SEND_SENDER : op.SEND

    const writer = this.#begin(from, to, traced ? 4 : 3, operation)
    try {
      if (sender) writer.pid(from)
      else writer.unused()
      writer.pid(to)
      if (traced) writer.write(trace)
      writer.payload(message, stringKeys)
    } catch (error) {
      throw writer.fail(message, error)
    }

    return this.#end(writer, from, to)
  }

  /**
   * ALIAS_SEND, or ALTACT_SIG_SEND if both nodes support it. Does nothing if the peer has no aliases. `owner` is the
   * process that the alias belongs to, if known. Without `owner`, the message also waits for large messages to other
   * processes.
   */
  sendToAlias(from: Pid, to: Reference, message: Term, owner?: Pid): boolean {
    if (!this.#alias) return true
    this.#checkQueueLimit()

    const altact = this.#altact
    const receiver = owner ?? to
    const writer = altact
      ? this.#begin(from, receiver, 4, op.ALTACT_SIG_SEND)
      : this.#begin(from, receiver, 3, op.ALIAS_SEND)
    try {
      if (altact) writer.write(op.ALTACT.alias)
      writer.pid(from)
      writer.reference(to)
      writer.payload(message)
    } catch (error) {
      throw writer.fail(message, error)
    }

    return this.#end(writer, from, receiver)
  }

  link(from: Pid, to: Pid): boolean {
    return this.#control(from, to, op.LINK, [from, to])
  }

  /** UNLINK_ID, or UNLINK if the peer is older than OTP 23. */
  unlink(id: number | bigint, from: Pid, to: Pid): boolean {
    if (!this.#has(DFLAG.UNLINK_ID)) return this.#control(from, to, op.UNLINK, [from, to])
    return this.#control(from, to, op.UNLINK_ID, [id, from, to])
  }

  unlinkAck(id: number | bigint, from: Pid, to: Pid): boolean {
    return this.#control(from, to, op.UNLINK_ID_ACK, [id, from, to])
  }

  /** PAYLOAD_EXIT or EXIT: a linked process has exited. */
  exit(from: Pid, to: Pid, reason: Term): boolean {
    return this.#has(DFLAG.EXIT_PAYLOAD)
      ? this.#control(from, to, op.PAYLOAD_EXIT, [from, to], [reason])
      : this.#control(from, to, op.EXIT, [from, to, reason])
  }

  /** `exit/2`: PAYLOAD_EXIT2, or EXIT2. */
  exit2(from: Pid, to: Pid, reason: Term): boolean {
    return this.#has(DFLAG.EXIT_PAYLOAD)
      ? this.#control(from, to, op.PAYLOAD_EXIT2, [from, to], [reason])
      : this.#control(from, to, op.EXIT2, [from, to, reason])
  }

  /**
   * MONITOR_P. Does nothing if the peer does not support monitors: then the monitor fires only when the link closes.
   */
  monitor(from: Pid, target: Pid | Atom, ref: Reference): boolean {
    return this.#sendMonitorSignal(op.MONITOR_P, from, target, ref)
  }

  demonitor(from: Pid, target: Pid | Atom, ref: Reference): boolean {
    return this.#sendMonitorSignal(op.DEMONITOR_P, from, target, ref)
  }

  /** Written without an array of fields, because every call sends a MONITOR_P and a DEMONITOR_P. */
  #sendMonitorSignal(operation: number, from: Pid, target: Pid | Atom, ref: Reference): boolean {
    const byPid = target instanceof Pid
    if (!(byPid ? this.#monitorsPids : this.#monitorsNames)) return true

    const writer = this.#begin(from, target, 4, operation)
    try {
      // Only a monitor by name can introduce an atom that the peer does not know.
      this.#setBudgetExempt(byPid || operation === op.DEMONITOR_P)
      writer.pid(from)
      if (byPid) writer.pid(target)
      else writer.atom(target)
      writer.reference(ref)
    } catch (error) {
      throw writer.fail(ref, error)
    } finally {
      this.#setBudgetExempt(false)
    }

    return this.#end(writer, from, target)
  }

  /** PAYLOAD_MONITOR_P_EXIT or MONITOR_P_EXIT. If `from` is a registered name, `process` is the pid that exited. */
  monitorExit(from: Pid | Atom, to: Pid, ref: Reference, reason: Term, process?: Pid): boolean {
    const sender = from instanceof Pid ? from : (process ?? ref)
    return this.#has(DFLAG.EXIT_PAYLOAD)
      ? this.#control(sender, to, op.PAYLOAD_MONITOR_P_EXIT, [from, to, ref], [reason])
      : this.#control(sender, to, op.MONITOR_P_EXIT, [from, to, ref, reason])
  }

  /** SPAWN_REPLY: the first signal of the new process. */
  spawnReply(id: Reference, to: Pid, flags: number, result: Pid | Atom): boolean {
    return this.#control(result instanceof Pid ? result : id, to, op.SPAWN_REPLY, [id, to, flags, result])
  }

  /**
   * SPAWN_REQUEST, which the peer must support ({@link DFLAG.SPAWN}); or SPAWN_REQUEST_TT with a token that the peer
   * accepts.
   */
  spawnRequest(
    id: Reference,
    from: Pid,
    groupLeader: Pid,
    mfa: readonly [Atom, Atom],
    args: readonly Term[],
    options: Term,
    token?: Term,
  ): boolean {
    const fields = [id, from, groupLeader, tuple(mfa[0], mfa[1], args.length), options]
    const trace = this.#acceptedToken(token)
    return trace !== undefined
      ? this.#control(id, id, op.SPAWN_REQUEST_TT, [...fields, trace], [args])
      : this.#control(id, id, op.SPAWN_REQUEST, fields, [args])
  }

  /**
   * A BEAM node accepts only a `seq_trace` token, which is a 5-tuple. A Tsunagi node gets just the label of such a
   * token, which is all that it reads.
   */
  #acceptedToken(token: Term): Term {
    if (token === undefined) return undefined
    if (isTuple(token) && token.length === 5) return this.#isForTsunagi ? token[1] : token
    return this.#isForTsunagi ? token : undefined
  }

  #control(from: Source, to: Target, operation: number, fields: readonly Term[], payload?: readonly [Term]): boolean {
    const writer = this.#begin(from, to, fields.length + 1, operation)
    try {
      this.#setBudgetExempt(operation !== op.SPAWN_REQUEST && operation !== op.SPAWN_REQUEST_TT)
      for (const field of fields) writer.write(field)
      this.#setBudgetExempt(false)
      if (payload !== undefined) writer.payload(payload[0])
    } catch (error) {
      throw writer.fail(payload?.[0] ?? fields.at(-1), error)
    } finally {
      this.#setBudgetExempt(false)
    }

    return this.#end(writer, from, to)
  }

  #setBudgetExempt(exempt: boolean): void {
    const { budget } = this.#options
    if (budget !== undefined) budget.exempt = exempt
  }

  #has(flag: bigint): boolean {
    return (this.#flags & flag) !== 0n
  }

  #createWriter(out: Writer, refs: AtomRefs): MessageWriter {
    const writer = new MessageWriter(out, this.#hasHeaders, refs)
    out.limits = this.#encodeLimits
    writer.isForTsunagi = this.#isForTsunagi
    writer.stringKeys = this.#options.stringKeys
    writer.nativeRecords = this.#has(DFLAG.NATIVE_RECORDS)
    writer.types = this.#options.types
    writer.maxMessageBytes = this.#maxMessageBytes
    if ((this.#flags & BEAM_NODE_FLAGS) !== BEAM_NODE_FLAGS) writer.marks = 'none'
    return writer
  }

  #checkQueueLimit(): void {
    if (this.queuedBytes <= this.#limits.linkMax) return
    throw new TsunagiError(
      'ERR_LINK_FULL',
      `more than ${this.#limits.linkMax} bytes are queued for this node; wait for drained() when send returns false`,
    )
  }

  /**
   * A message that has to wait for another one is written to its own buffer. It doesn't use the atom cache, because its
   * position among the other messages is not known yet.
   */
  #begin(from: Source, to: Target, arity: number, operation: number): MessageWriter {
    const mustWait = this.#sets.isHolding || (this.#fragments.busy && this.#fragments.mayDelay(from, to))
    const writer = mustWait
      ? this.#createWriter(new Writer(1024), new NoAtomCache(this.#options.budget))
      : this.#mainWriter
    this.#options.budget?.begin()
    writer.begin(arity, operation)
    return writer
  }

  #end(writer: MessageWriter, from: Source, to: Target): boolean {
    const sets = writer.sets === undefined || this.#sets.isPlain ? undefined : writer.setsFromEnd()
    const size = writer.end()
    this.#options.budget?.sent()
    this.messages++
    if (writer === this.#mainWriter && size <= FRAGMENT_THRESHOLD_BYTES && sets === undefined) this.#outbox.commit(size)
    else this.#schedule(writer, from, to, size, sets)
    if (this.queuedBytes <= this.#limits.linkHighWater) return true
    this.#full = true
    return false
  }

  #schedule(writer: MessageWriter, from: Source, to: Target, size: number, sets: readonly number[] = []): void {
    const { bodyOffset } = writer
    const { frame, slab } = this.#outbox.take(writer.out)
    const fragmented = size > FRAGMENT_THRESHOLD_BYTES && this.#has(DFLAG.FRAGMENTS)
    this.#sets.add(from, to, { frame, slab, bodyOffset, fragmented }, sets)
  }

  #onWritten(): void {
    if (this.#full && this.queuedBytes <= this.#limits.linkHighWater / 2) {
      this.#full = false
      this.#options.onDrained()
    }
    this.#options.onWritten()
  }
}
