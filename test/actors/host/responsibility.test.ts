import { expect, it } from 'vitest'
import { Responsibility } from '../../../src/actors/host/responsibility.ts'
import type { PeerHealth } from '../../../src/base/peer-health.ts'

const HOSTS = ['a', 'b', 'c']
const ADDRESSES = Array.from({ length: 20 }, (_, i) => `Room:${i}`)

function viewOf(self: string, suspects: readonly string[] = [], probed: string[] = []): Responsibility {
  const health = { isSuspect: (host: string) => suspects.includes(host), probe: (host: string) => probed.push(host) }
  const hosts = (className: string) => (className === 'Room' ? HOSTS : [])
  return new Responsibility({ self, health: health as unknown as PeerHealth, hosts })
}

const responsibleFor = (address: string, suspects: readonly string[] = []) =>
  HOSTS.filter((host) => viewOf(host, suspects).covers(address))

it('makes exactly one host responsible for each actor, and none for a class without hosts', () => {
  expect(new Set(ADDRESSES.map((address) => responsibleFor(address).join()))).toEqual(new Set(HOSTS))
  expect(responsibleFor('Cart:1')).toEqual([])
})

it('adds one responsive host while the preferred host is suspect, and leaves the other actors alone', () => {
  for (const address of ADDRESSES) {
    const [preferred] = responsibleFor(address)
    const expected = preferred === 'a' ? ['a', expect.any(String)] : [preferred]
    expect(responsibleFor(address, ['a'])).toEqual(expected)
    expect(viewOf('b', ['a']).isPreferredHostSilent(address)).toBe(preferred === 'a')
  }
})

it('makes a host responsible for everything if it suspects all hosts', () => {
  expect(ADDRESSES.filter((address) => !viewOf('a', HOSTS).covers(address))).toEqual([])
})

it('probes the other hosts of a class', () => {
  const probed: string[] = []
  viewOf('a', [], probed).probeHosts(['Room', 'Cart'])
  expect(probed).toEqual(['b', 'c'])
})
