import type { ActorClassView, ActorsView } from '../../src/observe/schema/view.ts'

/** Rooms and carts on the given hosts. `id` is the id of one of the slow actors. */
export function fakeActors(hosts: readonly string[], id: string): ActorsView {
  const fakeClass = (name: string, actors: number, turns: number): ActorClassView => ({
    name,
    actors: actors * hosts.length,
    turns: turns * hosts.length,
    queued: 0,
    runningTasks: 3 * hosts.length,
    failingTasks: 0,
    nodes: hosts.map((node) => ({ node, actors, turns, queued: 0, runningTasks: 3, failingTasks: 0 })),
  })

  const slowest = [
    { class: 'Cart', id: 'customer-1042', method: 'checkOut', durationMs: 1240 },
    { class: 'Room', id, method: 'onStart', durationMs: 86 },
  ]

  return {
    classes: [fakeClass('Cart', 412, 38), fakeClass('Room', 57, 210)],
    total: 2,
    slowest: slowest.map((actor, index) => ({ ...actor, node: hosts[index % hosts.length] ?? '' })),
  }
}
