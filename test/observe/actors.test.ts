import { describe, expect, it } from 'vitest'
import type { ActorsReport } from '../../src/actors/host/report.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor } from '../../src/index.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { buildActors, countActors } from '../../src/observe/sections/actors-section.ts'
import { EVENTUALLY, startHosts } from '../actors/hosts.ts'
import { FakeCluster } from './fake-cluster.ts'
import { parseMetrics } from './http/prometheus.ts'

function rooms(actors: number, turns: number, slowest: ActorsReport['slowest'] = []): { actors: ActorsReport } {
  return {
    actors: { classes: [{ name: 'Room', actors, turns, queued: 1, runningTasks: 2, failingTasks: 3 }], slowest },
  }
}

const slow = (id: string, durationMs: number) => ({ class: 'Room', id, method: 'join', durationMs })

describe('the actors section', () => {
  it('adds up the hosts of a class, computes their rates, and ranks the slowest actors across nodes', () => {
    const cluster = new FakeCluster()
    cluster.report('a@h', ['b@h'], rooms(1, 100))
    cluster.report('b@h', ['a@h'], rooms(1, 100))
    cluster.now += 10_000
    cluster.report('a@h', ['b@h'], rooms(2, 101, [slow('x', 30), slow('y', 10)]))
    cluster.report('b@h', ['a@h'], rooms(3, 102, [slow('z', 20)]))

    const { classes, slowest } = buildActors(cluster.model)
    const nodes = [
      { node: 'a@h', actors: 2, turns: 0.1, queued: 1, runningTasks: 2, failingTasks: 3 },
      { node: 'b@h', actors: 3, turns: 0.2, queued: 1, runningTasks: 2, failingTasks: 3 },
    ]
    expect(classes).toEqual([
      { name: 'Room', actors: 5, turns: 0.3, queued: 2, runningTasks: 4, failingTasks: 6, nodes },
    ])
    expect(slowest.map(({ id, node }) => `${id} on ${node}`)).toEqual(['x on a@h', 'z on b@h', 'y on a@h'])
    expect(countActors(cluster.model)).toBe(5)
  })

  it('tells a host without live actors from nodes that host nothing, and drops a lost host', () => {
    const cluster = new FakeCluster()
    cluster.report('a@h', ['b@h', 'c@h'], { actors: { classes: [], slowest: [] } })
    cluster.report('b@h', ['a@h'], { actors: { classes: [], slowest: [] } })
    expect(countActors(cluster.model)).toBe(null)

    cluster.report('c@h', ['a@h'], rooms(0, 0, [slow('x', 5)]))
    expect(countActors(cluster.model)).toBe(0)

    cluster.report('a@h', ['b@h'], { actors: { classes: [], slowest: [] } })
    expect(countActors(cluster.model)).toBe(null)
    expect(buildActors(cluster.model)).toEqual({ classes: [], total: 0, slowest: [] })
  })
})

describe('/metrics', () => {
  it('reports actors by class and the slowest turn by method, without ids', async () => {
    const opened = deferred<void>()
    class Gate extends Actor {
      async pass(): Promise<void> {
        await opened.promise
      }
    }
    const { host } = await startHosts({ Gate })
    await using dashboard = await openDashboard(host, { processMetrics: false })
    const calls = ['secret-1', 'secret-1', 'secret-2'].map((id) => host.actor<Gate>('Gate', id).pass())
    await expect.poll(() => host.actors().slowest.filter(({ method }) => method === 'pass').length, EVENTUALLY).toBe(2)
    opened.resolve()
    await Promise.all(calls)

    const text = await (await fetch(`${dashboard.url}metrics`)).text()
    const samples = (name: string) => parseMetrics(text).get(name)?.samples
    const { classes, slowest } = host.actors()
    expect(samples('tsunagi_actors')).toMatchObject([{ labels: { class: 'Gate' }, value: 2 }])
    expect(samples('tsunagi_actor_turns_total')).toMatchObject([{ value: classes[0]?.turns }])
    expect(samples('tsunagi_actor_queued_calls')).toMatchObject([{ value: 0 }])
    expect(samples('tsunagi_actor_slowest_turn_seconds')).toMatchObject([
      { labels: { class: 'Gate', method: 'pass' }, value: (slowest[0]?.durationMs ?? 0) / 1000 },
    ])
    expect(text).not.toContain('secret')
  })
})
