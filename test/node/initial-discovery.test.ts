import { describe, expect, it, vi } from 'vitest'
import { Callbacks } from '../../src/base/events.ts'
import { PeerHealth } from '../../src/base/peer-health.ts'
import { deferred } from '../../src/base/wait.ts'
import { ourFlags } from '../../src/erlang/link/flags.ts'
import type { Link } from '../../src/erlang/link/link.ts'
import type { Connector } from '../../src/erlang/peers/connector.ts'
import type { NodeCore } from '../../src/erlang/peers/node-core.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { InitialDiscovery } from '../../src/node/initial-discovery.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { settle } from '../cluster/stage.ts'

const peer = atom('b@127.0.0.1')

function startingNode() {
  const clock = new FakeClock()
  const ping = vi.fn(async () => true)
  const core = {
    get age() {
      return clock.now()
    },
    isLearning: false,
    peers: { connectors: [] as object[], links: [] },
    options: { clock },
    clusters: { isForeign: () => false, changed: new Callbacks() },
    health: new PeerHealth(clock, ping),
  }
  const discovery = new InitialDiscovery(core as unknown as NodeCore)
  return {
    clock,
    core,
    discovery,
    ping,
    know: (state: object) => core.peers.connectors.push({ peer, wanted: true, createdAt: clock.now(), ...state }),
    connect: () => discovery.up({ peer } as Link),
    open: (since?: number, onAnswer?: () => void) => discovery.openQuestions(since, onAnswer).map(({ kind }) => kind),
  }
}

describe('the list of open questions', () => {
  it.each<[string, number, (node: ReturnType<typeof startingNode>) => void]>([
    ['unanswered', 35_000, ({ discovery }) => discovery.setDiscovery('app', 'unanswered')],
    ['stale', 35_000, ({ discovery }) => discovery.setDiscovery('app', 'stale')],
    ['dial', 2000, ({ know }) => know({ awaitsFirstAttempt: true })],
    ['reconnect', 8000, ({ discovery }) => discovery.awaitReconnect(peer.name)],
    [
      'peers',
      8000,
      ({ connect, core }) => {
        core.isLearning = true
        connect()
      },
    ],
  ])('has %s for %i ms', (kind, limitMs, ask) => {
    const node = startingNode()
    ask(node)
    for (; node.clock.now() < limitMs; node.clock.advance(100)) expect(node.open()).toEqual([kind])
    expect(node.open()).toEqual([])
  })

  it('has a first lookup and then its dials, even if another source has found a peer', async () => {
    const { connect, discovery, open } = startingNode()
    const [found, settled] = [deferred(), deferred()]
    discovery.setDiscovery('app', 'unanswered')
    discovery.add({ found: found.promise, settled: settled.promise })
    connect()
    expect(open()).toEqual(['lookup', 'dial'])

    found.resolve()
    await settle()
    expect(open()).toEqual(['dial'])
    settled.resolve()
    await settle()
    expect(open()).toEqual([])
  })

  it('does not hold up a store for the receiver of a message', () => {
    const { know, open } = startingNode()
    know({ wanted: false, isUnresponsive: true })
    expect([open(), open(0)]).toEqual([['handshake'], []])
  })

  it('gives a node that is named late its full time', () => {
    const { clock, know, open } = startingNode()
    for (; clock.now() < 3000; clock.advance(100)) open()
    know({ awaitsFirstAttempt: true })
    expect(open(0)).toEqual(['dial'])
  })

  it('keeps waiting for a dial after the process was blocked', async () => {
    const { clock, discovery, know, open } = startingNode()
    know({ awaitsFirstAttempt: true })
    const onExplored = vi.fn()
    void discovery.explore().then(onExplored)
    await settle()

    clock.advance(2500)
    await settle()
    expect([open(0), onExplored.mock.calls]).toEqual([['dial'], []])

    for (; clock.now() < 3250; clock.advance(250)) open(0)
    expect(open(0)).toEqual([])
  })

  it('does not count time during which the process was blocked against an announcement', async () => {
    const { clock, discovery, open } = startingNode()
    discovery.announced()
    for (const ms of [5000, ...new Array(29).fill(25)]) {
      expect(open()).toEqual(['announcement'])
      clock.advance(ms)
      await settle()
    }
    expect(open()).toEqual([])
  })

  it('drops a lost peer once it has reconnected or refused', () => {
    const { connect, discovery, open } = startingNode()
    for (const answer of [connect, () => discovery.failed({ peer } as Connector)]) {
      discovery.awaitReconnect(peer.name)
      answer()
      expect(open()).toEqual([])
    }
  })

  it('lets a busy node delay discovered() and readiness by 2 s', async () => {
    const { clock, discovery, know } = startingNode()
    know({ isUnresponsive: true })
    const onExplored = vi.fn()
    void discovery.explore().then(onExplored)
    await settle()

    for (const at of [400, 800, 1200, 1600, 1900, 2000, 3999, 4000, 34_999, 35_000]) {
      clock.advance(at - clock.now())
      await settle()
      expect([onExplored.mock.calls.length > 0, discovery.mayFindPeers]).toEqual([at >= 2000, at < 2000])
    }
  })
})

/** A peer that has completed the handshake, and sent nothing since. */
function unidentifiedPeer(flags = ourFlags()) {
  const { core, open, ping } = startingNode()
  const connector = { peer, link: { peer, flags, hasPeerFeatures: false }, ours: false }
  core.peers.connectors.push(connector)
  const awaitsAnswer = () => new Promise<void>((answered) => expect(open(0, answered)).toEqual(['greeting']))
  return { connector, health: core.health, open, ping, awaitsAnswer }
}

describe('the wait for a greeting', () => {
  it('awaits a peer that has not listed its features, and pings it again once it has', async () => {
    const { connector, health, open, awaitsAnswer } = unidentifiedPeer()
    const answered = awaitsAnswer()
    connector.ours = true
    connector.link.hasPeerFeatures = true
    health.forget(connector.peer.name)
    await answered

    await awaitsAnswer()
    expect(open(0)).toEqual([])
  })

  it('never again awaits a peer that has answered without listing features', async () => {
    const { open, awaitsAnswer } = unidentifiedPeer()
    await awaitsAnswer()
    expect(open(2)).toEqual([])
  })

  it('ignores a peer whose flags show that it is not a Tsunagi node', () => {
    expect(unidentifiedPeer(0n).open(0)).toEqual([])
  })

  // An earlier ping would overtake a store's hello, so its reply would not prove that the peer has answered the hello.
  it('pings a Tsunagi node only after it has listed its features', async () => {
    const { connector, open, ping } = unidentifiedPeer()
    const { link } = Object.assign(connector, { ours: true })

    expect(open(0)).toEqual(['greeting'])
    expect(ping).not.toHaveBeenCalled()

    link.hasPeerFeatures = true
    await new Promise<void>((answered) => open(0, answered))
    expect(open(0)).toEqual([])
  })
})
