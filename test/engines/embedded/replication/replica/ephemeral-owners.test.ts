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

/** The owners as `a#2` sees them, which has been connected to `b#1` since the time 0. */
function setUp() {
  const owners = new EphemeralOwners(ownerId('a#2'), OPTIONS)
  owners.connected('b', 'b#1', 0)
  const lead = (now: number, values: StoredEntry[]) =>
    owners.lead(
      values.map((entry) => [entry.key, entry]),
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

it("an owner's silence counts from the election", () => {
  const { lead, nextRemoval } = setUp()
  lead(3000, [value('k', 'b#1')])
  expect(nextRemoval(3000)).toBe(3000 + LEASE_MS)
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

it.each<[string, string, (owners: EphemeralOwners) => void]>([
  ['is silent', 'b#1', () => {}],
  ['has disconnected before the election', 'b#1', (it) => it.disconnected('b')],
  ['is a stranger', 'c#1', () => {}],
  ["has the name of the leader's node", 'a#1', () => {}],
  ['has the name of a node that has connected since', 'c#1', (it) => it.connected('c', 'c#2', 101)],
])('a new leader waits for the whole revocation delay if the holder %s', (_name, client, prepare) => {
  const { owners, lead, nextRemoval } = setUp()
  prepare(owners)
  lead(1000, [value(roleKey(client), client)])
  expect(nextRemoval(1000)).toBe(1000 + REVOCATION_MS)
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
