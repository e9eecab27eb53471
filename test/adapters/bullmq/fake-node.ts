import { setImmediate } from 'node:timers/promises'
import type { TsunagiNode } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A node named `self@host`, whose connections, groups and time the test controls. */
export function fakeNode() {
  const clock = new FakeClock()
  const connected = new Set<string>()
  const groups = new Map<string, { node: string }[]>()
  const members = (group: string) => groups.get(group) ?? []
  const scope = { members, groups: () => [...groups.keys()] }
  const links = () => Array.from(connected, (node) => ({ node }))
  const node = { name: 'self@host', clock, nodes: () => [...connected], links, pg: () => scope, spawn() {} }

  return {
    clock,
    connected,
    node: node as unknown as TsunagiNode,
    join(group: string, name: string): void {
      groups.set(group, [...members(group), { node: name }])
    },
    /** Advances the clock, and lets promises settle before and after. */
    async advance(ms: number): Promise<void> {
      await setImmediate()
      clock.advance(ms)
      await setImmediate()
    },
  }
}
