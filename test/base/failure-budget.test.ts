import { describe, expect, it } from 'vitest'
import { addressBlock, FailureBudget } from '../../src/base/failure-budget.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

describe('a failure budget', () => {
  it('is used up by failures, and refills gradually', () => {
    const clock = new FakeClock()
    const budget = new FailureBudget({ clock, maxFailures: 3, refillMs: 60_000 })
    expect([budget.charge('a'), budget.charge('a')]).toEqual([2, 1])
    expect(budget.retryAfterMs('a')).toBe(0)
    expect(budget.charge('a')).toBe(0)
    expect(budget.retryAfterMs('a')).toBe(20_000)
    expect(budget.retryAfterMs('b')).toBe(0)
    clock.advance(20_000)
    expect(budget.retryAfterMs('a')).toBe(0)
    expect(budget.charge('a')).toBe(0)
    clock.advance(600_000)
    expect([budget.charge('a'), budget.retryAfterMs('a')]).toEqual([2, 0])
  })

  it('can be used up again after it has refilled', () => {
    const clock = new FakeClock()
    const budget = new FailureBudget({ clock, maxFailures: 3, refillMs: 60_000 })
    budget.charge('a')
    clock.advance(60_000)
    expect([budget.charge('a'), budget.charge('a'), budget.charge('a')]).toEqual([2, 1, 0])
    expect(budget.retryAfterMs('a')).toBe(20_000)
  })

  it('never becomes negative, however many fail at once', () => {
    const clock = new FakeClock()
    const budget = new FailureBudget({ clock, maxFailures: 2, refillMs: 1000 })
    for (let i = 0; i < 1000; i++) budget.charge('a')
    expect(budget.retryAfterMs('a')).toBe(500)
  })

  it('still limits some addresses when ten times as many take turns as it can track', () => {
    const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: 2, refillMs: 1000, addresses: 10 })
    const addresses = Array.from({ length: 100 }, (_, i) => `address ${i}`)
    for (const address of [...addresses, ...addresses]) budget.charge(address)
    expect(addresses.filter((address) => budget.retryAfterMs(address) > 0)).toHaveLength(5)
  })

  it('forgets the address whose last failure is the oldest', () => {
    const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: 1, refillMs: 1000, addresses: 2 })
    for (const address of ['a', 'b', 'a', 'c']) budget.charge(address)
    expect(['a', 'b', 'c'].map((address) => budget.retryAfterMs(address) > 0)).toEqual([true, false, true])
  })

  it("does not lock out a known-good address because of its neighbors' failures", () => {
    const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: 3, refillMs: 60_000, addresses: 5 })
    budget.recordSuccess('fd00::1')
    for (let i = 0; i < 10; i++) budget.charge('fd00::bad')
    expect(['fd00::1', 'fd00::2', 'fd00::bad'].map((it) => budget.retryAfterMs(it) > 0)).toEqual([false, true, true])
    expect([1, 2, 3].map(() => budget.charge('fd00::1'))).toEqual([2, 1, 0])
    expect(budget.retryAfterMs('fd00::1')).toBe(20_000)
    // This makes no difference for a single address.
    budget.recordSuccess('10.0.0.1')
    for (let i = 0; i < 3; i++) budget.charge('10.0.0.1')
    expect(budget.retryAfterMs('10.0.0.1')).toBe(20_000)
    for (let i = 0; i < 6; i++) budget.recordSuccess(`fd00:0:0:${i}::1`)
    for (let i = 0; i < 3; i++) budget.charge('fd00::bad')
    expect(budget.retryAfterMs('fd00::1')).toBeGreaterThan(0)
  })

  it('can be unlimited', () => {
    const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: Number.POSITIVE_INFINITY, refillMs: 1000 })
    expect([budget.charge('a'), budget.retryAfterMs('a')]).toEqual([Number.POSITIVE_INFINITY, 0])
  })

  it.each([
    ['10.0.0.1', '10.0.0.1'],
    ['::ffff:10.0.0.1', '10.0.0.1'],
    ['2001:db8:1:2:3:4:5:6', '2001:db8:1:2::/64'],
    ['2001:db8::1', '2001:db8:0:0::/64'],
    ['::1', '0:0:0:0::/64'],
    ['FE80::1%eth0', 'fe80::1'],
  ])('counts %s as %s', (address, block) => {
    expect(addressBlock(address)).toBe(block)
  })
})

it('only the addresses that succeeded last are exempt from the failures of their block', () => {
  const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: 1, refillMs: 1000, addresses: 2 })
  for (const address of ['2001:db8::1', '2001:db8::2', '2001:db8::1', '2001:db8::3', '127.0.0.1']) {
    budget.recordSuccess(address)
  }
  budget.charge('2001:db8::9')
  expect([1, 2, 3].map((host) => budget.retryAfterMs(`2001:db8::${host}`))).toEqual([0, 1000, 0])
})

it('a failure of an IPv4 address costs one attempt, and a new IPv6 address gets no budget of its own', () => {
  const budget = new FailureBudget({ clock: new FakeClock(), maxFailures: 5, refillMs: 1000 })
  budget.recordSuccess('127.0.0.1')
  const addresses = ['127.0.0.1', '127.0.0.1', '2001:db8::1', '2001:db8::2']
  expect(addresses.map((address) => budget.charge(address))).toEqual([4, 3, 4, 3])
})
