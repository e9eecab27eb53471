// What the operator is told when two histories of a store have met.
import type { EngineContext } from '../../store/engine/engine.ts'
import { StoreError } from '../../store/engine/store-error.ts'

export function logYield({ logger, name }: EngineContext, leader: string): void {
  const what = `store ${name} has joined the store of ${leader}, which has every persistent write of this node's copy`
  logger.info({ store: name, node: leader }, what)
}

/** @param remedy see `Storage.splitRemedy` */
export function splitError(
  store: string,
  reason: string,
  remedy = 'Its copy is in memory: restart this node to discard it',
): StoreError {
  return new StoreError('ERR_STORE_SPLIT', `the store ${store} is split, and stores never merge: ${reason}. ${remedy}`)
}
