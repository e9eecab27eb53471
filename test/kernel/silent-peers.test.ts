import { describe, expect, it, vi } from 'vitest'
import { SilentPeers } from '../../src/kernel/silent-peers.ts'
import { ourFlags } from '../../src/link/flags.ts'
import type { NodeCore } from '../../src/node/node-core.ts'
import { atom } from '../../src/term/index.ts'

/** A peer that has completed the handshake, and sent nothing since. */
function unidentifiedPeer(flags = ourFlags()) {
  const peer = atom('b@127.0.0.1')
  const connector = { peer, link: { peer, flags, hasPeerFeatures: false }, ours: false }
  const core = { peers: { connectors: [connector] }, options: { clock: { now: () => 1 } }, ping: async () => true }
  const peers = new SilentPeers(core as unknown as NodeCore)
  const awaitsAnswer = () =>
    new Promise<void>((answered) => expect(peers.since(0, false, answered)).toEqual([peer.name]))
  return { connector, peers, awaitsAnswer }
}

describe('SilentPeers', () => {
  it('awaits a peer that has not listed its features, and pings it again once it has', async () => {
    const { connector, peers, awaitsAnswer } = unidentifiedPeer()
    const answered = awaitsAnswer()
    connector.ours = true
    connector.link.hasPeerFeatures = true
    await answered

    await awaitsAnswer()
    expect(peers.since(0, false, () => {})).toEqual([])
  })

  it('never again awaits a peer that has answered without listing features', async () => {
    const { peers, awaitsAnswer } = unidentifiedPeer()
    await awaitsAnswer()
    expect(peers.since(2, false, () => {})).toEqual([])
  })

  it('ignores a peer whose flags show that it is not a Tsunagi node', () => {
    expect(unidentifiedPeer(0n).peers.since(0, false, () => {})).toEqual([])
  })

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
