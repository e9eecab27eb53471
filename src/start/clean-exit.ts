/*
 * Scripts such as migrations often end with `process.exit(0)` instead of `node.leave()`. To its peers, that looks like
 * a crash. So a node that provides nothing and holds no unique data announces its departure from the `exit` event. No
 * asynchronous work runs after that event, so the announcement is written to the sockets synchronously.
 */

import { HOSTS_SCOPE } from '../actors/protocol/wire.ts'
import { hasCode } from '../base/errors.ts'
import { sharedListener } from '../base/process-events.ts'
import type { NodeCore } from '../erlang/peers/node-core.ts'
import type { NodeServices } from '../node/node-services.ts'
import type { ObservedNode } from '../observe/report/observed-node.ts'
import { isBookkeeping } from '../store/stalled-work.ts'
import type { Store } from '../store/store.ts'

/** The modules and servers that Tsunagi itself provides. */
const KERNEL_NAMES = ['erlang', 'global', 'net_kernel', 'Elixir.GenServer', 'Elixir.Process']
/** The `pg` scopes of actor hosts, BullMQ workers, and NestJS servers or the application's own groups. */
const PROVIDER_SCOPES = [HOSTS_SCOPE, 'bullmq_workers', 'pg']
/** BullMQ's `QueueEvents` registers like a worker, but only listens. */
const QUEUE_EVENTS_SUFFIX = ':qe'

const onExit = sharedListener<number>('exit')

/** Makes a node announce its departure if its process exits with code 0, unless other nodes depend on it. */
export function announceCleanExit(node: ObservedNode, core: NodeCore, services: NodeServices): void {
  const announce = (code: number): void => {
    if (Number(code) !== 0) return
    if (providesSomething(node, services) || node.stores().some((store) => isNeededBy(store, node.name))) return
    for (const link of core.peers.links) {
      services.mesh.announceDisconnect(link.peer)
      link.flushBeforeExit()
    }
  }

  services.host.closeFirst(onExit(announce))
}

function providesSomething(node: ObservedNode, { exposed }: NodeServices): boolean {
  // Each store exposes a module under its own name, for BEAM nodes.
  const builtIn = [...KERNEL_NAMES, ...node.stores().map(({ name }) => name)]
  if (exposed.modules.some((name) => !builtIn.includes(name))) return true

  return node.registered().some((name) => {
    const pid = node.whereis(name)
    if (pid === undefined || KERNEL_NAMES.includes(name)) return false
    if (node.processInfo(pid)?.kind !== 'service') return true
    return PROVIDER_SCOPES.includes(name) && hasProviders(node, name)
  })
}

function hasProviders(node: ObservedNode, scope: string): boolean {
  try {
    const groups = node.pg(scope).localGroups()
    return groups.some((group) => typeof group !== 'string' || !group.endsWith(QUEUE_EVENTS_SUFFIX))
  } catch (error) {
    // The name belongs to something other than a scope, such as a store named `pg`.
    if (hasCode(error, 'ERR_NAME_TAKEN')) return false
    throw error
  }
}

/** Whether a node is a store's member, runs one of its singletons or services, or has the only copy of its data. */
function isNeededBy({ members, name, roles, status }: Store, self: string): boolean {
  if (members.includes(self) || roles.some(({ kind, node }) => kind !== 'lock' && node === self)) return true
  return status.server === undefined && status.size > 0 && status.nodes.length <= 1 && !isBookkeeping(name)
}
