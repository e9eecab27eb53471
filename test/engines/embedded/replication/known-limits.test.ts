/**
 * Schedules that run into a limit which the manual states. The checkers make no exception for these limits, so each test
 * expects the checker's error, and then verifies that the schedule shows the limit and not another fault. A change to the
 * protocol's messages changes what a seed does.
 *
 * @module-tag long
 */
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { Replica } from '../../../../src/engines/embedded/replication/replica/replica.ts'
import { Lifecycles } from '../simulation/lifecycle-checker.ts'
import { checkPauses } from '../simulation/pause-checker.ts'
import { rejoinOnRepeats } from '../simulation/pinned-seeds.ts'
import { checkSchedule } from '../simulation/store-checker.ts'

type Action<Kind> = Extract<ReplicaAction, { kind: Kind }>

beforeEach(rejoinOnRepeats)

/** Returns a function that lists a store's actions of one kind. */
function recordActions() {
  const spy = vi.spyOn(Replica.prototype, 'emit')
  vi.spyOn(Replica.prototype, 'send').mockImplementation(function (this: Replica, to, message) {
    this.emit({ kind: 'send', to, message })
  })
  onTestFinished(() => void vi.restoreAllMocks())
  return <Kind extends ReplicaAction['kind']>(client: string, kind: Kind): Action<Kind>[] =>
    spy.mock.calls
      .filter(([action], i) => action.kind === kind && (spy.mock.contexts[i] as Replica).options.client === client)
      .map(([action]) => action as Action<Kind>)
}

it('when three sides merge, a write is reported as lost, and the value that it replaced returns', () => {
  const actions = recordActions()

  expect(() => checkSchedule({ seed: 757823164, voters: false, durable: false })).toThrow(
    'the resent write of v146 to c returns to n3#6 after it was replaced (merge)',
  )

  const changes = actions('n3#6', 'change').flatMap(({ change }) => (change.key === 'c' ? [change] : []))
  const history = changes
    .slice(-3)
    .map((it) => [it.cause, it.previous?.value, it.entry?.value, it.entry?.origin.loader])
  expect(history).toEqual([
    ['put', 'v146', 'v158', 'n3#6'],
    ['merge', 'v158', 'v145', 'n1#4'],
    ['merge', 'v145', 'v146', 'n0#1'],
  ])
  expect(actions('n3#6', 'conflict').map(({ conflict }) => conflict.discarded?.value)).toContain('v158')
})

it("when the loader's disk recovers as a follower rejoins, a rejected write is applied after a later one", () => {
  const actions = recordActions()

  expect(() => checkSchedule({ seed: 81000228, voters: false, durable: true, diskFaults: true })).toThrow(
    'n1#6 reads 74 from its own key, after 75 was acknowledged',
  )

  const sent = actions('n1#6', 'send').flatMap(({ message }) => (message.kind === 'submit' ? message.requests : []))
  const both = sent.filter(({ request }) => request === 74 || request === 75)
  expect(both.map(({ request }) => request)).toEqual([74, 75, 74, 75])
  // The first write was still pending when the second was sent, and its error means that the outcome is unknown.
  expect(both[1]?.floor).toBeLessThanOrEqual(74)
  expect(actions('n1#6', 'refused').find(({ request }) => request === 74)?.code).toBe('ERR_STORE_DISK')
})

it('when a rejection for a disk fault does not arrive, the next loader applies the write after a later one', () => {
  const actions = recordActions()

  expect(() => checkSchedule({ seed: 141120204, voters: false, durable: true, diskFaults: true })).toThrow(
    "n3'#7 reads 56 from its own key, after 63 was acknowledged",
  )

  const rejection = expect.objectContaining({ kind: 'refused', request: 56, code: 'ERR_STORE_DISK' })
  expect(actions('n1#3', 'send')).toContainEqual({ kind: 'send', to: "n3'", message: rejection })
  expect(actions("n3'#7", 'refused')).not.toContainEqual(rejection)
  const submits = actions("n3'#7", 'send').filter(
    ({ message }) => message.kind === 'submit' && message.requests.some(({ request }) => request === 56),
  )
  expect(submits.map(({ to }) => to)).toEqual(['n1', 'n0'])
})

it.each([
  ['without', false],
  ['with', true],
])('when two nodes freeze in turn as they take over %s a list of loaders, a sum repeats', (_name, listsLoaders) => {
  const actions = recordActions()

  expect(() => checkPauses({ seed: 141020238, durable: false, listsLoaders })).toThrow(
    /an increment on n0 returns \d+, as an earlier one did/,
  )

  // n0 froze before it could announce its term, so n1 used the same number, and its writes do not look more recent.
  const claimedTerms = (client: string): number[] =>
    actions(client, 'send').flatMap(({ message }) =>
      message.kind === 'hello' && message.isLeader ? [message.highestTerm] : [],
    )
  const term = claimedTerms('n1#2').at(-1) as number
  expect(claimedTerms('n0#1')).toEqual(expect.arrayContaining([term, term + 1]))
  expect(actions('n1#2', 'settled').at(-1)?.outcome.version.epoch).toBe(term)
  expect(actions('n0#1', 'settled').at(-1)?.outcome.version.epoch).toBeLessThan(term)
})

class InspectedLifecycles extends Lifecycles {
  /** The error that each node has logged, including those that the checker has since accepted. */
  readonly logged = vi.spyOn(this.errors, 'set')
  readonly stalls = vi.spyOn(this.simulation, 'stallDisk')

  get unsavedKeys(): string[] {
    return [...this.acknowledged].filter((key) => !this.simulation.isOnDisk(key))
  }
}

it.each([
  [141050061, 'n4 leads without the data', 'n2', ['n1', 'n3']],
  [141070171, 'n6 lacks 71 acknowledged writes', 'n5', ['n4', 'n3']],
])(
  'when all nodes leave right after a partition, stalled disks use up the deadline (seed %i)',
  (seed, error, loader, followers) => {
    const schedule = new InspectedLifecycles({ seed, durable: true, diskFaults: true })

    expect(() => schedule.run()).toThrow(error)

    // The loader never meets the replacements. It waits for its followers' disks, which leaves them no time to hand over.
    expect(schedule.stalls.mock.calls.map(([{ name }]) => name)).toEqual(expect.arrayContaining(followers))
    expect(schedule.logged.mock.calls.slice(-3).map(([{ name }, message]) => [name, message])).toEqual([
      [loader, expect.stringContaining('has received its writes')],
      ...followers.map((name) => [name, expect.stringContaining('Give leave() a longer deadline')]),
    ])
    expect(schedule.unsavedKeys).toEqual([])
  },
)
