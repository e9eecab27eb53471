/**
 * Schedules that run into a limit which the manual states. The checkers make no exception for these limits, so each test
 * expects the checker's error, and then verifies that the schedule shows the limit and not another fault. A change to the
 * protocol's messages changes what a seed does. A test that stops showing its limit should become a `limit-*.scenario`
 * file, like those in the subfolders.
 *
 * @module-tag long
 */
import { expect, it, onTestFinished, vi } from 'vitest'
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { Replica } from '../../../../src/engines/embedded/replication/replica/replica.ts'
import { checkPauses } from '../simulation/pause-checker.ts'
import { checkSchedule } from '../simulation/store-checker.ts'

type Action<Kind> = Extract<ReplicaAction, { kind: Kind }>

/** Returns a function that lists a store's actions with a given `kind`. */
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
