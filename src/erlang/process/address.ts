import { OptionError } from '../../base/errors.ts'
import { type Atom, atom, isAtom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import type { DecodeOptions, Sendable, Term } from '../term/term.ts'

/** A name registered on a node. `node` defaults to the local node. */
export interface NamedAddress {
  readonly name: string | Atom
  readonly node?: string | Atom
}

/** Anything that runs as a process, such as the result of `node.start`. */
export interface HasPid {
  readonly pid: Pid
}

/**
 * Where a message can be sent: a pid, an alias (a reference created by `self.alias()`), a name registered on this node,
 * a name on any node, or an object with a `pid`.
 */
export type Destination = Pid | Reference | string | Atom | NamedAddress | HasPid

/** A process that can be monitored, identified by its pid or registered name. */
export type MonitorTarget = Pid | string | Atom | NamedAddress

/** A normalized destination, as used in signals. */
export type Address = Pid | Reference | RegisteredName

/** A registered name and its node, both as atoms. */
export interface RegisteredName {
  readonly name: Atom
  readonly node: Atom
}

/** Converts a destination to an address. `localNode` is the name of this node. @throws OptionError */
export function toAddress(to: Destination, localNode: Atom): Address {
  if (to instanceof Pid || to instanceof Reference) return to
  if (typeof to === 'string' && to !== '') return { name: atom(to), node: localNode }
  if (isAtom(to)) return { name: to, node: localNode }
  if (typeof to === 'object' && to !== null) {
    if ('pid' in to && to.pid instanceof Pid) return to.pid
    if ('name' in to)
      return to.node === undefined ? { name: asAtom(to.name), node: localNode } : cachedAddress(to.name, to.node)
  }
  throw new OptionError('to', to, 'a pid, a reference, a name, or { name, node }')
}

/** Returns the node that an address belongs to. */
export function nodeOf(address: Address): Atom {
  return 'nodeAtom' in address ? address.nodeAtom : address.node
}

/** Returns the pid or registered name that identifies the process in signals sent to its node. */
export function toSignalTarget(address: Pid | RegisteredName): Pid | Atom {
  return address instanceof Pid ? address : address.name
}

/** Caches the last `{ name, node }` address, since applications often send many messages to the same one. */
let lastAddress:
  | { readonly name: string | Atom; readonly node: string | Atom; readonly address: RegisteredName }
  | undefined

function cachedAddress(name: string | Atom, node: string | Atom): RegisteredName {
  if (lastAddress?.name === name && lastAddress.node === node) return lastAddress.address
  const address = { name: asAtom(name), node: asAtom(node) }
  lastAddress = { name, node, address }
  return address
}

function asAtom(name: string | Atom): Atom {
  return typeof name === 'string' ? atom(name) : name
}

/**
 * Validates a process name. Like OTP, it rejects `undefined`, which means "no name" in Erlang.
 *
 * @throws OptionError
 */
export function checkName(name: unknown): Atom {
  if (typeof name !== 'string' || name === '' || name === 'undefined') {
    throw new OptionError('name', name, 'a non-empty name other than "undefined"')
  }
  return atom(name)
}

/** Options for a call. */
export interface CallOptions {
  /**
   * How long to wait for the reply, in milliseconds, before rejecting with `ERR_TIMEOUT`. Default 5000; `Infinity`
   * disables the timeout.
   */
  readonly timeout?: number | undefined
  /** Cancels the call, which then rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined
  /** Decoding options for the reply. Defaults to the caller's options. */
  readonly terms?: DecodeOptions | undefined
}

/** A destination without request and reply types: anything except the `ServerRef` that `node.start` returns. */
export type UntypedDestination = Pid | Reference | string | Atom | NamedAddress

/** The request type of a destination: the type declared by its `ServerRef`, or any term. */
export type RequestOf<To> = To extends { call(request: infer Request extends Sendable, options?: CallOptions): unknown }
  ? Request
  : Sendable

/** The reply type of a destination. */
export type ReplyOf<To> = To extends { call(request: never): Promise<infer Reply> } ? Reply : Term

/** The type of the casts that a destination accepts. */
export type CastOf<To> = To extends { cast(message: infer Cast extends Sendable): unknown } ? Cast : Sendable
