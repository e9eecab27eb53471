/** @module-tag long */
import { describe, expect, it } from 'vitest'
import type { Hello } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import { seed } from '../../../support/seed.ts'
import { checkVoters, Violation, type VoterScheduleOptions } from '../simulation/voter-checker.ts'
import { Scene } from './scene.ts'

/** Number of schedules of each kind. `npm run check:store` runs many more. */
const RUNS = 10 * Number(process.env.TSUNAGI_STORE_RUNS ?? 30)
/** A broken rule must be detected within this number of schedules. */
const DETECTION_RUNS = 6000

function total(options: Omit<VoterScheduleOptions, 'seed'>, runs: number) {
  const sums: Record<string, number> = {}
  for (let run = 0; run < runs; run++) {
    for (const [what, count] of Object.entries(checkVoters({ ...options, seed: seed + run }))) {
      sums[what] = (sums[what] ?? 0) + count
    }
  }
  return sums
}

describe('voters that manage themselves', { timeout: 60_000 + RUNS * 200 }, () => {
  it('lose no write, and accept writes again once their directories are back', () => {
    const seen = total({}, RUNS)
    // Schedules that never reach a rule would prove nothing about it.
    for (const what of ['acknowledged by a survivor', 'configurations', 'inherited', 'expired', 'recovered']) {
      expect(seen[what], what).toBeGreaterThan(RUNS / 10)
    }
  })

  it('end with one history after clones and mistaken recoveries, and keep the files of the others', () => {
    const seen = total({ splits: true }, RUNS / 3)
    for (const what of ['yielded', 'split', 'recovered']) expect(seen[what], what).toBeGreaterThan(RUNS / 30)
    expect(seen['undone by a clone'] ?? 0).toBeLessThan(seen.cloned / 20)
  })

  it('inherit a directory although an outdated configuration has a quorum', () => {
    expect(checkVoters({ seed: 288 }).inherited).toBeGreaterThan(0)
  })

  it('elect a node that an uncommitted configuration has removed, if it has the only complete log', () => {
    expect(checkVoters({ seed: 1_003_580 }).inherited).toBeGreaterThan(0)
  })

  it('keep the writes of a store that was recovered from a copy which had just yielded', () => {
    expect(checkVoters({ seed: 1_007_509, splits: true }).recovered).toBeGreaterThan(0)
  })

  it("keep a sole voter's writes from a clone although the heir of its directory has crashed", () => {
    expect(checkVoters({ seed: 410_236_796, splits: true }).inherited).toBeGreaterThan(0)
  })

  it('keep an inherited vote when a hello of its last holder arrives late', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], durable: true })
    const [heir, last] = [scene.process('a'), scene.process('b')]
    const hello = heir.replica.peers.get('b') as Hello
    scene.simulation.kill(last)

    scene.simulation.handle(heir, (now) => {
      heir.replica.lineage.addCopyIds(hello.ids, last.client, () => {})
      heir.replica.receive('b', { ...hello, openedAt: 0 }, now)
    })

    expect(heir.replica.copy.ids).toContain(hello.ids[0])
  })
})

/** Changes the configurations that a replica's quorum function sees. */
function withSets(change: (set, replica: Replica) => unknown[], pick = (sets) => sets) {
  const patch = (replica: Replica) => {
    const { voters } = replica
    const update = voters.update.bind(voters)
    voters.update = (configuration) => {
      update(configuration && { ...configuration, sets: pick(configuration.sets).map((set) => change(set, replica)) })
      voters.configuration = configuration
    }
  }
  return { mutation: { patch } }
}

const exited = new WeakMap<Replica, Set<string>>()
const dropExited = withSets((set, replica) => set.filter(({ client }) => !exited.get(replica)?.has(client)))

const brokenRules: [string, Omit<VoterScheduleOptions, 'seed'>][] = [
  ['a refused connection proves an exit', { broken: 'refusalIsProof' }],
  [
    'exited voters leave the denominator at any size',
    {
      mutation: {
        patch(replica) {
          const peerExited = replica.peerExited.bind(replica)
          exited.set(replica, new Set())
          replica.peerExited = (client, now) => {
            exited.get(replica)?.add(client)
            peerExited(client, now)
          }
          dropExited.mutation.patch(replica)
        },
      },
    },
  ],
  [
    'the first voter of a pair may also continue alone without proof',
    withSets((set, { copy }) => (set.length === 2 && copy.is(set[0]) ? [set[0]] : set)),
  ],
  [
    'voters change without a joint configuration',
    withSets(
      (set) => set,
      (sets) => sets.slice(-1),
    ),
  ],
  [
    'a process that restarted from a directory may use the pair rule',
    { mutation: { patch: ({ copy }) => Object.assign(copy, { is: (voter) => copy.ids.includes(voter.copy) }) } },
  ],
  [
    "an heir takes a directory's vote, but not its later log",
    {
      mutation: {
        patch(replica) {
          const inherit = replica.lineage.inherit.bind(replica.lineage)
          replica.lineage.inherit = (saved, then) =>
            inherit({ ...saved, state: undefined, entries: [], commitIndex: 0 }, then)
        },
      },
    },
  ],
  ['a store says bye, and then runs on as the same voter', { broken: 'byeBeforeClose' }],
  ['a frozen process whose directory was taken continues under its old id', { broken: 'keepIdAfterTakeover' }],
  ['an heir retires a directory before it has saved its log', { broken: 'retireFirst' }],
  ['an heir records the inherited id before it has retired the directory', { broken: 'recordFirst' }],
  ['a copy of a directory votes under the same id', { broken: 'cloned' }],
  ['a directory is restored from an older snapshot, and keeps its id', { broken: 'rolledBack' }],
]

describe('a broken rule', () => {
  it.each(brokenRules)('is noticed: %s', { timeout: 300_000 }, (_name, options) => {
    expect(() => total(options, DETECTION_RUNS)).toThrow(Violation)
  })
})
