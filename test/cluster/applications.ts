// Small applications that all use the same names for their store key, module, actor class and service.
import { expect, vi } from 'vitest'
import * as today from '../../src/index.ts'
import type { Cluster } from '../support/cluster.ts'

type Node = today.TsunagiNode
export const WAIT = { timeout: 20_000 }

/** Starts a node whose cluster is named after it: `shop2` is in `shop`. It stores its name under its name. */
export async function startApp(cluster: Cluster, alive: string, options: today.StartOptions = {}, build = today) {
  const name = alive.replace(/\d+$/, '')
  const node = await cluster.start(alive, { cluster: { name, apart: false }, ...options }, build.startNode)
  await node.store().put(alive, alive, WAIT)
  return node
}

/** Provides a module, an actor class and a service that answer with `owner`. */
export async function provide(node: Node, owner: string): Promise<void> {
  class Room extends today.Actor {
    override state = { visits: 0 }
    owner() {
      return owner
    }
    visit() {
      return ++this.state.visits
    }
  }
  node.expose({ users: { owner: () => owner } })
  node.store().service('stock', () => ({ handleCall: () => owner }))
  await node.hostActors({ Room })
}

type Room = today.Actor & { owner(): string; visit(): number }
export const users = (node: Node, options = WAIT) => node.proxy<{ owner(): string }>('users', options)
export const room = (node: Node, id: string, options = WAIT) => node.actor<Room>('Room', id, options)

/** The distinct answers to many calls of what {@link provide} provides. */
export async function ownersSeenBy(node: Node): Promise<unknown[]> {
  const calls = Array.from({ length: 12 }, (_, i) => [users(node).owner(), room(node, `${i}`).owner()]).flat()
  return [...new Set(await Promise.all([...calls, node.service('stock').call('owner', WAIT)]))].sort()
}

/** Connects two nodes without choosing to, and waits for more round trips than it takes their stores to meet. */
export async function meet(a: Node, b: Node): Promise<void> {
  for (let i = 0; i < 4; i++) expect([await a.ping(b.name), await b.ping(a.name)]).toEqual(['pong', 'pong'])
}

/** Waits until the nodes replicate their default store with each other, and with no other node. */
export async function expectOneStore(...nodes: Node[]): Promise<void> {
  const names = nodes.map(({ name }) => name).sort()
  const replicas = (node: Node) => [...new Set([node.name, ...node.store().status.nodes])].sort()
  await vi.waitFor(() => expect(nodes.map(replicas)).toEqual(nodes.map(() => names)), WAIT)
}
