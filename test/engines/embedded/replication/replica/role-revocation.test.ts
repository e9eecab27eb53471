import { expect, it } from 'vitest'
import { EphemeralOwners } from '../../../../../src/engines/embedded/replication/replica/ephemeral.ts'
import { ROLE_PREFIX, revocationDelayMs, startupKey } from '../../../../../src/store/engine/role-rules.ts'
import { ownerId, type StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../../src/store/engine/version.ts'
import { at } from '../peer-messages.ts'

const TIMING = { heartbeat: 1000, lease: 5000 }
const DELAY_MS = revocationDelayMs(TIMING)
const ROLE = `${ROLE_PREFIX}mailer\0b#1`

/** The leader `a` of a store in which `b` owns these keys. `b` was last in contact at time 0. */
function lead(keys: readonly string[], hasMetOwner = true) {
  const owners = new EphemeralOwners(ownerId('a#1'), TIMING)
  if (hasMetOwner) owners.connected('b', 'b#1', 0)
  owners.lead(
    keys.map((key) => [key, { key, version: at('1a:5'), owner: ownerId('b#1') } as StoredEntry]),
    0,
  )

  let now = 0
  const removedAt = (time: number): string[] => {
    while (now < time) {
      now = Math.min(time, now + 250)
      owners.tick(now)
    }
    return owners.takeOrphans(now, 100).map(({ key }) => key)
  }
  return { owners, removedAt }
}

it('a disconnected node loses its locks at once, but a role only when it must have noticed the loss', () => {
  const { owners, removedAt } = lead(['lock', ROLE])
  owners.disconnected('b')
  expect([removedAt(0), removedAt(DELAY_MS - 1), removedAt(DELAY_MS)]).toEqual([['lock'], [], [ROLE]])
})

it.each([true, false])(
  'a role is revoked at once if its holder has exited, but not if its name is reused (the leader has met it: %s)',
  (hasMetOwner) => {
    const { owners, removedAt } = lead([ROLE], hasMetOwner)
    owners.disconnected('b')
    owners.connected('b', 'b#2', 0)
    expect(removedAt(TIMING.lease)).toEqual([])
    owners.exited('b#1')
    expect(removedAt(TIMING.lease)).toEqual([ROLE])
  },
)

it('a holder that is starting may be unresponsive for as long as it stays connected', () => {
  const startup = startupKey(toFencingToken(at('1a:5')))
  const { owners, removedAt } = lead(['lock', ROLE, startup])
  expect(removedAt(2 * DELAY_MS)).toEqual(['lock'])
  owners.disconnected('b')
  expect(removedAt(2 * DELAY_MS)).toEqual([ROLE, startup])
})

it('a leader does not count its own pause as the silence of an owner', () => {
  const { owners } = lead(['lock'])
  owners.tick(2 * TIMING.lease)
  expect(owners.takeOrphans(2 * TIMING.lease, 100)).toEqual([])
})
