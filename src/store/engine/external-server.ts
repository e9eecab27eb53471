// What all engines do that keep their data on a server.
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from './engine.ts'

/**
 * Makes a leaving node wait for the writes that it has made so far, unless it has lost the server. Returns a function to
 * call when the store closes.
 *
 * @param flush returns undefined if no write is pending, so that a late shutdown does not blame an idle server
 */
export function flushBeforeLeaving(
  { host, name }: EngineContext,
  isConnected: () => boolean,
  flush: () => Promise<unknown> | undefined,
): () => void {
  const { shutdown } = internalsOf(host)
  let state: 'staying' | 'flushing' | 'done' = 'staying'
  return shutdown.add({
    has: (kind) => kind === 'copy' && state === 'flushing' && isConnected(),
    advance: (phase) => {
      if (phase === 'close' && state === 'flushing')
        shutdown.cutShort("the database did not confirm a store's last writes", [name])
      if (phase !== 'handover' || state !== 'staying') return
      const flushed = flush()
      state = flushed === undefined ? 'done' : 'flushing'
      void flushed?.then(() => {
        state = 'done'
        shutdown.poll()
      })
    },
  })
}

/** Tells the operator that a server has lost data, and how this node reacts. */
export function reportRewind({ host, logger, name }: EngineContext, server: string, reaction: string): void {
  const message = `store ${name} was rewound, and may have lost acknowledged writes`
  const reason = `${server} returned to an earlier state, as after a restore, crash, failover or flush`
  const advice = "If that was not intended, check the server's persistence and replication settings."
  logger.error({ store: name, server }, `${message}: ${reason}. ${reaction}`)
  host.conditions.report({ kind: 'store-rewound', subject: name, message, reason, advice })
}
