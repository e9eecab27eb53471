// What the operator is told about a replica's events.
import type { EngineContext } from '../../store/engine/engine.ts'
import { type LeaderChange, LOSS_REASONS } from './replication/log/actions.ts'

/** Logs the loss of a loader and the arrival of the next one. Both lines give the reason as this node saw it. */
export function logLoaderChange({ logger, name }: EngineContext, { name: loader, lost }: LeaderChange): void {
  const what = loader === undefined ? 'has no loader' : `now has the loader ${loader}`
  const why = lost === undefined ? 'this node opened the store' : `${lost.name} ${LOSS_REASONS[lost.reason]}`
  const data = { store: name, loader, previous: lost?.name, reason: lost?.reason ?? 'opened' }
  logger.info(data, `store ${name} ${what}, after ${why}`)
}

export function logYield({ logger, name }: EngineContext, leader: string): void {
  const what = `store ${name} has joined the store of ${leader}, which has every persistent write of this node's copy`
  logger.info({ store: name, node: leader }, what)
}
