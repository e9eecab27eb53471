import { OptionError } from '../../base/errors.ts'
import { matchAcrossCopies } from '../../base/package-copies.ts'
import { atom } from '../term/atom.ts'
import type { Pid } from '../term/identifiers.ts'
import { type Sendable, type Term, tuple } from '../term/term.ts'
import type { CallOptions } from './address.ts'
import { ExitError, NORMAL } from './exit-reason.ts'
import type { From } from './from.ts'
import type { Process } from './process.ts'

/** Returned by `handleCall` to reply later with `from.reply(value)`. */
export const noReply: unique symbol = Symbol.for('tsunagi.noReply')

/** A server's process. Extends {@link Process} with server-specific methods. */
export interface ServerProcess extends Process {
  /**
   * Stops the server after the running handler has finished and its reply was sent. Runs `terminate`. Can be called
   * from anywhere, such as a timer. Default reason: `normal`.
   */
  stop(reason?: Term): void
  /** Calls `handleContinue` with `argument` before the next message (OTP's `{continue, Argument}`). */
  continue(argument: Term): void
  /**
   * Calls `handleInfo` with `message` if no other message arrives within `ms` milliseconds after the running handler
   * has finished. This is the `Timeout` that a `gen_server` callback can return in OTP. Any message cancels it, so set
   * it again in each handler if needed. A new timeout replaces the previous one. `Infinity` cancels it.
   *
   * @param message default: the atom `timeout`.
   */
  timeout(ms: number, message?: Term): void
}

type Awaitable<T> = T | PromiseLike<T>

/**
 * The callbacks of a GenServer. All of them can be async. The server handles one message at a time, and waits for an
 * async handler to finish before it handles the next one. If a handler throws, the server runs `terminate` and exits.
 */
export interface ServerHandlers<
  Request extends Sendable = Term,
  Reply extends Sendable = Term,
  Cast extends Sendable = Term,
> {
  /** Runs before the first message. `start` resolves after it, or rejects with its error. */
  init?(self: ServerProcess): Awaitable<void>
  /** Handles a call. Returns the reply, or {@link noReply}. Default: the server exits with `{bad_call, Request}`. */
  handleCall?(request: Request, from: From, self: ServerProcess): Awaitable<Reply | typeof noReply>
  /** Handles a cast. Default: the server exits with `{bad_cast, Message}`. */
  handleCast?(message: Cast, self: ServerProcess): Awaitable<void>
  /** Handles all other messages. Default: they are logged and dropped. */
  handleInfo?(message: Term, self: ServerProcess): Awaitable<void>
  /** Handles the argument of {@link ServerProcess.continue}. */
  handleContinue?(argument: Term, self: ServerProcess): Awaitable<void>
  /**
   * Runs last: when the server stops, when a handler throws, or when the supervisor shuts down a server that traps
   * exits. As in OTP, it doesn't run after an exit signal that the server didn't trap.
   */
  terminate?(reason: Term, self: ServerProcess): Awaitable<void>
  /**
   * Returns the state for OTP's `sys:get_state` and `sys:get_status`. Default: the server's enumerable fields, without
   * functions; values that cannot be encoded are replaced with a description. `#private` fields are never shown.
   */
  formatStatus?(): Term
}

/** A running GenServer, returned by `node.start`. It can be used wherever a destination is expected. */
export interface ServerRef<Request extends Sendable = Term, Reply extends Sendable = Term, Cast extends Sendable = Term>
  extends AsyncDisposable {
  readonly pid: Pid
  /** Calls the server. Throws the same errors as `node.call`. */
  call(request: Request, options?: CallOptions): Promise<Reply>
  /** Casts to the server. */
  cast(message: Cast): boolean
  /**
   * Stops the server: lets it handle the messages that it has received so far, then runs `terminate`. Resolves when the
   * server has exited, regardless of the reason, so the server's own handlers must call `stop` instead.
   *
   * @param reason default `shutdown`.
   */
  close(reason?: Term): Promise<void>
}

/** The key of the function that binds a server to its process. The class may come from another copy of the package. */
const BIND = Symbol.for('tsunagi.bind-server.v1')

/**
 * A server that handles `GenServer.call` and `cast` from Erlang, Elixir and TypeScript. Keep its state in fields.
 *
 * ```ts
 * class Counter extends GenServer {
 *   #count = 0
 *   override handleCall(request: Term) {
 *     if (request === atom('next')) return ++this.#count
 *   }
 * }
 * const counter = await node.start(Counter, { name: 'counter' })
 * ```
 *
 * Behaves like OTP's `gen_server`.
 */
export abstract class GenServer<
  Request extends Sendable = Term,
  Reply extends Sendable = Term,
  Cast extends Sendable = Term,
> implements ServerHandlers<Request, Reply, Cast>
{
  #self: ServerProcess | undefined

  static {
    const bind = (server: GenServer, self: ServerProcess): void => {
      if (server.#self !== undefined) throw new OptionError('server', server, 'an instance that was not started before')
      server.#self = self
    }
    Object.defineProperty(GenServer.prototype, BIND, { value: bind })
    matchAcrossCopies(GenServer, 'GenServer')
  }

  /** The server's process. Available once `init` has been called. */
  protected get self(): ServerProcess {
    if (this.#self === undefined) throw new TypeError('a GenServer has no process before it is started')
    return this.#self
  }

  /** See {@link ServerProcess.stop}. */
  protected stop(reason: Term = NORMAL): void {
    this.self.stop(reason)
  }

  /** See {@link ServerProcess.continue}. */
  protected continue(argument: Term): void {
    this.self.continue(argument)
  }

  /** See {@link ServerProcess.timeout}. */
  protected timeout(ms: number, message?: Term): void {
    this.self.timeout(ms, message)
  }

  init(_self: ServerProcess): Awaitable<void> {}

  handleCall(request: Request, _from: From, _self: ServerProcess): Awaitable<Reply | typeof noReply> {
    throw new ExitError(tuple(atom('bad_call'), request as Term))
  }

  handleCast(message: Cast, _self: ServerProcess): Awaitable<void> {
    throw new ExitError(tuple(atom('bad_cast'), message as Term))
  }

  handleInfo?(message: Term, self: ServerProcess): Awaitable<void>
  handleContinue?(argument: Term, self: ServerProcess): Awaitable<void>
  formatStatus?(): Term

  terminate(_reason: Term, _self: ServerProcess): Awaitable<void> {}
}

/**
 * The argument of `node.start`: a class that extends {@link GenServer}, a function that returns a server, an object of
 * handlers, or an instance of such a class. An instance can be started only once.
 */
export type ServerSource<Request extends Sendable = Term, Reply extends Sendable = Term, Cast extends Sendable = Term> =
  | (new () => ServerHandlers<Request, Reply, Cast>)
  | (() => ServerHandlers<Request, Reply, Cast>)
  | ServerHandlers<Request, Reply, Cast>

/** Creates the handlers from a source and binds them to their process. */
export function makeServer(source: ServerSource, self: ServerProcess): ServerHandlers {
  const handlers = typeof source === 'function' ? construct(source) : source
  if (typeof handlers !== 'object' || handlers === null || handlers instanceof Promise) {
    throw new OptionError(
      'server',
      source,
      'a class, a synchronous function that returns a server, an object of handlers, or an instance',
    )
  }
  if (handlers instanceof GenServer) Reflect.get(handlers, BIND)(handlers, self)
  return handlers
}

function construct(source: (new () => ServerHandlers) | (() => ServerHandlers)): ServerHandlers {
  return isClass(source) ? new source() : source()
}

function isClass(source: (new () => ServerHandlers) | (() => ServerHandlers)): source is new () => ServerHandlers {
  return source.prototype instanceof GenServer || /^class\b/.test(Function.prototype.toString.call(source))
}
