// What the operator is told about a replica's events.
import type { EngineContext } from '../../store/engine/engine.ts'
import { type FullTransfer, type LeaderChange, LOSS_REASONS } from './replication/log/actions.ts'
import type { FullTransferReason } from './replication/log/messages.ts'

/** Logs the loss of a loader and the arrival of the next one. Both lines give the reason as this node saw it. */
export function logLoaderChange({ logger, name }: EngineContext, { name: loader, lost }: LeaderChange): void {
  const what = loader === undefined ? 'has no loader' : `now has the loader ${loader}`
  const why = lost === undefined ? 'this node opened the store' : `${lost.name} ${LOSS_REASONS[lost.reason]}`
  const data = { store: name, loader, previous: lost?.name, reason: lost?.reason ?? 'opened' }
  logger.info(data, `store ${name} ${what}, after ${why}`)
}

/** A smaller store is transferred too quickly to be of interest. */
const MIN_LOGGED_BYTES = 8 * 1024 * 1024

const TRANSFER_REASONS: Record<FullTransferReason, string> = {
  empty: 'that node has no data',
  different: 'the two copies differ too much',
  unrelated: 'that node has data from another history',
  checksum: 'the checksums of the keys that both nodes should share do not match',
  interrupted: 'the comparison of the two copies was interrupted',
}

/** Logs why the loader and a peer exchange more than their differences. @param bytes the size of the store */
export function logFullTransfer({ logger, name }: EngineContext, transfer: FullTransfer, bytes: number): void {
  if (bytes < MIN_LOGGED_BYTES) return
  const { peer, reason } = transfer
  const what = `sends all of its ${Math.round(bytes / 2 ** 20)} MiB to ${peer}`
  logger.info({ store: name, node: peer, reason, bytes }, `store ${name} ${what}, because ${TRANSFER_REASONS[reason]}`)
}

export function logYield({ logger, name }: EngineContext, leader: string): void {
  const what = `store ${name} has joined the store of ${leader}, which has every persistent write of this node's copy`
  logger.info({ store: name, node: leader }, what)
}
