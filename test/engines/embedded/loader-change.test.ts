import { expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'
import { Scene } from './replication/scene.ts'
import type { SimulationObserver } from './simulation/simulated-process.ts'

it.each([
  ['close', 'left or disconnected'],
  ['leave', 'left gracefully'],
] as const)('a node logs each loader, with the reason after %s()', async (stop, reason) => {
  await using cluster = await Cluster.create()
  const a = await cluster.join('a')
  await a.store().ready()
  const b = await cluster.join('b')
  await b.store().ready()
  await a[stop]()
  await b.store().put('k', 1)

  const lines = cluster.lines('info', 'now has the loader').map((line) => line.replace(/.*the loader /, ''))
  const first = `${a.name}, after this node opened the store`
  expect(lines).toEqual([first, first, `${b.name}, after ${a.name} ${reason}`])
})

it.each([
  ['others', 'kill', undefined, 'disconnected'],
  ['others', 'pause', 'paused', 'unresponsive'],
  ['others', 'failDisk', 'disk', 'disk'],
  ['members', 'kill', undefined, 'disconnected'],
  ['members', 'pause', 'quorum', 'unresponsive'],
  ['members', 'failDisk', 'disk', 'election'],
] as const)('among %s, the reason for %s is %s on the loader, and %s elsewhere', (kind, fault, own, seen) => {
  const scene = new Scene({ [kind]: ['a', 'b', 'c'], durable: true, latency: 2 })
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

  expect([loader, ...scene.others(loader)].map(({ name }) => reasons.get(name))).toEqual([own, seen, seen])
})
