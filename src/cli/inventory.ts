import { BeamClient } from '../observe/model/beam-node.ts'
import { ObserveRequestError, requestReport } from '../observe/model/report-client.ts'
import type { PubSubReport, StoreReport } from '../observe/schema/report.ts'
import type { ReportRequest } from '../observe/schema/requests.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'

/** The named resources on a node that commands can refer to. */
export interface Inventory {
  /** The names of registered processes. */
  readonly names: readonly string[]
  readonly pubsubs: readonly PubSubReport[]
  readonly stores: readonly StoreReport[]
}

/**
 * Fetches a connected node's inventory. For a BEAM node, only the registered process names are available.
 *
 * @throws ObserveRequestError if the node does not report its inventory
 */
export async function fetchInventory(cliNode: TsunagiNode, node: string, timeout: number): Promise<Inventory> {
  const question: ReportRequest = { parts: ['processes', 'pubsubs', 'stores'], run: null, revision: 0, watched: false }
  const options = { timeout, signal: AbortSignal.timeout(timeout) }
  try {
    const { processes, pubsubs, stores } = await requestReport(cliNode, node, question, options)
    return { names: processes?.names ?? [], pubsubs: pubsubs ?? [], stores: stores ?? [] }
  } catch (error) {
    if (!(error instanceof ObserveRequestError) || error.state !== 'absent') throw error
    return { names: await new BeamClient(cliNode, node, options).names(), pubsubs: [], stores: [] }
  }
}
