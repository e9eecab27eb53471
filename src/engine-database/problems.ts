import type { EngineContext } from '../engine/engine.ts'
import type { SessionLoss } from './session.ts'

/** How long `tsunagi status` reports a rewind. */
const REWIND_TTL_MS = 600_000

/** Tells the operator why a node gives up its locks and reloads a store. */
export function reportSessionLoss({ host, logger, name }: EngineContext, server: string, loss: SessionLoss): void {
  const reaction = 'This node gives up its locks and ephemeral keys, and reloads'
  if (loss === 'forgotten') {
    const cause = `${server} has forgotten this node, after a long disconnection or a restore`
    return logger.warn({ store: name, server }, `store ${name}: ${cause}. ${reaction}`)
  }

  const message = `store ${name} was rewound, and may have lost acknowledged writes`
  const reason = `${server} returned to an earlier state, as after a restore, crash, failover or flush`
  const advice = "If that was not intended, check the server's persistence and replication settings."
  logger.error({ store: name, server }, `${message}: ${reason}. ${reaction}`)
  const timing = { after: 0, ttl: REWIND_TTL_MS }
  host.conditions.raise({ kind: 'store-rewound', subject: name, level: 'warning', message, reason, advice, ...timing })
}
