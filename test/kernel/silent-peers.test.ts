import { describe, expect, it, vi } from 'vitest'
import { SilentPeers } from '../../src/kernel/silent-peers.ts'
import type { NodeCore } from '../../src/node/node-core.ts'
import { atom } from '../../src/term/index.ts'

describe('SilentPeers', () => {
  // An earlier ping would overtake a store's hello, so its reply would not prove that the peer has answered the hello.
  it('pings a Tsunagi node only after it has listed its features', async () => {
    const peer = atom('b@127.0.0.1')
    const link = { peer, hasPeerFeatures: false }
    const ping = vi.fn(async () => true)
    const core = { peers: { connectors: [{ peer, link, ours: true }] }, options: { clock: { now: () => 1 } }, ping }
    const peers = new SilentPeers(core as unknown as NodeCore)

    expect(peers.since(0, false, () => {})).toEqual([peer.name])
    expect(ping).not.toHaveBeenCalled()

    link.hasPeerFeatures = true
    await new Promise<void>((answered) => peers.since(0, false, answered))
    expect(peers.since(0, false, () => {})).toEqual([])
  })
})
