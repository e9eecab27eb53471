import { onTestFinished } from 'vitest'
import type { ActorClasses, HostActorsOptions } from '../../src/actors/host/host-options.ts'
import { HOSTS_SCOPE } from '../../src/actors/protocol/wire.ts'
import { createLogger } from '../../src/base/logger.ts'
import { Actor, silentLogger } from '../../src/index.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { startCluster, type TestClusterOptions } from '../../src/testing/cluster.ts'

/** Appends to a list, so that a lost, repeated or reordered call shows in the state. */
export class Log extends Actor {
  override state = { items: [] as unknown[] }

  add(item: unknown): number {
    return this.state.items.push(item)
  }

  items(): unknown[] {
    return this.state.items
  }

  where(): string {
    return this.node.name
  }
}

interface Setup extends HostActorsOptions {
  /** Default 1. */
  readonly hosts?: number
  readonly node?: TestClusterOptions
}

/** Starts a cluster of some hosts and one caller that has no store. */
export async function startHosts(classes: ActorClasses, { hosts: count = 1, node, ...options }: Setup = {}) {
  const cluster = await startCluster(0, { logger: silentLogger, ...node })
  onTestFinished(() => cluster.close())

  async function startHost(given = classes): Promise<TsunagiNode> {
    const host = await cluster.add()
    await host.hostActors(given, options)
    return host
  }

  /** Resolves when every node knows every host. */
  async function announced(): Promise<void> {
    const open = cluster.nodes.filter(({ closed }) => !closed)
    await Promise.all(open.map((each) => each.pg(HOSTS_SCOPE).ready()))
    await Promise.all(open.flatMap((each) => each.nodes().map((peer) => each.ping(peer))))
  }

  async function addHost(given = classes): Promise<TsunagiNode> {
    const host = await startHost(given)
    await announced()
    return host
  }

  // The caller comes last, because a new store waits a heartbeat for connected nodes to open it.
  const hosts: TsunagiNode[] = []
  while (hosts.length < count) hosts.push(await startHost())
  const caller = await cluster.add()
  await announced()

  const named = (name: string): TsunagiNode => cluster.nodes.find((each) => each.name === name) as TsunagiNode
  return { cluster, caller, hosts, host: hosts[0] as TsunagiNode, addHost, named }
}

/** A logger that keeps the messages about actors, and the warning of `leave()`. */
export function collectLogs() {
  const logged: string[] = []
  return {
    logged,
    logger: createLogger((_, data, message) => ('actor' in data || 'cutShort' in data) && logged.push(message)),
  }
}

export function liveActors(...hosts: readonly TsunagiNode[]): number {
  return hosts.flatMap((host) => host.actors().classes).reduce((sum, { actors }) => sum + actors, 0)
}

export function range(length: number): number[] {
  return Array.from({ length }, (_, index) => index)
}

/** Options for `expect.poll` that allow for a loaded machine. */
export const EVENTUALLY = { timeout: 30_000, interval: 10 }
