import { hasCode } from '../base/errors.ts'
import { withNode } from '../base/node-argument.ts'
import { checkPackage } from '../base/optional-package.ts'
import { withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import { internalsOf } from '../node/internals.ts'
import type { StoreOptions } from '../store/index.ts'
import { milliseconds, storeKey } from './input.ts'
import { openStore } from './open-store.ts'

checkPackage('node-cron', 'tsunagi/node-cron')

/** Tells node-cron whether this process should run a task. */
export interface TsunagiRunCoordinator {
  /** @param lease how long other nodes are locked out of this run, in milliseconds */
  shouldRun(run: string, lease: number): Promise<boolean>
  /** Called when a run that `shouldRun` has allowed has ended. */
  onComplete(run: string): void
}

/**
 * Runs each `distributed` node-cron task on one node of the cluster. If the store has no loader or no majority,
 * node-cron logs the error and skips the run. `node.leave()` leaves new runs to the other nodes, and waits for running ones.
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
  const opened = openStore(node, withDefaults(options, { name: 'node-cron' }))
  /** The runs that this node is claiming or running. */
  const runs: string[] = []
  let isLeaving = false

  void withNode(node, (started) => {
    const shutdown = internalsOf(started).shutdown
    shutdown.add({
      has: (kind) => kind === 'job' && runs.length > 0,
      advance(phase) {
        isLeaving = true
        // No other node repeats a run, so it does not keep the node open beyond the deadline.
        if (phase === 'close' && runs.length > 0) shutdown.cutShort('cron jobs were still running', runs)
      },
    })
  })

  async function claim(run: string, lease: number): Promise<boolean> {
    const { node, store } = await opened()
    try {
      const ttl = milliseconds(lease, 'distributedLease')
      await store.put(storeKey(run), node.name, { expected: 'absent', ttl })
      return true
    } catch (error) {
      if (hasCode(error, 'ERR_VERSION')) return false
      throw error
    }
  }

  // node-cron never calls this if a run's child process is killed, so `leave()` waits for that run until the deadline.
  function onComplete(run: string): void {
    if (runs.includes(run)) runs.splice(runs.indexOf(run), 1)
  }

  return {
    onComplete,
    async shouldRun(run, lease) {
      if (isLeaving) return false
      runs.push(run)
      let isClaimed = false
      try {
        isClaimed = await claim(run, lease)
        return isClaimed
      } finally {
        if (!isClaimed) onComplete(run)
      }
    },
  }
}
