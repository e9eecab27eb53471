/** @module-tag long */
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import type { Pid } from '../../../../src/erlang/term/index.ts'
import { seed } from '../../../support/seed.ts'
import { GlobalSimulation, type SimulatedNode } from './simulation.ts'

const runs = Number(process.env.TSUNAGI_FUZZ_RUNS ?? 3)

interface Claim {
  readonly name: string
  readonly pid: Pid
  answer?: string
}

let random = Math.random
beforeEach(() => void vi.spyOn(Math, 'random').mockImplementation(() => random()))
afterEach(() => void vi.restoreAllMocks())

function claim(node: SimulatedNode, name: string): Claim {
  const pid = node.system.spawn(async (self) => {
    for await (const _ of self);
  })
  const made: Claim = { name, pid }
  void node.global.registerName(name, pid).then((answer) => {
    made.answer = answer
  })
  return made
}

/** Registers names for half a minute while links break, then lets the cluster heal. Returns the remaining problems. */
async function flap(size: number, names: number, run: number): Promise<string[]> {
  const simulation = new GlobalSimulation(size, run)
  const { clock, links, nodes } = simulation
  random = () => simulation.random.next()
  const claims: Claim[] = []
  await clock.run(5000)
  for (let i = 0; i < 60; i++) {
    clock.after(simulation.random.below(30_000), () => {
      claims.push(claim(simulation.random.pick(nodes), `name ${simulation.random.below(names)}`))
    })
    clock.after(simulation.random.below(30_000), () => {
      const one = simulation.random.pick(nodes)
      links.flap(one.name.name, simulation.random.pick(nodes.filter((node) => node !== one)).name.name)
    })
  }
  await clock.run(300_000)
  const wrong: string[] = []
  for (const { name, service } of nodes) {
    const { known, locks } = service.state
    if (known.nodes.length < size - 1) wrong.push(`${name} knows only ${known.nodes}`)
    if (locks.size > 0) wrong.push(`${name} is locked`)
  }
  for (const { name, pid, answer } of claims) {
    const owners = new Set(nodes.map((node) => String(node.global.whereisName(name))))
    if (owners.size > 1) wrong.push(`${name} belongs to ${[...owners].join(' and ')}`)
    if (answer === undefined) wrong.push(`${pid} got no answer`)
    if (answer === 'yes' && simulation.isAlive(pid) && !owners.has(String(pid))) {
      wrong.push(`${pid} lives, and ${name} belongs to ${[...owners]}`)
    }
  }
  return wrong
}

// Few names cause many conflicts. Many names expose lost names, which a later registration would otherwise replace.
test.each([
  [2, 5],
  [3, 5],
  [5, 5],
  [6, 40],
])('however links flap, %d nodes end up with one live process for each of %d names', async (size, names) => {
  for (let run = seed; run < seed + runs; run++) {
    expect(await flap(size, names, run), `TSUNAGI_SEED=${run}`).toEqual([])
  }
})
