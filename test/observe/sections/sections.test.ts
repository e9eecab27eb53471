import { expect, it } from 'vitest'
import { Charts } from '../../../src/observe/sections/charts.ts'
import { Sections } from '../../../src/observe/sections/sections.ts'
import { Timeline } from '../../../src/observe/sections/timeline.ts'
import { FakeCluster } from '../fake-cluster.ts'

it('the overview of an idle node has the current time, which the dashboard uses to synchronize its clock', () => {
  const cluster = new FakeCluster()
  const { model, now, pairs } = cluster
  cluster.full('a@h')
  const overview = () => {
    const verdict = cluster.verdict()
    return { at: cluster.now, instance: 'one', actions: false, tail: true, interval: 1000, verdict }
  }
  const sections = new Sections({ model, pairs, overview, timeline: new Timeline(now), charts: new Charts(now) })
  const first = sections.get('overview')
  cluster.now += 20_000
  sections.invalidate()
  expect(sections.get('overview')).toBe(first)
  expect(first.at).toBe(now + 20_000)
})
