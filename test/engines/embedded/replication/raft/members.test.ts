/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { seed } from '../../../../support/seed.ts'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

/** Number of runs of each kind. `npm run check:store` runs many more. */
const RUNS = Math.ceil(Number(process.env.TSUNAGI_STORE_RUNS ?? 60) / 12)
const three = ['a', 'b', 'c']

/**
 * The maximum latency, and the longest time that a write may wait, in milliseconds. On the slow network, two candidates
 * can split the vote several times in a row, and each time the voters wait for a full lease.
 */
const NETWORKS = [
  { latency: 50, maxWait: 1000 },
  { latency: 400, maxWait: 50_000 },
] as const

/** A rolling deploy during which all ready nodes write ten times a second. */
class Deploy {
  readonly #scene: Scene
  readonly #maxWait: number
  /** The number of writes after each tenth of a second. */
  readonly #written = [0]

  constructor(scene: Scene, maxWait: number) {
    this.#scene = scene
    this.#maxWait = maxWait
  }

  get written(): number {
    return this.#written.at(-1) as number
  }

  /** Restarts the nodes one at a time with the new member list, waiting for each to be ready. */
  run(members: readonly string[], order: readonly string[]): void {
    const { simulation } = this.#scene
    simulation.members = members
    for (const name of order) {
      const old = simulation.processes.get(name)
      this.#scene.run(5000)
      if (old !== undefined) this.#close(old)
      const back = simulation.now + 3000
      this.#writeUntil(name, () => simulation.now > back)
      const { replica } = simulation.start(name)
      this.#writeUntil(name, () => replica.status.ready)
    }
  }

  /** A node's pending writes are lost when it exits, so they must complete first. That can take an election. */
  #close(process: SimulatedProcess): void {
    for (let time = 0; !process.replica.requests.isEmpty; time += 100) {
      if (time > this.#maxWait) throw new Error(`a write has waited for ${this.#maxWait} ms`)
      this.#scene.run(100)
    }
    this.#scene.simulation.close(process)
  }

  #writeUntil(restarted: string, holds: () => boolean): void {
    const scene = this.#scene
    for (let time = 0; !holds(); time += 100) {
      if (time > 60_000) throw new Error('it took longer than a minute')
      let { written } = this
      for (const { name } of scene.all) if (name !== restarted) scene.put(name, `k${written++ % 50}`)
      this.#written.push(written)
      scene.run(100)
      const due = this.#written.at(-this.#maxWait / 100) ?? 0
      if (scene.settlements.length < due) throw new Error(`a write has waited for ${this.#maxWait} ms`)
    }
  }
}

describe.each([false, true])('members (with disks: %s)', (durable) => {
  it.each([
    ['added', three, [...three, 'd'], ['d', ...three]],
    ['removed', [...three, 'd'], three, [...three, 'd']],
  ])(
    'can be %s by a rolling deploy, while all other nodes write',
    { timeout: 60_000 + RUNS * 2000 },
    (_what, from, to, order) => {
      for (let run = 0; run < RUNS; run++) {
        const { latency, maxWait } = NETWORKS[(seed + run) % 2 === 0 ? 0 : 1]
        const scene = new Scene({ seed: seed + run, members: from, durable, latency })
        const deploy = new Deploy(scene, maxWait)
        expect(() => deploy.run(to, order), `seed ${seed + run}`).not.toThrow()
        scene.run(20_000)
        expect({ seed: seed + run, refused: scene.refusals }).toEqual({ seed: seed + run, refused: [] })
        expect(scene.settlements).toHaveLength(deploy.written)
        scene.expectEqual()
      }
    },
  )
})

describe('a store with members', () => {
  it('changes several members at once', () => {
    const scene = new Scene({ members: three, durable: true })
    new Deploy(scene, 20_000).run(['a', 'd', 'e'], ['d', 'e', ...three])
    scene.run(20_000)
    expect([...scene.loader().replica.voters.names].sort()).toEqual(['a', 'd', 'e'])
    scene.expectEqual()
  })

  it('names the members that are missing when it starts', () => {
    const scene = new Scene({ members: three, absent: ['b'] })
    const { replica } = scene.process('a')
    expect(replica.status.missing).toBe('waiting for b: a store without data starts when all its members are connected')
    scene.simulation.start('b')
    scene.run(20_000)
    expect(replica.status.missing).toBeUndefined()
    expect(replica.status.ready).toBe(true)
  })
})
