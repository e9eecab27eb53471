import { asBuffer } from '../../../base/layout.ts'
import { printableWithColors } from '../../../base/terminal-text.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import { maskRedacted } from '../../process/redaction.ts'
import type { ServiceProcess } from '../../process/service-process.ts'
import { atomName } from '../../term/atom.ts'
import { atom, decode, encode, ImproperList, isTuple, Pid, print, type Term, tuple } from '../../term/index.ts'
import { isList } from '../../term/term.ts'
import { isDiscarded, writeLogEvent } from './log-event.ts'

/** Calls a function on a peer, and decodes the result with {@link LOSSLESS}. */
export type InternalCall = (node: string, module: string, name: string, args: readonly Term[]) => Promise<Term>

const IO_REQUEST = atom('io_request')
const IO_REPLY = atom('io_reply')
const LOG = atom('log')
const OK = atom('ok')
const EOF = atom('eof')
const ERROR = atom('error')
const BINARY = atom('binary')
const LIST = atom('list')
const ENCODING = atom('encoding')
const LATIN1 = atom('latin1')
const UNICODE = atom('unicode')
const UTF8 = atom('utf8')
const ENOTSUP = tuple(ERROR, atom('enotsup'))
const SYSTEM_LIMIT = tuple(ERROR, atom('system_limit'))
const UNKNOWN = tuple(ERROR, atom('request'))

/** Lossless decoding, because data to be formatted is sent back to its node. */
export const LOSSLESS = { binaries: 'bytes', maps: 'map', floats: 'exact' } as const

/**
 * The group leader of the processes that this node spawns on other nodes. It implements "The Erlang I/O Protocol"
 * (STDLIB User's Guide) for standard output only. OTP forwards the log events of such processes to `logger_proxy` on
 * the group leader's node, where we write them to this node's logger.
 *
 * Most requests contain a function that produces the text, such as `io_lib:format/2`. It is called on the node that
 * sent the request.
 */
export class GroupLeader {
  readonly #core: NodeCore
  readonly #call: InternalCall
  readonly #process: ServiceProcess
  /** The last line that each peer logged, while it is being formatted. Keeps the lines in order. */
  readonly #logging = new Map<string, Promise<void>>()
  /** The number of requests and log events in flight. */
  #inFlight = 0
  #inFlightBytes = 0
  #isDropping = false

  constructor(core: NodeCore, call: InternalCall) {
    this.#core = core
    this.#call = call
    this.#process = core.processes.standIn('logger_proxy', LOSSLESS, (message, peer, bytes) => {
      if (peer !== undefined && isTuple(message)) this.#handle(message, peer.name, bytes)
    })
  }

  get pid(): Pid {
    return this.#process.pid
  }

  #handle(message: readonly Term[], peer: string, bytes: number): void {
    const { limits, logger } = this.#core.options
    const full = this.#inFlight >= limits.spawnedPerPeer || this.#inFlightBytes + bytes > limits.mailboxBytes
    const [label, from, replyAs, request] = message

    if (label === LOG) {
      if (isDiscarded(logger, message[1])) return
      if (!full) void this.#track(bytes, this.#log(message, peer))
      else if (!this.#isDropping) logger.warn({ node: peer }, `dropping log events from ${peer}: the backlog is full`)
      this.#isDropping = full
    } else if (label === IO_REQUEST && message.length === 4 && from instanceof Pid && from.node === peer) {
      const reply = full ? Promise.resolve(SYSTEM_LIMIT) : this.#track(bytes, this.#answer(request, peer))
      void reply.then((term) => this.#send(from, tuple(IO_REPLY, replyAs, term)))
    }
  }

  async #track<Result>(bytes: number, work: Promise<Result>): Promise<Result> {
    this.#inFlight++
    this.#inFlightBytes += bytes
    try {
      return await work
    } finally {
      this.#inFlight--
      this.#inFlightBytes -= bytes
    }
  }

  #send(to: Pid, reply: Term): void {
    try {
      this.#process.send(to, reply)
    } catch (error) {
      this.#core.options.logger.debug({ node: to.node, err: error }, `cannot answer an I/O request of ${to}`)
    }
  }

  /** The reply to an I/O request. */
  async #answer(request: Term, peer: string): Promise<Term> {
    if (!isTuple(request))
      return request === atom('getopts') ? [tuple(BINARY, true), tuple(ENCODING, UNICODE)] : UNKNOWN

    const [name, ...rest] = request
    switch (atomName(name)) {
      case 'put_chars':
        return await this.#putChars(rest, peer)
      case 'requests':
        return await this.#answerAll(rest[0], peer)
      case 'get_chars':
      case 'get_line':
      case 'get_until':
        return EOF
      case 'setopts':
        return isList(rest[0]) && rest[0].every(isSupportedOption) ? OK : ENOTSUP
      case 'get_geometry':
        return process.stdout[rest[0] === atom('rows') ? 'rows' : 'columns'] ?? ENOTSUP
      case 'get_password':
        return ENOTSUP
      default:
        return UNKNOWN
    }
  }

  /** Handles the requests one by one, until one fails. */
  async #answerAll(requests: Term, peer: string): Promise<Term> {
    let reply: Term = OK
    if (!isList(requests)) return UNKNOWN
    for (const request of requests) {
      reply = await this.#answer(request, peer)
      if (isTuple(reply) && reply[0] === ERROR) break
    }
    return reply
  }

  /**
   * `[Encoding, Characters]` or `[Encoding, Module, Function, Arguments]`; nodes without UNICODE_IO omit the encoding.
   */
  async #putChars(given: readonly Term[], peer: string): Promise<Term> {
    const [encoding, ...what] = given.length % 2 === 0 ? given : [LATIN1, ...given]
    try {
      const characters = what.length === 1 ? what[0] : await this.#apply(peer, what)
      await write(printableWithColors(chardataToString(characters, encoding === LATIN1 ? 'latin1' : 'utf8')))
      return OK
    } catch {
      return tuple(ERROR, atom('put_chars'))
    }
  }

  async #apply(peer: string, [module, name, args]: readonly Term[]): Promise<Term> {
    const [moduleName, functionName] = [atomName(module), atomName(name)]
    if (moduleName === undefined || functionName === undefined || !isList(args)) throw new TypeError('not a function')
    return await this.#call(peer, moduleName, functionName, args)
  }

  /** `{log, Level, Format, Args, Meta}` or `{log, Level, StringOrReport, Meta}`. */
  async #log(event: readonly Term[], peer: string): Promise<void> {
    const before = this.#logging.get(peer)
    const line = this.#format(event, peer).then(async (text) => {
      await before
      writeLogEvent(this.#core.options.logger, { node: peer, level: event[1], metadata: event.at(-1), text })
    })

    this.#logging.set(peer, line)
    await line
    if (this.#logging.get(peer) === line) this.#logging.delete(peer)
  }

  async #format([, level, ...rest]: readonly Term[], peer: string): Promise<string> {
    const [what, meta] = [rest.slice(0, -1).map(maskRedacted), rest.at(-1)]
    const isReport = what[0] instanceof Map || (isList(what[0]) && isTuple(what[0][0]))
    const msg = what.length === 2 ? tuple(...what) : tuple(atom(isReport ? 'report' : 'string'), what[0])
    const config = { template: [atom('msg')], single_line: false }

    try {
      const text = await this.#call(peer, 'logger_formatter', 'format', [{ level, msg, meta }, config])
      return chardataToString(text, 'utf8').trim()
    } catch {
      // The peer has disconnected, or its OTP is too old.
      const [message] = what
      const isText = what.length === 1 && isList(message) && message.every(isLatin1)
      return isText ? chardataToString(message, 'utf8') : print(decode(encode(msg)))
    }
  }
}

function isLatin1(code: Term): boolean {
  return typeof code === 'number' && (code & 0xff) === code
}

function isSupportedOption(option: Term): boolean {
  if (option === BINARY || option === LIST) return true
  if (!isTuple(option) || option.length !== 2) return false
  return option[0] === BINARY || (option[0] === ENCODING && (option[1] === UNICODE || option[1] === UTF8))
}

/** Converts Erlang chardata (a binary, or a nested list of characters and binaries) to a string. */
function chardataToString(data: Term, encoding: 'latin1' | 'utf8'): string {
  if (typeof data === 'number') return String.fromCodePoint(data)
  if (data instanceof Uint8Array) return asBuffer(data).toString(encoding)
  if (data instanceof ImproperList)
    return chardataToString(data.elements, encoding) + chardataToString(data.tail, encoding)
  if (isList(data)) return data.map((part) => chardataToString(part, encoding)).join('')
  throw new TypeError('not character data')
}

/**
 * Resolves when the text has been written. If standard output is closed, the text is dropped and the program continues.
 */
function write(text: string): Promise<void> {
  const { stdout } = process
  const ignore = (): void => {}
  return new Promise((resolve) => {
    stdout.once('error', ignore)
    stdout.write(text, (error) => {
      // After a failed write, the `error` event has yet to be emitted.
      if (!error) stdout.off('error', ignore)
      resolve()
    })
  })
}
