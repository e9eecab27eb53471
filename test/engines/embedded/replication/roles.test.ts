/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { Version } from '../../../../src/store/engine/version.ts'
import { seed } from '../../../support/seed.ts'
import type { SimulatedLinks } from '../../../support/simulated-links.ts'
import { checkRoles, RoleCluster, type RoleScheduleOptions } from '../simulation/role-checker.ts'
import type { Mutation, SimulatedProcess } from '../simulation/simulated-process.ts'
import { ScheduleError } from '../simulation/store-checker.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 10)
/** A broken protocol must be detected within this number of schedules. */
const DETECTION_RUNS = 100

describe.each([
  { title: 'with members', hasMembers: true },
  { title: 'with automatic voters', hasMembers: false },
])('locks, leaders and singletons $title', ({ hasMembers }) => {
  it('have one holder in random schedules', { timeout: 60_000 + RUNS * 3000 }, () => {
    const seen = { granted: 0, lost: 0, accepted: 0, refused: 0 }
    for (let run = 0; run < RUNS; run++) {
      const report = checkRoles({ hasMembers, seed: seed + run })
      for (const name of Object.keys(seen) as (keyof typeof seen)[]) seen[name] += report[name]
    }
    // Schedules in which nothing happens would prove nothing.
    expect(seen.granted / RUNS).toBeGreaterThan(20)
    expect(seen.lost / RUNS).toBeGreaterThan(1)
    expect(seen.accepted / RUNS).toBeGreaterThan(20)
    expect(seen.refused / RUNS).toBeGreaterThan(10)
  })

  it.each([
    { fault: 'killed', loader: false, time: 100 },
    { fault: 'killed', loader: true, time: 100 },
    { fault: 'frozen', loader: false, time: 10_000 },
    // The revocation delay starts again after the election, because the new loader has seen no renewal.
    { fault: 'frozen', loader: true, time: 15_000 },
  ])('are taken over within $time ms when their holder is $fault (loader: $loader)', ({ fault, loader, time }) => {
    for (let run = 0; run < 20; run++) {
      const taken = takeover({ hasMembers, seed: seed + run }, fault, loader)
      expect(taken).toBeLessThan(time)
    }
  })
})

describe.each([
  { title: 'with members, the loader', hasMembers: true, isLoader: true },
  { title: 'with members, a follower', hasMembers: true, isLoader: false },
  { title: 'with automatic voters, the loader', hasMembers: false, isLoader: true },
  { title: 'with automatic voters, a follower', hasMembers: false, isLoader: false },
])('$title that holds a lock', ({ hasMembers, isLoader }) => {
  const faults: [string, (links: SimulatedLinks, holder: string, other: string) => void][] = [
    ['its connections are reset', (links, holder, other) => links.block(holder, other)],
    ['its messages are lost', (links, holder, other) => links.mute(holder, other)],
    [
      'the network drops everything',
      (links, holder, other) => {
        links.mute(holder, other)
        links.mute(other, holder)
      },
    ],
  ]

  it.each(faults)('is told before its successor starts when %s', (_title, fault) => {
    for (let run = 0; run < 5; run++) {
      const { events, holder, simulation } = lockScene({ hasMembers, seed: seed + run }, isLoader)
      for (const other of simulation.processes.keys())
        if (other !== holder.name) fault(simulation.links, holder.name, other)
      simulation.run(simulation.now + 15_000)
      expect(events).toEqual([`${holder.name} holds`, `${holder.name} lost`, expect.stringContaining('holds')])
    }
  })

  it('keeps it when another node, which may be the loader, freezes', () => {
    for (let run = 0; run < 10; run++) {
      const { events, holder, simulation } = lockScene({ hasMembers, seed: seed + run }, isLoader)
      const others = [...simulation.processes.values()].filter((process) => process !== holder)
      simulation.pause(others.find(({ replica }) => replica.acceptsWrites) ?? (others[0] as SimulatedProcess))
      simulation.run(simulation.now + 20_000)
      expect(events).toEqual([`${holder.name} holds`])
    }
  })
})

it('no second singleton starts after the loader was frozen', () => {
  const singleton = ['singleton', 'x'] as const
  for (let run = 0; run < 60; run++) {
    const names = ['a', 'b', 'c', 'd']
    const options = { seed: seed + run, names, members: undefined, loader: undefined, durable: false, latency: 20 }
    const cluster: RoleCluster = new RoleCluster(
      { ...options, logEntries: 100 },
      {
        granted: () => {
          const holders = cluster.holders(singleton).filter(({ paused }) => !paused)
          expect(holders.map(({ name }) => name)).toHaveLength(1)
        },
        lost: (process, role, key) => {
          cluster.leave(process, key)
          cluster.join(process, role)
        },
        fail: (message) => expect.unreachable(message),
      },
    )
    const { simulation } = cluster
    for (const name of names) cluster.start(name)
    simulation.run(20_000)
    const processes = [...simulation.processes.values()]
    const loader = processes.find(({ replica }) => replica.acceptsWrites)
    if (loader === undefined) return expect.unreachable('there is no loader')
    // In half of the runs, the loader holds the singleton.
    cluster.join(run % 2 === 0 ? loader : (processes.find((process) => process !== loader) ?? loader), singleton)
    simulation.run(simulation.now + 1000)
    for (const process of processes) cluster.join(process, singleton)
    simulation.run(simulation.now + 1000)
    simulation.pause(loader)
    simulation.run(simulation.now + 3000 + (run % 10) * 2000)
    simulation.resume(loader)
    simulation.run(simulation.now + 20_000)
    expect(cluster.holders(singleton)).toHaveLength(1)
  }
})

it('a delayed write with a stale fence has no effect once the floor of its session has passed it', () => {
  const options = { seed, names: ['a'], members: undefined, loader: undefined, durable: false, logEntries: 100 }
  const fail = (message: string): never => expect.unreachable(message)
  const { table } = new RoleCluster(options, { granted: () => {}, lost: () => {}, fail }).start('a').replica
  const bytes = Buffer.from(JSON.stringify({ key: 'gone', role: 'lock x', fence: 1 }))
  const writes = [{ key: 'data lock x', bytes, ttl: undefined, stale: 0, expected: undefined }]
  const entry = (sequence: number, request: number) => ({
    version: new Version(1, 'a', sequence),
    at: 0,
    client: 'b',
    request,
    floor: request,
  })

  table.apply({ ...entry(1, 2), operation: { kind: 'write', writes: [] } })
  table.apply({ ...entry(2, 1), operation: { kind: 'write', writes } })
  expect(table.size).toBe(0)
})

/** Four nodes: one holds a lock, and three wait for it. */
function lockScene({ seed, hasMembers }: RoleScheduleOptions, ofLoader: boolean) {
  const names = ['a', 'b', 'c', 'd']
  const events: string[] = []
  const cluster = new RoleCluster(
    {
      seed,
      names,
      members: hasMembers ? names.slice(0, 3) : undefined,
      loader: undefined,
      durable: false,
      latency: 2,
      notice: 5,
      logEntries: 100,
    },
    {
      granted: ({ name }) => events.push(`${name} holds`),
      lost: ({ name }) => events.push(`${name} lost`),
      fail: (message) => expect.unreachable(message),
    },
  )
  const { simulation } = cluster
  for (const name of names) cluster.start(name)
  simulation.run(20_000 + (seed % 1000))
  const processes = [...simulation.processes.values()]
  const loader = processes.find(({ replica }) => replica.acceptsWrites)
  const victim = processes.find((process) => (process === loader) === ofLoader)
  if (victim === undefined) return expect.unreachable('there is no loader')
  cluster.join(victim, ['lock', 'x'])
  simulation.run(simulation.now + 500)
  for (const process of processes) if (process !== victim) cluster.join(process, ['lock', 'x'])
  simulation.run(simulation.now + 500)
  expect(events).toEqual([`${victim.name} holds`])
  return { events, holder: victim, simulation }
}

it("a failover takes one more election slot if the first candidate lacks the killed loader's last entry", () => {
  const { events, holder, simulation } = lockScene({ hasMembers: true, seed }, true)
  const [first, second] = [...simulation.processes.values()].filter((process) => process !== holder)
  if (first === undefined || second === undefined) return expect.unreachable('there are three members')
  simulation.links.mute(holder.name, first.name)
  const write = { key: 'last', bytes: Buffer.from('v'), ttl: undefined, stale: 0, expected: undefined }
  simulation.submit(holder, { kind: 'write', writes: [write] }, 'majority')
  simulation.run(simulation.now + 20)

  simulation.kill(holder)
  simulation.run(simulation.now + 600)
  expect([events.length, second.replica.acceptsWrites]).toEqual([2, true])
})

/** Returns the lock's failover time after its holder is frozen, or killed with no entry in flight, in milliseconds. */
function takeover(options: RoleScheduleOptions, fault: string, ofLoader: boolean): number {
  const { events, holder: victim, simulation } = lockScene(options, ofLoader)
  const isInFlight = (): boolean =>
    [...simulation.processes.values()].some(({ replica }) => !replica.log.last.equals(victim.replica.log.last))
  if (fault === 'killed') while (isInFlight()) simulation.run(simulation.now + 1)
  const since = simulation.now
  if (fault === 'killed') simulation.kill(victim)
  else simulation.pause(victim)
  while (events.length === 1 && simulation.now < since + 20_000) simulation.run(simulation.now + 1)
  return simulation.now - since
}

const mutations: [string, Mutation][] = [
  [
    'a loader that accepts every fence',
    {
      tamper: (message) => {
        if (message.kind !== 'submit') return message
        return { ...message, requests: message.requests.map((request) => ({ ...request, fence: undefined })) }
      },
    },
  ],
  [
    'a loader that does not remove the candidates of dead nodes',
    {
      tamper: (message) => {
        if (message.kind !== 'append') return message
        const entries = message.entries.map((entry) =>
          entry.operation.kind === 'expire' ? { ...entry, operation: { kind: 'none' as const } } : entry,
        )
        return { ...message, entries }
      },
    },
  ],
]

describe('a broken protocol', () => {
  it.each(mutations)('is noticed, with the timeline: %s', { timeout: 300_000 }, (_name, mutation) => {
    let found: unknown
    for (let run = 0; run < DETECTION_RUNS && found === undefined; run++) {
      try {
        checkRoles({ hasMembers: false, mutation, seed: seed + run })
      } catch (error) {
        found = error
      }
    }
    expect(found).toBeInstanceOf(ScheduleError)
    expect((found as ScheduleError).message).toMatch(/^seed \d+: .*\n(?:.*\n)*\d+ ms: .* holds /)
  })
})
