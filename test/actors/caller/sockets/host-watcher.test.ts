import { expect, it, vi } from 'vitest'
import type { Gateway } from '../../../../src/actors/caller/sockets/gateway.ts'
import { HostWatcher } from '../../../../src/actors/caller/sockets/gateway.ts'
import type { PeerHealth } from '../../../../src/base/peer-health.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

function startWatcher() {
  const clock = new FakeClock()
  const suspects = new Set<string>()
  const gateway = { isEmpty: false, hosts: ['self', 'b', 'c'], sync: vi.fn() }
  const health = { isSuspect: (host: string) => suspects.has(host), probe: vi.fn() }
  const watcher = new HostWatcher(gateway as unknown as Gateway, health as unknown as PeerHealth, clock, 'self')
  watcher.start()
  return { clock, gateway, health, suspects, watcher }
}

it('probes each responsive remote host once a second, however often it is started', () => {
  const { clock, health, suspects, watcher } = startWatcher()
  suspects.add('b')
  watcher.start()
  clock.advance(2000)
  expect(health.probe.mock.calls).toEqual([['c'], ['c']])
})

it('syncs with a host only while it has been suspect at two consecutive checks', () => {
  const { clock, gateway, suspects } = startWatcher()
  const syncs = [true, false, true, true, true, false].map((isSuspect) => {
    if (isSuspect) suspects.add('b')
    else suspects.clear()
    clock.advance(1000)
    return gateway.sync.mock.calls.length
  })
  expect([syncs, gateway.sync.mock.lastCall]).toEqual([[0, 0, 0, 1, 2, 2], ['b']])
})

it('stops when the gateway has no sockets, and can start again', () => {
  const { clock, gateway, health, watcher } = startWatcher()
  gateway.isEmpty = true
  clock.advance(1000)
  expect(clock.pending).toBe(0)

  gateway.isEmpty = false
  watcher.start()
  clock.advance(1000)
  expect(health.probe.mock.calls).toEqual([['b'], ['c']])
})
