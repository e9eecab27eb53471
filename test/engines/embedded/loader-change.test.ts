/** @module-tag slow */
import { expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'
import { Scene } from './replication/scene.ts'
import type { SimulationObserver } from './simulation/simulated-process.ts'

it.each(['close', 'leave'] as const)('a node logs each loader, with the reason after %s()', async (stop) => {
  await using cluster = await Cluster.create()
  const a = await cluster.join('a')
  await a.store().ready()
  const b = await cluster.join('b')
  await b.store().ready()
  await a[stop]()
  await b.store().put('k', 1)

  const lines = cluster.lines('info', 'now has the loader').map((line) => line.replace(/.*the loader /, ''))
  const first = `${a.name}, after this node opened the store`
  const second = `${b.name}, after ${a.name} handed over its role`
  expect([lines.slice(0, 2), new Set(lines.slice(2))]).toEqual([[first, first], new Set([second])])
})

it.each([
  ['kill', undefined, 'disconnected'],
  ['pause', 'quorum', 'unresponsive'],
  ['failDisk', 'disk', 'handover'],
] as const)('the reason for %s is %s on the loader, and %s on its successor', (fault, own, seen) => {
  const scene = new Scene({ others: ['a', 'b', 'c'], durable: true, latency: 2 })
  const loader = scene.loader()
  const reasons = new Map<string, string>()
  const observer: SimulationObserver = scene
  observer.leader = ({ name }, _leader, lost) => {
    if (lost?.name === loader.name) reasons.set(name, lost.reason)
  }

  scene.simulation[fault](loader)
  scene.run(15_000)
  if (loader.paused) scene.simulation.resume(loader)
  scene.run(5000)

  expect([loader, scene.loader()].map(({ name }) => reasons.get(name))).toEqual([own, seen])
})
