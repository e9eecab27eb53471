import { TsunagiError } from '../../base/errors.ts'
import type { Pid } from '../term/identifiers.ts'
import type { Term } from '../term/term.ts'
import { NOPROC, sendReason } from './exit-reason.ts'
import { type LinkEnd, type Peer, PeerLink, type ProcessEntry } from './peer.ts'
import type { ProcessTable } from './process-table.ts'
import { reasonForLocalReceiver } from './send.ts'

// Links between processes. Operations requested by local processes come first, followed by handlers for peer signals.

/** @throws TsunagiError `ERR_NOPROC` if the local process `pid` doesn't exist and `process` doesn't trap exits. */
export function link(table: ProcessTable, process: ProcessEntry, pid: Pid): void {
  if (pid.equals(process.pid)) return
  const { router } = table
  if (pid.nodeAtom === router.nodeAtom) return linkLocal(table, process, pid)

  const existing = process.linkTo(pid)
  if (existing instanceof PeerLink) {
    if (existing.active) return
    // Reactivate the link, so that the in-flight UNLINK_ID_ACK is ignored.
    existing.unlinking = 0
    router.link(process.pid, pid)
    return
  }

  const created = addPeerLink(process, table.peer(pid.nodeAtom), pid)
  try {
    router.link(process.pid, pid)
  } catch (error) {
    removePeerLink(created)
    throw error
  }
}

function linkLocal(table: ProcessTable, process: ProcessEntry, pid: Pid): void {
  const other = table.find(pid)
  if (other !== undefined) {
    process.setLink(pid, other)
    other.setLink(process.pid, process)
  } else if (process.trapExit) {
    process.receiveExit('link', pid, NOPROC)
  } else {
    throw new TsunagiError('ERR_NOPROC', `cannot link with ${pid}: no such process`)
  }
}

export function unlink(table: ProcessTable, process: ProcessEntry, pid: Pid): void {
  const end = process.linkTo(pid)
  if (end instanceof PeerLink) {
    if (!end.active) return
    end.unlinking = ++end.peer.lastUnlinkId
    table.router.unlink(end.unlinking, process.pid, pid)
  } else if (end !== undefined) {
    process.forgetLink(pid)
    end.forgetLink(process.pid)
  }
}

/** Breaks all links of a local process that has exited. */
export function breakLinks(table: ProcessTable, process: ProcessEntry, ends: Iterable<LinkEnd>, reason: Term): void {
  for (const end of ends) {
    if (end instanceof PeerLink) {
      end.peer.links.delete(end)
      if (end.active) sendReason(reason, (value) => table.router.exit(process.pid, end.pid, value))
    } else {
      end.forgetLink(process.pid)
      end.receiveExit('link', process.pid, reasonForLocalReceiver(table, reason))
    }
  }
}

/** Handles LINK. Ignored if a link already exists, even one that is waiting for its UNLINK_ID_ACK. */
export function handleLink(process: ProcessEntry, peer: Peer, from: Pid): void {
  if (process.linkTo(from) === undefined) addPeerLink(process, peer, from)
}

/** Handles UNLINK_ID and UNLINK. If this node is also unlinking, the link is kept until its UNLINK_ID_ACK arrives. */
export function handleUnlink(process: ProcessEntry, from: Pid): void {
  const end = process.linkTo(from)
  if (end instanceof PeerLink && end.active) removePeerLink(end)
}

/** Handles UNLINK_ID_ACK. */
export function handleUnlinkAck(process: ProcessEntry, from: Pid, id: number | bigint): void {
  const end = process.linkTo(from)
  if (end instanceof PeerLink && !end.active && Number(id) === end.unlinking) removePeerLink(end)
}

/** Handles EXIT: the linked process has exited. A link that is being removed no longer delivers the exit signal. */
export function handleExit(process: ProcessEntry, from: Pid, reason: Term, bytes?: number): void {
  const end = process.linkTo(from)
  if (!(end instanceof PeerLink)) return
  removePeerLink(end)
  if (end.active) process.receiveExit('link', from, reason, bytes)
}

function addPeerLink(process: ProcessEntry, peer: Peer, pid: Pid): PeerLink {
  const created = new PeerLink(process, peer, pid)
  process.setLink(pid, created)
  peer.links.add(created)
  return created
}

function removePeerLink(end: PeerLink): void {
  end.peer.links.delete(end)
  end.process.forgetLink(end.pid)
}
