import { describe, expect, it, vi } from 'vitest'
import { PeerHealth } from '../../src/base/peer-health.ts'
import { ourFlags } from '../../src/erlang/link/flags.ts'
import type { NodeCore } from '../../src/erlang/peers/node-core.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { InitialDiscovery } from '../../src/node/initial-discovery.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

/** A peer that has completed the handshake, and sent nothing since. */
function unidentifiedPeer(flags = ourFlags()) {
  const peer = atom('b@127.0.0.1')
  const connector = { peer, link: { peer, flags, hasPeerFeatures: false }, ours: false }
  const clock = new FakeClock()
  const ping = vi.fn(async () => true)
  const health = new PeerHealth(clock, ping)
  const peers = new InitialDiscovery({
    peers: { connectors: [connector] },
    options: { clock },
    nodes: () => [],
    clusters: { isForeign: () => false },
    health,
  } as unknown as NodeCore)
  const awaitsAnswer = () =>
    new Promise<void>((answered) => expect(peers.silentSince(0, answered)).toEqual([peer.name]))
  return { connector, health, peers, ping, awaitsAnswer }
}

describe('silentSince', () => {
  it('awaits a peer that has not listed its features, and pings it again once it has', async () => {
    const { connector, health, peers, awaitsAnswer } = unidentifiedPeer()
    const answered = awaitsAnswer()
    connector.ours = true
    connector.link.hasPeerFeatures = true
    health.forget(connector.peer.name)
    await answered

    await awaitsAnswer()
    expect(peers.silentSince(0, () => {})).toEqual([])
  })

  it('never again awaits a peer that has answered without listing features', async () => {
    const { peers, awaitsAnswer } = unidentifiedPeer()
    await awaitsAnswer()
    expect(peers.silentSince(2, () => {})).toEqual([])
  })

  it('ignores a peer whose flags show that it is not a Tsunagi node', () => {
    expect(unidentifiedPeer(0n).peers.silentSince(0, () => {})).toEqual([])
  })

  // An earlier ping would overtake a store's hello, so its reply would not prove that the peer has answered the hello.
  it('pings a Tsunagi node only after it has listed its features', async () => {
    const { connector, peers, ping } = unidentifiedPeer()
    const { link, peer } = Object.assign(connector, { ours: true })

    expect(peers.silentSince(0, () => {})).toEqual([peer.name])
    expect(ping).not.toHaveBeenCalled()

    link.hasPeerFeatures = true
    await new Promise<void>((answered) => peers.silentSince(0, answered))
    expect(peers.silentSince(0, () => {})).toEqual([])
  })
})
