import { expect, it } from 'vitest'
import type { TopologyConnections } from '../../src/cluster/connections.ts'
import { Membership } from '../../src/cluster/membership.ts'
import type { TopologyReports } from '../../src/cluster/topology-reports.ts'
import type { NodeInternals } from '../../src/node/node-internals.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { randomRuns } from '../support/random-runs.ts'

const NAMES = ['a', 'b', 'c', 'd', 'e']
const MAX_LOST = 3
const RETRY_MS = 70

it('prunes a node once it has been missing for long enough, and retries until its link is gone', async () => {
  for (const random of randomRuns(10)) {
    const clock = new FakeClock()
    let outcome = 'cut'
    const cuts: string[] = []
    async function cut(name: string): Promise<string> {
      cuts.push(name)
      if (outcome === 'error') throw new Error('cannot disconnect')
      return outcome
    }
    const host = { clock, limits: { topologyNames: MAX_LOST } } as unknown as NodeInternals
    const reports = { found() {}, lost() {}, ended() {} } as unknown as TopologyReports
    let pruneAfterMs = 100
    const membership = new Membership(host, reports, { apply() {}, cut } as unknown as TopologyConnections, 100)
    let lost: { name: string; at: number }[] = []

    for (let i = 0; i < 40; i++) {
      clock.advance(random.pick([1, 49, 50, 100]))
      if (random.chance(0.2)) {
        pruneAfterMs = random.pick([0, 100, 150, Number.POSITIVE_INFINITY])
        membership.prune(pruneAfterMs)
      }
      const [now, whole, names] = [clock.now(), random.chance(0.8), NAMES.filter(() => random.chance(0.3))]
      outcome = random.pick(['cut', 'absent', 'wanted', 'error'])

      lost.push(...membership.names.map((name) => ({ name, at: now })))
      lost = lost.filter(({ name }) => !names.includes(name) && Number.isFinite(pruneAfterMs)).slice(-MAX_LOST)
      const due = lost.filter(({ at }) => whole && now >= at + pruneAfterMs).map(({ name }) => name)
      if (outcome === 'cut' || outcome === 'absent') lost = lost.filter(({ name }) => !due.includes(name))
      const waits = lost.map(({ at }) => (at + pruneAfterMs > now ? at + pruneAfterMs - now : RETRY_MS))

      const answer = { nodes: new Map(names.map((name) => [name, { name }])), rejected: [], errors: [], whole }
      const { pruned, failed } = await membership.apply(answer, false, new AbortController().signal)
      expect([cuts.splice(0), pruned, failed.map(({ node }) => node), membership.pruneIn(RETRY_MS)]).toEqual([
        due,
        outcome === 'cut' ? due : [],
        outcome === 'error' ? due : [],
        waits.length === 0 ? undefined : Math.min(...waits),
      ])
    }
  }
})
