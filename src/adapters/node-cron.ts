import { checkPackage } from '../base/optional-package.ts'
import type { TsunagiNode } from '../index.ts'
import { StoreError, type StoreOptions } from '../store/index.ts'
import { milliseconds, storeKey } from './input.ts'
import { openStore } from './open-store.ts'

checkPackage('node-cron', 'tsunagi/node-cron')

/** Tells node-cron whether this process should run a task. */
export interface TsunagiRunCoordinator {
  /** @param lease how long other nodes are locked out of this run, in milliseconds */
  shouldRun(run: string, lease: number): Promise<boolean>
}

/**
 * Runs each `distributed` node-cron task on one node of the cluster. If the store has no loader or no majority,
 * node-cron logs the error and skips the run.
 *
 * @param node returned by `startNode`, with or without `await`
 * @param options the `node.store` options; `name` is `node-cron` by default
 * @throws like `node.store`
 * @example
 * setRunCoordinator(createRunCoordinator(node))
 */
export function createRunCoordinator(
  node: TsunagiNode | Promise<TsunagiNode>,
  options: StoreOptions = {},
): TsunagiRunCoordinator {
  const opened = openStore(node, { name: 'node-cron', ...options })
  return {
    async shouldRun(run, lease) {
      const { node, store } = await opened()
      try {
        const ttl = milliseconds(lease, 'distributedLease')
        await store.put(storeKey(run), node.name, { expected: 'absent', ttl })
        return true
      } catch (error) {
        if (error instanceof StoreError && error.code === 'ERR_VERSION') return false
        throw error
      }
    },
  }
}
