import { expect } from 'vitest'
import type { Term } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { ServiceInstance, ServiceState, StartService } from '../../../src/store/index.ts'

export const POLL = { timeout: 30_000, interval: 10 }

/** A service that applies the entries it is called with, where `null` deletes, and replies with its whole state. */
export function keyValues(extra: (state: ServiceState) => Partial<ServiceInstance> = () => ({})): StartService {
  return (state) => ({
    handleCall(entries: Term) {
      for (const [key, value] of entries as [string, Term][]) state.set(key, value ?? undefined)
      return [...state]
    },
    ...extra(state),
  })
}

/** Accepts all changes of the losing side. */
export function takeAll(state: ServiceState): Partial<ServiceInstance> {
  return {
    merge(changes) {
      for (const [key, value] of changes) state.set(key, value)
    },
  }
}

/** Writes to the {@link keyValues} service named `data`, and returns its state. */
export async function write(node: TsunagiNode, values: Record<string, Term> = {}): Promise<Record<string, Term>> {
  const entries = await node.service('data').call(Object.entries(values), { timeout: POLL.timeout })
  return Object.fromEntries(entries as [string, Term][])
}

/** Disconnects two nodes, and waits until each is its own loader. */
export async function split(a: TsunagiNode, b: TsunagiNode): Promise<void> {
  await Promise.all([a.disconnect(b.name), b.disconnect(a.name)])
  await expect.poll(() => [a, b].map((node) => node.store().status.loader), POLL).toEqual([a.name, b.name])
}

/** Connects two nodes, and waits until they share a store. */
export async function heal(a: TsunagiNode, b: TsunagiNode): Promise<void> {
  await a.connect(b.name)
  const state = (node: TsunagiNode): string => `${node.store().status.loader} ${node.store().status.epoch}`
  await expect.poll(() => state(a) === state(b), POLL).toBe(true)
}
