import type { EngineContext } from '../../store/engine/engine.ts'
import type { FullTransfer } from './replication/log/actions.ts'
import type { FullTransferReason } from './replication/log/messages.ts'

/** A smaller store is transferred too quickly to be of interest. */
const MIN_LOGGED_BYTES = 8 * 1024 * 1024

const explanations: Record<FullTransferReason, string> = {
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
  logger.info({ store: name, node: peer, reason, bytes }, `store ${name} ${what}, because ${explanations[reason]}`)
}
