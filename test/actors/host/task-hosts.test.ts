import { expect, it } from 'vitest'
import type { ActorClient } from '../../../src/actors/caller/client.ts'
import { GroupTaskHosts } from '../../../src/actors/host/task-hosts.ts'
import type { ServiceProcess } from '../../../src/erlang/process/service-process.ts'

/** Three hosts that share a `pg` scope. As in `pg`, a process that joins twice must leave twice. */
function threeHosts(canTakeActors = (_host: string) => true) {
  const memberships: { group: string; node: string }[] = []
  const scope = {
    join: (group: unknown, node: string) => memberships.push({ group: JSON.stringify(group), node }),
    leave(group: unknown, node: string): void {
      const index = memberships.findIndex((it) => it.group === JSON.stringify(group) && it.node === node)
      if (index >= 0) memberships.splice(index, 1)
    },
    members: (group: unknown) => memberships.filter((it) => it.group === JSON.stringify(group)),
  }
  const client = { scope, hosts: () => ['a', 'b', 'c'] } as unknown as ActorClient
  const host = (pid: string) => new GroupTaskHosts(client, { pid } as unknown as ServiceProcess, canTakeActors)
  const c = host('c')
  return { a: host('a'), b: host('b'), candidates: (name = 'send') => c.candidates('Room', name).join(''), memberships }
}

it('prefers the hosts that define a task to those that may, and never offers one that lacks it', () => {
  const { a, b, candidates } = threeHosts()
  a.announce('Room', 'send', false)
  expect(candidates()).toBe('bc')
  b.announce('Room', 'send', true)
  expect([candidates(), candidates('other')]).toEqual(['b', 'abc'])
})

it('offers no host that cannot take actors, even if it defines the task', () => {
  const { a, candidates } = threeHosts((host) => host !== 'a')
  a.announce('Room', 'send', true)
  expect(candidates()).toBe('bc')
})

it('keeps announcing that a task is lacking if only some instances define it', () => {
  const { a, candidates } = threeHosts()
  for (const isDefined of [true, false, true]) a.announce('Room', 'send', isDefined)
  expect(candidates()).toBe('bc')
})

it('starts afresh when a class is replaced', () => {
  const { a, candidates, memberships } = threeHosts()
  for (const isDefined of [true, true, false, false]) a.announce('Room', 'send', isDefined)
  a.withdraw('Room')
  expect(memberships).toEqual([])

  a.announce('Room', 'send', true)
  expect(candidates()).toBe('a')
})

it('announces at most 1,000 defined tasks of a class, but every lacking one', () => {
  const { a, candidates } = threeHosts()
  for (let i = 1; i <= 1001; i++) a.announce('Room', `task${i}`, true)
  a.announce('Room', 'send', false)
  expect(['task1000', 'task1001', 'send'].map(candidates)).toEqual(['a', 'abc', 'bc'])
})
