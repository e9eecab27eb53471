import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { HostLock, hasSurvived } from '../../../src/actors/host/host-lock.ts'
import type { StoreInternals } from '../../../src/store/store-impl.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A host lock in a store that grants each request at once. */
async function heldLock() {
  const clock = new FakeClock()
  let tenure = new AbortController()
  const roles = {
    list: [] as { name: string }[],
    wasRecentlyFrozen: false,
    ready: async () => {},
    check: vi.fn(() => true),
    holder: vi.fn<() => { node: string } | undefined>(),
    hold: vi.fn(async (_kind: string, name: string, use: (handle: object) => unknown) => {
      tenure = new AbortController()
      roles.list = [{ name }]
      await use({ fence: 1, signal: tenure.signal })
    }),
  }
  const store = { roles, core: { clock, onClose: () => {} } } as unknown as StoreInternals
  const observer = { acquired: vi.fn(), lost: vi.fn() }
  const lock = new HostLock(store, observer)
  await setImmediate()

  const revoke = (): Promise<void> => {
    tenure.abort('revoked')
    return setImmediate()
  }
  return { clock, lock, observer, revoke, roles, store }
}

describe('a host that loses its lock', () => {
  it.for([
    ['continues its series', false],
    ['starts a new series after a freeze', true],
  ] as const)('takes a new name, and %s', async ([, wasFrozen]) => {
    const { lock, observer, revoke, roles, store } = await heldLock()
    const first = lock.nameAt(0) as string
    roles.wasRecentlyFrozen = wasFrozen
    await revoke()

    expect([first, undefined]).not.toContain(lock.nameAt(0))
    expect(hasSurvived(store, first)).toBe(!wasFrozen)
    expect([observer.acquired.mock.calls.length, observer.lost.mock.calls]).toEqual([2, [['revoked']]])
  })

  it('has no name until a retry succeeds', async () => {
    const { clock, lock, revoke, roles } = await heldLock()
    roles.hold.mockRejectedValueOnce(new Error('no loader'))
    await revoke()
    expect(lock.nameAt(0)).toBeUndefined()

    clock.advance(100)
    await setImmediate()
    expect(lock.nameAt(100)).toBeDefined()
  })

  it('does not remember a failed check as a success', async () => {
    const { lock, roles } = await heldLock()
    roles.check.mockReturnValue(false)
    expect([lock.nameAt(0), lock.nameAt(0)]).toEqual([undefined, undefined])
  })
})

it('releases the lock permanently when it is closed', async () => {
  const { lock, observer, roles } = await heldLock()
  await lock.close()
  expect([lock.nameAt(0), observer.lost.mock.calls, roles.hold.mock.calls.length]).toEqual([
    undefined,
    [[undefined]],
    1,
  ])
})

describe("another host's lock without a known holder", () => {
  it('is acquired once to prove that it is free, even if that check makes it look held', async () => {
    const { lock, roles } = await heldLock()
    roles.hold.mockClear()
    const first = lock.locate('other')
    roles.holder.mockReturnValue({ node: 'self' })
    expect(await Promise.all([first, lock.locate('other')])).toEqual([undefined, undefined])
    expect(roles.hold).toHaveBeenCalledOnce()
  })

  it('does not count as ended if that check fails', async () => {
    const { lock, roles } = await heldLock()
    roles.hold.mockRejectedValueOnce(new Error('held'))
    await expect(lock.locate('other')).rejects.toThrow('held')

    roles.holder.mockReturnValue({ node: 'b' })
    expect(await lock.locate('other')).toBe('b')
  })
})
