/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { defaultNodeName, resolveCluster } from '../../src/cluster/named-cluster.ts'

// A machine whose network is not up. No node starts here, so nothing is dialed.
vi.mock(import('../../src/erlang/peers/own-address.ts'), () => ({
  ownAddress: async () => '127.0.0.1',
  locateHost: async (host) => (host === 'unresolved.invalid' ? Promise.reject(new Error('EAI_AGAIN')) : 'remote'),
}))

const nameFor = (peers, options = {}) =>
  defaultNodeName({ name: 'app', ...options }, resolveCluster({ name: 'shop', peers }), 1)

it.each(['remote.invalid', 'unresolved.invalid'])('a node with the peer %s takes no loopback name', async (peer) => {
  await expect(nameFor(peer)).rejects.toMatchObject({ code: 'ERR_LISTEN', message: expect.stringContaining(peer) })
  expect(await nameFor(peer, { listen: { host: '127.0.0.1' } })).toBe('app@127.0.0.1')
})

it('a node whose peers are on this machine needs no network', async () => {
  expect(await nameFor(['localhost', '127.0.0.1'])).toBe('app@127.0.0.1')
})
