import { TsunagiError } from '../../base/errors.ts'
import { encodeTerm } from '../term/encode.ts'
import { EncodeError } from '../term/errors.ts'
import type { Pid } from '../term/identifiers.ts'
import { toOutgoingTerm } from '../term/json-values.ts'
import { envelope, type Sendable, type Term, type Tuple, tuple } from '../term/term.ts'
import { typesOf } from '../term/type-registry.ts'
import { findReplyAlias, plainAlias } from './gen.ts'
import type { LocalProcess } from './local-process.ts'
import { failRemoteCall, removeRequestMonitor } from './monitors.ts'
import { sendMessage } from './send.ts'

/** The caller of a GenServer, passed to `handleCall`. Keep it to reply later. Each call gets one reply. */
export interface From {
  /** The caller. */
  readonly pid: Pid
  /** Identifies the call for the caller. */
  readonly tag: Term

  /**
   * Sends the reply. The reply is dropped if the caller has exited or is no longer waiting, or if the server has
   * exited.
   *
   * @returns false if the connection to the caller is over its high-water mark, or the reply cannot be sent to this
   *   caller: the send buffer is full, the caller's node would exceed its atom limit, or the caller's tag cannot be
   *   encoded. In the latter cases the caller waits until its timeout. Other callers are not affected.
   * @throws TsunagiError `ERR_ENCODE` if the value cannot be encoded.
   */
  reply(value: Sendable): boolean
}

export class FromImpl implements From {
  readonly pid: Pid
  readonly tag: Term
  readonly #server: LocalProcess
  #answered = false

  constructor(server: LocalProcess, from: Tuple) {
    this.#server = server
    this.pid = from[0] as Pid
    this.tag = from[1]
    server.callReceived()
  }

  reply(value: Sendable): boolean {
    if (this.#server.ended) return false
    if (!this.#answered) this.#server.callAnswered()
    this.#answered = true

    try {
      const reply = toOutgoingTerm(value, this.#server.valueOptions)
      return this.#sendBare(reply) ?? this.#sendTagged(reply)
    } catch (error) {
      if (!(error instanceof TsunagiError) || !this.#isCallerFault(error)) throw error
      // Log at debug level, because a peer could otherwise flood the log.
      const { pid, table } = this.#server
      table.logger.debug(
        { pid: pid.toString(), err: error },
        `process ${pid} cannot reply to ${this.pid}: ${error.message}`,
      )
      return false
    }
  }

  /**
   * Handles a reply that could not be sent. If the value is valid but the caller's node cannot represent it, fails the
   * call with an exit reason that explains why. The server keeps running, since otherwise any caller could crash it.
   *
   * @returns false if the value cannot be encoded at all
   */
  refuse(value: Term, error: unknown): boolean {
    try {
      encodeTerm(value, { ...this.#server.valueOptions, forTsunagi: true }, typesOf(this.#server.table.terms))
    } catch {
      return false
    }
    failRemoteCall(this.#server.table, tuple(this.pid, this.tag), error, this.#server)
    return true
  }

  /** Returns undefined if the caller needs the tag. */
  #sendBare(reply: Term): boolean | undefined {
    const alias = plainAlias(this.tag)
    if (alias === undefined) return undefined

    const { pid, table } = this.#server
    const hasRoom = table.router.bareReply?.(pid, alias, reply, this.pid)
    if (hasRoom !== undefined) removeRequestMonitor(table, alias)
    return hasRoom
  }

  #sendTagged(reply: Term): boolean {
    try {
      // The alias is the reply address, and is removed with the call. Callers before OTP 24 have none.
      return sendMessage(this.#server, findReplyAlias(this.tag) ?? this.pid, envelope(this.tag, reply), this.pid)
    } catch (error) {
      throw EncodeError.of(error, 1)
    }
  }

  /** Whether a reply failed because of the caller rather than because of the value. */
  #isCallerFault({ code }: TsunagiError): boolean {
    if (code === 'ERR_LINK_FULL' || code === 'ERR_ATOM_LIMIT') return true
    try {
      encodeTerm(this.tag)
      return false
    } catch {
      return true
    }
  }
}
