import type { EngineContext } from '../../store/engine/engine.ts'
import type { FullTransfer } from './replication/log/actions.ts'
import type { FullTransferReason } from './replication/log/messages.ts'

/** A smaller store is transferred too quickly to be of interest. */
const MIN_LOGGED_BYTES = 8 * 1024 * 1024

const explanations: Record<FullTransferReason, string> = {
  empty: 'that node has no data',
  different: 'the two copies differ too much',
  unrelated: 'that node has data from before the members lost theirs',
  checksum: 'the checksums of the keys that both nodes should share do not match',
  interrupted: 'the comparison of the two copies was interrupted',
  unsupported: 'that node cannot compare the two copies',
}

/** Logs why the loader and a peer exchange more than their differences. @param bytes the size of the store */
export function logFullTransfer({ logger, name }: EngineContext, transfer: FullTransfer, bytes: number): void {
  if (bytes < MIN_LOGGED_BYTES) return
  const { isForMerge, peer, reason } = transfer
  const what = isForMerge
    ? `asks ${peer} for all of its keys to merge them`
    : `sends all of its ${Math.round(bytes / 2 ** 20)} MiB to ${peer}`
  logger.info({ store: name, node: peer, reason, bytes }, `store ${name} ${what}, because ${explanations[reason]}`)
}

/** Reports that a member is discarding committed writes, which its leader lacks. */
export function logRewind({ logger, name }: EngineContext, leader: string): void {
  logger.warn(
    { store: name, node: leader },
    `store ${name} is replacing this member's data with that of ${leader}, which lacks some of its writes. ` +
      'A majority of the members has returned to an earlier state, as after a restore from archives of different ages',
  )
}
