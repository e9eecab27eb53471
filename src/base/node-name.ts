import { randomBytes } from 'node:crypto'
import { OptionError } from './errors.ts'

/** A node's name, `alive@host`, and its two parts. */
export interface NodeName {
  /** The full name. */
  readonly full: string
  /** The part before the `@`. EPMD registers the node under it. */
  readonly alive: string
  /** The part after the `@`: a host name or an IP address. */
  readonly host: string
}

/**
 * Splits `alive@host`. Returns undefined if `text` is not a node name by the rules of OTP's `net_kernel` and EPMD (at
 * most 255 characters).
 */
export function splitNodeName(text: string): NodeName | undefined {
  const at = text.indexOf('@')
  if (at <= 0 || at === text.length - 1 || text.indexOf('@', at + 1) !== -1 || [...text].length > 255) return undefined
  // Control characters could be interpreted by a terminal, and an atom cannot contain a lone surrogate.
  if (/[\s/\p{Cc}\p{Cs}]/u.test(text)) return undefined
  return { full: text, alive: text.slice(0, at), host: text.slice(at + 1) }
}

/** Splits a name like {@link splitNodeName}, but throws an {@link OptionError} for `option` if it is invalid. */
export function checkNodeName(value: unknown, option: string): NodeName {
  const name = typeof value === 'string' ? splitNodeName(value) : undefined
  if (name === undefined) throw new OptionError(option, value, 'a node name such as "app@127.0.0.1"')
  return name
}

/** The part of a node's name after the `@`. */
export function hostOf(name: string): string {
  return name.slice(name.indexOf('@') + 1)
}

/** Created on first use, because it takes about 20 ms. */
let collator: Intl.Collator | undefined

/** Compares names in natural order: `big2` before `big10`. */
export function compareNames(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true })
  return collator.compare(a, b)
}

/**
 * Sorts nodes into the order in which `self` dials them: by name, starting after its own. If nodes with the same list
 * start together, they don't all dial the first node, and most pairs do not dial each other at the same time.
 */
export function inDialOrder<T extends { readonly name: string }>(self: string, nodes: Iterable<T>): T[] {
  const sorted = [...nodes].sort((a, b) => (a.name < b.name ? -1 : 1))
  const next = sorted.findIndex(({ name }) => name > self)
  return next <= 0 ? sorted : [...sorted.slice(next), ...sorted.slice(0, next)]
}

/** Whether a host belongs to a long name (`-name`): it contains a dot or a colon. */
export function isLongHost(host: string): boolean {
  return host.includes('.') || host.includes(':')
}

/** Whether an address or a host name is loopback. */
export function isLoopbackHost(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^(::ffff:)?127\.\d+\.\d+\.\d+$/.test(host)
}

/**
 * Whether a connection is local: its other end is on this machine. It may still be a tunnel to another one. The
 * `plaintext` option, `doctor`, `status` and the dashboard all use this definition.
 */
export function isOnThisMachine(ends: {
  readonly localAddress?: string | undefined
  readonly remoteAddress?: string | undefined
}): boolean {
  const { localAddress, remoteAddress } = ends
  return remoteAddress !== undefined && (remoteAddress === localAddress || isLoopbackHost(remoteAddress))
}

/** Normalizes an address: unwraps an IPv4-mapped IPv6 address, and strips the zone from an IPv6 address. */
export function plainAddress(address: string): string {
  return address.replace(/^::ffff:(?=\d+\.)/i, '').replace(/%.*$/, '')
}

/**
 * Generates a name (without the host) for a temporary `tsunagi` CLI node. Observatories don't show or count CLI nodes.
 */
export function visitorName(): string {
  return `tsunagi-${randomBytes(6).toString('hex')}`
}

/** Whether a name belongs to a temporary `tsunagi` CLI node of any version. */
export function isCliNode(name: string): boolean {
  return /^tsunagi-[0-9a-f]{12}@/.test(name)
}

/** Describes the unreachable process that holds a lock, for the error of a call. `self` is the node that saw the lock. */
export function describeUnreachable(holder: string, self: string): string {
  const which = holder === self ? `another process that is also named ${holder}` : holder
  return `${which}, which is unreachable (it has crashed, or is not connected to this node: check TSUNAGI_PEERS)`
}
