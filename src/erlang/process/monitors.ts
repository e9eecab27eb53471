import { OptionError } from '../../base/errors.ts'
import { type Atom, atom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { isTuple, type Term, type Tuple, tuple } from '../term/term.ts'
import { type MonitorTarget, nodeOf, type RegisteredName, toAddress, toSignalTarget } from './address.ts'
import { DOWN, NOPROC, unencodableReason } from './exit-reason.ts'
import { findReplyAlias } from './gen.ts'
import { type MonitorHooks, PeerMonitor, type ProcessEntry } from './peer.ts'
import type { ProcessTable } from './process-table.ts'
import type { References, ReferenceUse } from './references.ts'
import { type Watchable, Watcher } from './watchers.ts'

// Monitors between processes. Those that local processes hold come first, followed by those that peers hold.

const PROCESS = atom('process')

/** A process that keeps a list of its monitors. */
export interface MonitorOwner extends ProcessEntry {
  addMonitor(monitor: Monitor): void
  forgetMonitor(monitor: Monitor): void
}

/** A monitor held by a local process, on a process of any node. */
export class Monitor extends Watcher implements ReferenceUse {
  readonly ref: Reference
  readonly owner: MonitorOwner
  /** The monitored process, as it is identified in the `DOWN` message. */
  readonly of: Pid | RegisteredName
  readonly target: Watchable

  constructor(references: References, owner: MonitorOwner, of: Pid | RegisteredName, target: Watchable) {
    super()
    this.ref = references.create(this)
    this.owner = owner
    this.of = of
    this.target = target
  }

  get watcher(): this {
    return this
  }

  down(reason: Term): void {
    this.owner.forgetMonitor(this)
    this.owner.deliver(downMessage(this.ref, this.of, reason), 0)
  }
}

/** `{'DOWN', Ref, process, Pid | {Name, Node}, Reason}`. */
function downMessage(ref: Reference, of: Pid | RegisteredName, reason: Term): Tuple {
  return tuple(DOWN, ref, PROCESS, 'name' in of ? tuple(of.name, of.node) : of, reason)
}

function isDownMessageFor(message: Term, ref: Reference): boolean {
  return (
    isTuple(message) &&
    message.length === 5 &&
    (message[0] === DOWN || message[0] === DOWN.name) &&
    ref.equals(message[1])
  )
}

export function monitor(table: ProcessTable, owner: MonitorOwner, target: MonitorTarget): Reference {
  const { references, router } = table
  const of = toAddress(target, router.nodeAtom)
  if (of instanceof Reference) throw new OptionError('target', target, 'a pid, a name, or { name, node }')

  const node = nodeOf(of)
  const remote = node !== router.nodeAtom
  const watched = remote ? table.peer(node) : table.lookUp(of)
  if (watched === undefined) {
    const ref = references.createUnused()
    owner.deliver(downMessage(ref, of, NOPROC), 0)
    return ref
  }

  const created = new Monitor(references, owner, of, watched)
  const { ref } = created
  owner.addMonitor(created)
  watched.watch(created)
  if (!remote) return ref

  try {
    router.monitor(owner.pid, node, toSignalTarget(of), ref)
  } catch (error) {
    owner.forgetMonitor(created)
    watched.unwatch(created)
    throw error
  }
  return ref
}

export function demonitor(table: ProcessTable, owner: MonitorOwner, ref: Reference, flush: boolean): void {
  const found = table.references.find(ref)
  if (found instanceof Monitor && found.owner === owner) cancelMonitor(table, found)
  else if (flush) owner.mailbox.take((message) => isDownMessageFor(message, ref))
}

export function cancelMonitor(table: ProcessTable, monitor: Monitor): void {
  const { of, owner, ref } = monitor
  const { router } = table
  owner.forgetMonitor(monitor)
  monitor.target.unwatch(monitor)
  const node = nodeOf(of)
  if (node !== router.nodeAtom) router.demonitor(owner.pid, node, toSignalTarget(of), ref)
}

/** Handles MONITOR_P. Every monitor is answered: immediately if there is no such process, otherwise when it exits. */
export function handleMonitor(
  table: ProcessTable,
  node: Atom,
  from: Pid,
  target: Pid | Atom,
  ref: Reference,
  hooks?: MonitorHooks,
): void {
  const peer = table.peer(node)
  // References are unique in the cluster, so this is a duplicate. The answer to the first monitor covers it.
  if (peer.monitors.get(ref) !== undefined) return

  const byPid = target instanceof Pid
  const process = byPid ? table.find(target) : table.names.find(target)
  if (process === undefined) return peer.answerMonitor(target, from, ref, NOPROC)
  const created = new PeerMonitor(ref, peer, from, byPid ? undefined : target, process, hooks)
  peer.monitors.add(ref, created)
  process.watch(created)
}

/**
 * Fails a remote process's call with an exit reason that explains why no reply will be sent.
 *
 * @param server if set, the call is failed only if it was made to this process
 */
export function failRemoteCall(table: ProcessTable, [caller, tag]: Tuple, error: unknown, server?: Watchable): void {
  const ref = findReplyAlias(tag) ?? tag
  const node = (caller as Pid).nodeAtom
  const monitor = ref instanceof Reference ? table.peers.get(node)?.monitors.get(ref) : undefined
  if (monitor === undefined || (server !== undefined && monitor.target !== server)) return
  monitor.target.unwatch(monitor)
  monitor.down(unencodableReason(error))
}

/** Removes the monitor that was piggybacked on a request, once the reply has been sent to its reference. */
export function removeRequestMonitor(table: ProcessTable, ref: Reference): void {
  const monitors = table.peers.get(ref.nodeAtom)?.monitors
  const found = monitors?.get(ref)
  if (found?.untilReply !== true) return
  monitors?.delete(ref)
  found.cancel()
}
