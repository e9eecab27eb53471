import type { LocalNode } from '../../node/local-node.ts'
import type { StoreCore } from '../values/store-core.ts'
import { SERVICE_SCOPE } from './service-client.ts'

/**
 * Lets the engine batch other nodes' changes while one of those nodes runs a service, until the returned function is
 * called. Nothing else may use the store. An instance leaves its group before it releases its role, so batching has
 * ended by the time this node is due to take over.
 */
export function batchWhileStandingBy(host: LocalNode, core: StoreCore, service: string): () => void {
  const { engine } = core
  const scope = host.pg(SERVICE_SCOPE)
  const update = (): void => {
    const instances = scope.closed ? [] : scope.members(service)
    engine.batchChanges?.(instances.length > 0 && instances.every(({ node }) => node !== host.name))
  }
  const stop = (): void => {
    scope.off('join', update).off('leave', update)
    engine.batchChanges?.(false)
  }

  scope.on('join', update).on('leave', update)
  core.onClose(stop)
  update()
  return stop
}
