/** @module-tag long */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { packMessage, unpackMessage } from '../../src/engines/embedded/pack-message.ts'
import { Scene } from '../engines/embedded/replication/scene.ts'
import { ScheduleFaults } from '../engines/embedded/simulation/schedule-faults.ts'
import type { Mutation, SimulationOptions } from '../engines/embedded/simulation/simulated-process.ts'
import { Random } from '../support/random.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped } from '../support/tools.ts'
import { releasedDirectory } from './build.ts'

/** The number of random schedules. Raise it for manual runs. */
const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 60)
const FAULTS = 60_000

const source = join(releasedDirectory, 'src/engines/mesh')
const describeMixed = existsSync(source)
  ? describe
  : (title: string, body: () => void) => describeSkipped(title, ['the released build'], body)

/** The released build's loaders may roll back writes, but there must be exactly one loader. */
describeMixed('stores of today and of the last release', async () => {
  const { OpenReplica } = await import(/* @vite-ignore */ join(source, 'replication/open/open-replica.ts'))
  const { packMessage: packAsReleased, unpackMessage: unpackAsReleased } = await import(
    /* @vite-ignore */ join(source, 'pack-message.ts')
  )
  const reader = { read: (bytes: Uint8Array) => ({ value: Buffer.from(bytes).toString(), shared: true }) }
  const isReleased = (name: string): boolean => /^[bd]/.test(name)

  const released: SimulationOptions['released'] = (options, saved) =>
    isReleased(options.self) ? new OpenReplica({ ...options, canCompare: () => true }, saved) : undefined
  const mutation: Mutation = {
    tamper: (message, from, to) => {
      const bytes = isReleased(from) ? packAsReleased(message) : packMessage(message)
      return isReleased(to) ? unpackAsReleased(bytes, reader) : unpackMessage(bytes, reader)
    },
  }

  it.each([{ loader: undefined }, { loader: ['a', 'b', 'd'] }])(
    'copy from a node whose disk has failed, and then elect only healthy nodes: %j',
    ({ loader }) => {
      const scene = new Scene({ others: ['a'], loader, durable: true, released, mutation })
      const { simulation } = scene
      scene.put('a', 'before')
      scene.run(1000)
      simulation.failDisk(scene.process('a'))
      for (const name of ['b', 'd']) simulation.start(name)
      scene.run(15_000)
      scene.put('a', 'after')
      scene.run(5000)
      expect(scene.settlements).toEqual(['a', 'a'])

      simulation.kill(scene.loader())
      scene.run(15_000)
      expect(scene.loader().name).not.toBe('a')
      expect(scene.loader().replica.table.size).toBe(2)
      scene.expectEqual()
    },
  )

  it('count released nodes that join the smaller side of a partition', () => {
    const scene = new Scene({ others: ['a', 'c', 'e'], released, mutation })
    const { links } = scene.simulation
    scene.put('a', 'k', 'old')
    scene.run(1000)
    for (const name of 'ce') {
      links.mute('a', name)
      links.mute(name, 'a')
      for (const added of 'bd') links.block(name, added)
    }
    scene.run(10_000)
    for (const name of 'bd') scene.simulation.start(name)
    scene.put('a', 'k', 'three')
    scene.put('c', 'k', 'two')
    scene.run(10_000)
    links.unmuteAll()
    links.unblockAll()
    scene.run(20_000)

    expect(scene.all.map(({ replica }) => replica.table.read('k')?.value)).toEqual(new Array(5).fill('three'))
  })

  it('have one loader and the same values after random faults', { timeout: 60_000 + RUNS * 2000 }, () => {
    for (let run = 0; run < RUNS; run++) {
      const random = new Random(seed + run)
      const names = ['a', 'b', 'c', 'd', 'e'].slice(0, 2 + random.below(4))
      const loader = (seed + run) % 3 === 0 ? names : undefined
      const scene = new Scene({ others: names, loader, seed: seed + run, released, mutation })
      const { simulation } = scene
      const until = simulation.now + FAULTS
      const faults = new ScheduleFaults({ simulation, random, names, members: undefined, durable: false })
      faults.start(until)
      while (simulation.now < until) {
        const writer = scene.all.length === 0 ? undefined : random.pick(scene.all)
        if (writer?.paused === false) scene.put(writer.name, random.pick(['x', 'y', 'z']), `${simulation.now}`)
        scene.run(random.below(200))
      }
      faults.heal()
      scene.run(60_000)
      scene.settlements.length = 0
      for (const { name } of scene.all) scene.put(name, 'last', name, 'all')
      scene.run(5000)
      expect(scene.settlements.sort(), `seed ${seed + run}`).toEqual(scene.all.map(({ name }) => name).sort())
      expect(scene.all.filter(({ replica }) => replica.acceptsWrites)).toHaveLength(1)
      scene.expectEqual()
    }
  })
})
