import type { EngineContext } from '../../store/engine/engine.ts'
import type { LeaderChange, LeaderLossReason } from './replication/log/actions.ts'

const explanations: Record<LeaderLossReason, string> = {
  left: 'left gracefully',
  disconnected: 'left or disconnected',
  unresponsive: 'stopped responding',
  disk: 'could not write to its disk',
  handover: 'handed over its role',
  resigned: 'stepped down',
  quorum: 'lost contact with a quorum',
  election: 'was superseded in an election',
}

/** Logs the loss of a loader and the arrival of the next one. Both lines give the reason as this node saw it. */
export function logLoaderChange({ logger, name }: EngineContext, { name: loader, lost }: LeaderChange): void {
  const what = loader === undefined ? 'has no loader' : `now has the loader ${loader}`
  const why = lost === undefined ? 'this node opened the store' : `${lost.name} ${explanations[lost.reason]}`
  const data = { store: name, loader, previous: lost?.name, reason: lost?.reason ?? 'opened' }
  logger.info(data, `store ${name} ${what}, after ${why}`)
}
