import { boolean, oneOf, rejectUnknownOptions } from '../../base/options.ts'
import type { Pid, Reference } from '../term/identifiers.ts'
import { checkTermOptions, type OwnTermOptions, type Sendable, type Term } from '../term/term.ts'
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
import type { Match, ReceiveOptions } from './mailbox.ts'

/**
 * A process as its own code sees it: the argument that `node.spawn` passes to the function it runs.
 *
 * Read its messages with `for await (const message of self)` or with {@link Process.receive}.
 *
 * The process exits when the function returns (reason `normal`) or throws, when it calls {@link Process.exit}, or when
 * it receives an exit signal. Its name is then released, its links and monitors fire, and its `for await` loop
 * finishes. Code that is awaiting something else at that moment keeps running; pass it `self.signal` to cancel it. As
 * in OTP, a process that has exited can't affect other processes: `send`, `cast`, `exit` with a pid, `unlink`,
 * `demonitor` and `unalias` do nothing. `receive`, `call`, `link`, `monitor` and `alias` fail with {@link ExitError}.
 */
export interface Process extends AsyncIterable<Term, undefined> {
  /** The process identifier. It can be sent in messages. */
  readonly pid: Pid
  /** The registered name, if any. */
  readonly name: string | undefined
  /** Aborts with an `ExitError` when the process exits. */
  readonly signal: AbortSignal
  /** Number of messages waiting in the mailbox. */
  readonly mailboxLength: number
  /** Number of messages dropped because the mailbox was full. Only counted with `overflow: 'drop'`. */
  readonly dropped: number
  /**
   * Whether exit signals become `{'EXIT', From, Reason}` messages instead of terminating the process (OTP's `trap_exit`
   * process flag). Default false. `kill` cannot be trapped.
   */
  trapExit: boolean

  /**
   * Selective receive: removes and returns the oldest matching message, waiting for one if necessary. Other messages
   * stay in the mailbox. If `match` is a type guard, the result is narrowed to its type.
   *
   * @param match called for each message until it returns true. Default: any message.
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms; `ExitError` when the process exits.
   */
  receive<T extends Term>(match: (message: Term) => message is T, options?: ReceiveOptions): Promise<T>
  receive(match?: Match, options?: ReceiveOptions): Promise<Term>

  /**
   * Sends a message. Returns false if the connection to the receiver's node is over its high-water mark (see
   * `node.drained`), otherwise true. There is no confirmation of delivery. If this process has exited, it sends nothing
   * and returns true.
   *
   * @throws TsunagiError `ERR_NOPROC` for a bare name that is not registered here (like Erlang's `!`), `ERR_LINK_FULL`,
   *   `ERR_ENCODE`.
   */
  send(to: Destination, message: Sendable): boolean

  /**
   * Calls a GenServer and resolves to its reply.
   *
   * @throws CallError `ERR_TIMEOUT`, `ERR_NOPROC`, `ERR_NOCONNECTION` or `ERR_CALL_EXIT` with `reason` and `target`.
   */
  call<Reply extends Sendable = Term>(to: UntypedDestination, request: Sendable, options?: CallOptions): Promise<Reply>
  call<To extends Destination>(to: To, request: RequestOf<To>, options?: CallOptions): Promise<ReplyOf<To>>

  /** Casts to a GenServer: sends `{'$gen_cast', Message}`. Like {@link Process.send}, but never throws `ERR_NOPROC`. */
  cast<To extends Destination>(to: To, message: CastOf<To>): boolean

  /**
   * Links this process to another process: when either exits, the other receives an exit signal. Does nothing if they
   * are already linked.
   *
   * @throws TsunagiError `ERR_NOPROC` if a local process doesn't exist and this process doesn't trap exits. If it does,
   *   or if the other process is remote, an exit signal with reason `noproc` or `noconnection` arrives instead.
   */
  link(pid: Pid): void
  /** Removes a link. After this returns, no exit signal arrives from it. */
  unlink(pid: Pid): void

  /**
   * Monitors a process on any node. The message `{'DOWN', Ref, process, PidOrName, Reason}` arrives exactly once: when
   * the process exits, or if it doesn't exist (`noproc`) or the connection to its node is lost (`noconnection`).
   * `PidOrName` is `{Name, Node}` if the target was a name.
   */
  monitor(target: MonitorTarget): Reference
  /** Removes a monitor. With `flush`, also removes its `DOWN` message from the mailbox. */
  demonitor(ref: Reference, options?: { readonly flush?: boolean | undefined }): void

  /**
   * Creates an alias: a reference that other processes can send messages to. It is valid until {@link Process.unalias}
   * is called or, with `once`, until the first message arrives.
   */
  alias(options?: { readonly once?: boolean | undefined }): Reference
  unalias(ref: Reference): void

  /** Exits this process by throwing an `ExitError`, like Erlang's `exit/1`. The error can be caught. */
  exit(reason: Term): never
  /** Sends an exit signal, like Erlang's `exit/2`. `kill` terminates the target process even if it traps exits. */
  exit(to: Pid, reason: Term): void
}

/** The function that a process runs. It starts after `spawn` has returned. Its result is ignored. */
export type ProcessBody = (self: Process) => unknown

/** Options for `node.spawn`. */
export interface SpawnOptions {
  /** Registers the process under this name before it starts. */
  readonly name?: string | undefined
  /** See {@link Process.trapExit}. Default false. */
  readonly trapExit?: boolean | undefined
  /**
   * The policy for messages that arrive when the mailbox is full. `'exit'` (default): the process exits with reason
   * `mailbox_overflow`; `'drop'`: the message is dropped.
   */
  readonly overflow?: 'exit' | 'drop' | undefined
  /**
   * Overrides the node's term conversion options for this process. Messages from local processes are not encoded, so
   * only `atoms` and `values` affect them.
   */
  readonly terms?: OwnTermOptions | undefined
}

/** The names of {@link SpawnOptions}, for `rejectUnknownOptions`. */
export const SPAWN_OPTIONS = ['name', 'trapExit', 'overflow', 'terms'] as const

/** @throws OptionError */
export function checkSpawnOptions(options: SpawnOptions): void {
  rejectUnknownOptions(options, SPAWN_OPTIONS)
  const { name, overflow, terms, trapExit } = options
  checkTermOptions(terms, 'terms.')
  if (name !== undefined) checkName(name)
  if (trapExit !== undefined) boolean(trapExit, 'trapExit')
  if (overflow !== undefined) oneOf('exit', 'drop')(overflow, 'overflow')
}
