import { TsunagiError } from '../../base/errors.ts'
import type { Pid } from '../term/identifiers.ts'
import type { Term } from '../term/term.ts'
import { NOPROC, sendReason } from './exit-reason.ts'
import { type LinkEnd, type Peer, PeerLink, type ProcessEntry } from './peer.ts'
import type { ProcessTable } from './process-table.ts'
import { reasonForLocalReceiver } from './send.ts'

// Links between processes, as local processes request them. `peer-signals.ts` handles the requests of peers.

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

export function addPeerLink(process: ProcessEntry, peer: Peer, pid: Pid): PeerLink {
  const created = new PeerLink(process, peer, pid)
  process.setLink(pid, created)
  peer.links.add(created)
  return created
}

export function removePeerLink(end: PeerLink): void {
  end.peer.links.delete(end)
  end.process.forgetLink(end.pid)
}
