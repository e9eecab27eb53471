import { expect, it } from 'vitest'
import { EphemeralOwners } from '../../../../../src/engines/embedded/replication/replica/ephemeral.ts'
import { ROLE_PREFIX, revocationDelayMs, startupKey } from '../../../../../src/store/engine/role-rules.ts'
import { ownerId, type StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../../src/store/engine/version.ts'
import { OPTIONS } from '../driver.ts'
import { at } from '../peer-messages.ts'

const { lease: LEASE_MS } = OPTIONS
const REVOCATION_MS = revocationDelayMs(OPTIONS)
const VERSION = at('1b:1')

const roleKey = (client: string) => `${ROLE_PREFIX}lock\0job\u00001\0${client}`
const value = (key: string, client: string) => ({ key, owner: ownerId(client), version: VERSION }) as StoredEntry

/** The owners as `a#2` sees them, which is a member that has been connected to `b#1` since the time 0. */
function setUp() {
  const owners = new EphemeralOwners(ownerId('a#2'), LEASE_MS)
  owners.protectRoles(OPTIONS)
  owners.connected('b', 'b#1', 0)
  const lead = (now: number, values: StoredEntry[], previous?: string) =>
    owners.lead(
      values.map((entry) => [entry.key, entry]),
      previous,
      now,
    )
  const take = (now: number, limit = 10) => owners.takeOrphans(now, limit).map(({ key }) => key)
  /** Ticks until a value is removed, and returns the time. */
  const nextRemoval = (from: number): number | undefined => {
    for (let now = from; now < 60_000; now += 250) {
      owners.tick(now)
      if (take(now).length > 0) return now
    }
    return undefined
  }
  return { owners, lead, take, nextRemoval }
}

it("a disconnected owner's values are removed in batches, without waiting for a tick, even if they arrive late", () => {
  const { owners, lead, take } = setUp()
  owners.disconnected('b')
  expect(take(0)).toEqual([])
  lead(
    0,
    ['x', 'y', 'z'].map((key) => value(key, 'b#1')),
  )
  expect([take(0, 2), take(0, 2)]).toEqual([['x', 'y'], ['z']])
  owners.changed(undefined, value('late', 'b#1'), 0)
  expect(take(0)).toEqual(['late'])
})

it('a former leader forgets the values that it tracked, because it no longer sees them change', () => {
  const { owners, lead, take } = setUp()
  lead(0, [value('k', 'b#1')])
  owners.stopLeading()
  owners.disconnected('b')
  lead(0, [])
  expect(take(0)).toEqual([])
})

it.each([
  ['from the last log entry, if it led before', 'b', 1000],
  ['from the election, if it did not', 'c', 3000],
])("an owner's silence counts %s", (_name, previous, since) => {
  const { owners, lead, nextRemoval } = setUp()
  owners.logReceived(1000)
  lead(3000, [value('k', 'b#1')], previous)
  expect(nextRemoval(3000)).toBe(since + LEASE_MS)
})

it('an owner that the leader has never met is absent, and has one lease to connect', () => {
  const { owners, lead, nextRemoval } = setUp()
  lead(1000, [value('k', 'c#1')])
  expect([owners.hasAbsentOwners, nextRemoval(1000), owners.hasAbsentOwners]).toEqual([true, 1000 + LEASE_MS, false])
})

it('a silent holder keeps its role past the lease, and counts as absent until it is heard from', () => {
  const { owners, lead, take } = setUp()
  lead(0, [value(roleKey('b#1'), 'b#1')])
  expect([take(LEASE_MS), owners.hasAbsentOwners]).toEqual([[], true])
  owners.contacted('b', LEASE_MS)
  owners.tick(LEASE_MS)
  expect([take(LEASE_MS), owners.hasAbsentOwners]).toEqual([[], false])
})

it.each<[string, string, (owners: EphemeralOwners) => void, number]>([
  ['is silent', 'b#1', () => {}, REVOCATION_MS],
  ['is a stranger', 'c#1', () => {}, REVOCATION_MS],
  ["is an earlier process of the leader's node", 'a#1', () => {}, LEASE_MS],
  ['has a successor that connected after the role arrived', 'c#1', (it) => it.connected('c', 'c#2', 101), LEASE_MS],
  ['may be later than the connected process of its node', 'c#2', (it) => it.connected('c', 'c#1', 100), REVOCATION_MS],
  [
    'may be later than a process that has merely repeated its hello',
    'b#2',
    (it) => it.connected('b', 'b#1', 200),
    REVOCATION_MS,
  ],
])('a role outlasts the lease only if its holder may be running: the holder %s', (_name, client, prepare, delayMs) => {
  const { owners, lead, nextRemoval } = setUp()
  owners.logReceived(100)
  prepare(owners)
  lead(1000, [value(roleKey(client), client)])
  expect(nextRemoval(1000)).toBe(1000 + delayMs)
})

it("a disconnected holder's role is revoked as soon as that holder is known to have exited", () => {
  const { owners, lead, take } = setUp()
  lead(0, [value(roleKey('b#1'), 'b#1')])
  owners.disconnected('b')
  owners.exited('c#1')
  expect(take(0)).toEqual([])
  owners.exited('b#1')
  expect(take(0)).toEqual([roleKey('b#1')])
})

it.each([
  ['keeps its role while it is connected', 'b#1', undefined],
  ['gets no extra time if it has never connected', 'c#1', LEASE_MS],
])('a holder that is starting %s', (_name, client, removedAt) => {
  const { lead, nextRemoval } = setUp()
  lead(
    0,
    [roleKey(client), startupKey(toFencingToken(VERSION))].map((key) => value(key, client)),
  )
  expect(nextRemoval(0)).toBe(removedAt)
})
