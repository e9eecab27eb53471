import { describe, expect, it } from 'vitest'
import { atom, decode, encode, Reference, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { LOSSLESS } from '../../../src/pubsub/delivery.ts'
import {
  gracefulPermdown,
  heartbeat,
  readMessage,
  transferAll,
  transferRequest,
} from '../../../src/pubsub/presence/messages.ts'
import { PresenceState } from '../../../src/pubsub/presence/state.ts'
import { FakeTrackers } from './fake-trackers.ts'
import { newPid, ref, someone } from './replica-fixtures.ts'

const decoded = (message: Term): Term => decode(encode(message), LOSSLESS)

/** The messages sent since the last call, as `from to kind`. */
function traffic(net: FakeTrackers): string[] {
  return net.sent.splice(0).map(({ from, to, message }) => {
    const read = readMessage(decoded(message), 10_000)
    const what = read?.kind === 'heartbeat' && read.delta !== undefined ? 'delta' : read?.kind
    return `${from} ${to} ${what}`
  })
}

describe('a tracker', () => {
  it('reports each local and remote change once, and no empty ones', () => {
    const net = new FakeTrackers(['a', 'b'])
    net.clock.advance(2000)
    for (const change of ['join', 'update', 'leave'] as const) {
      net[change](0)
      net.clock.advance(1500)
    }
    for (const at of [0, 1]) expect(net.at(at).changes).toEqual(['+1 -0', '+1 -1', '+0 -1'])
  })

  it.each([true, false])('says goodbye once when it closes, if permdown is %s', (permdown) => {
    const net = new FakeTrackers(['a', 'b'])
    for (let i = 0; i < 2; i++) net.at(0).tracker.close(permdown)
    expect(traffic(net)).toEqual(permdown ? ['a b permdown'] : [])
  })

  it('sends changes in the next period, and heartbeats when nothing changes', () => {
    const net = new FakeTrackers(['a', 'b'])
    net.clock.advance(400)
    expect(traffic(net).sort()).toEqual(['a b heartbeat', 'b a heartbeat'])
    net.clock.advance(15_000)
    expect(traffic(net)).toEqual([])
    net.clock.advance(1500)
    expect(traffic(net).sort()).toEqual(['a b heartbeat', 'b a heartbeat'])
    net.join(0)
    net.clock.advance(1500)
    expect(traffic(net)).toEqual(['a b delta'])
    expect(net.list(1)).toEqual(net.expected())
  })

  it.each([3000, 10_000])('sends heartbeats often enough for a downPeriod of %i ms', (downPeriod) => {
    const net = new FakeTrackers(['a', 'b'], { options: { downPeriod } })
    net.join(0)
    net.clock.advance(3000)
    for (let i = 0; i < 80; i++) {
      net.clock.advance(500)
      expect(net.list(1)).toEqual(net.expected())
    }
  })

  it('sends a heartbeat only to the node that has joined', () => {
    const net = new FakeTrackers(['a', 'b', 'c'])
    net.clock.advance(400)
    traffic(net)
    net.at(0).tracker.nodeUp(net.at(2).name)
    net.clock.advance(3000)
    expect(traffic(net).filter((line) => line.endsWith('heartbeat'))).toEqual(['a c heartbeat'])
  })

  it('requests what it missed from the node that has seen most, and receives only that', () => {
    const net = new FakeTrackers(['a', 'b', 'c'])
    net.clock.advance(1000)
    net.cut(0, 1)
    net.cut(0, 2)
    net.join(1)
    net.join(1)
    net.join(2)
    net.clock.advance(4000)
    expect(net.list(1)).toEqual(net.expected())
    net.heal()
    traffic(net)
    net.join(1)
    net.clock.advance(4500)
    expect(net.list(0)).toEqual(net.expected())
    const asked = traffic(net).filter((line) => !line.includes('heartbeat') && line.includes('transfer'))
    expect(asked).toEqual(['a b transfer-request', 'b a transfer'])
  })

  it('sends the whole state to a node that missed more than the deltas cover', () => {
    const net = new FakeTrackers(['a', 'b'], { options: { maxDeltaSizes: [2] } })
    net.clock.advance(1000)
    net.cut(0, 1)
    for (let i = 0; i < 4; i++) {
      net.join(1)
      net.clock.advance(1500)
    }
    net.heal()
    traffic(net)
    net.join(1)
    net.clock.advance(4500)
    expect(net.list(0)).toEqual(net.expected())
    expect(traffic(net)).toContain('b a transfer-all')
  })

  it('requests the entries of a node that joins immediately, and again when it knows the replica', () => {
    const net = new FakeTrackers(['a'])
    net.clock.advance(1000)
    net.join(0)
    const late = new FakeTrackers(['a', 'b'])
    expect(late.list(1)).toEqual([])
    late.join(0)
    late.at(1).tracker.nodeUp('a')
    late.clock.advance(10)
    expect(late.list(1)).toEqual(late.expected())
    expect(late.at(1).events).toEqual(['up a', 'synced a'])
    expect(late.at(1).tracker.isSynced('a')).toBe(true)
  })

  it('is synced with a new node within two round trips, including changes not yet broadcast', () => {
    for (const settle of [0, 1000, 5000]) {
      const net = new FakeTrackers(['a', 'b', 'late'])
      net.cut(0, 2)
      net.cut(1, 2)
      for (let i = 0; i < 3; i++) net.join(0)
      net.join(1)
      net.clock.advance(settle)
      net.join(0)
      net.leave(0)
      net.heal()
      for (const name of ['a', 'b']) net.at(2).tracker.nodeUp(name)
      net.clock.advance(4)
      expect(net.list(2)).toEqual(net.expected())
      expect(net.at(2).events.sort()).toEqual(['synced a', 'synced b', 'up a', 'up b'])
    }
  })

  it('requests all entries of a replica immediately if its first heartbeat does not contain them', () => {
    const net = new FakeTrackers(['a', 'b'])
    net.cut(0, 1)
    net.join(0)
    net.clock.advance(3000)
    net.heal()
    net.join(0)
    net.clock.advance(1500)
    expect(net.list(1)).toEqual(net.expected())
    expect(net.at(1).tracker.isSynced('a')).toBe(true)
  })

  it('hides the entries of a silent node, forgets it later, and treats a restarted one as new', () => {
    const net = new FakeTrackers(['a', 'b'])
    net.join(1)
    net.clock.advance(3000)
    expect(net.list(0)).toEqual(net.expected())
    net.cut(0, 1)
    net.clock.advance(32_000)
    expect(net.at(0).events).toEqual(['up b', 'synced b', 'down b'])
    expect(net.list(0)).toEqual([])
    net.heal()
    net.clock.advance(16_500)
    expect(net.list(0)).toEqual(net.expected())
    net.cut(0, 1)
    net.clock.advance(1_210_000)
    expect(net.at(0).events.slice(3)).toEqual(['up b', 'down b', 'permdown b'])
    expect(net.at(0).tracker.state.size).toBe(0)
    net.heal()
    net.clock.advance(20_000)
    expect(net.list(0)).toEqual(net.expected())
    net.restart(1)
    net.join(1)
    net.clock.advance(2000)
    expect(net.at(0).events.slice(6)).toEqual(['up b', 'synced b', 'permdown b', 'up b', 'synced b'])
    expect(net.list(0)).toEqual(net.expected())
  })

  it('does not count its own suspension as silence from other nodes', () => {
    const net = new FakeTrackers(['a', 'b', 'c'])
    net.join(1)
    net.join(2)
    net.clock.advance(3000)
    net.cut(0, 2)
    net.standStill(0, 3_600_000)
    net.clock.advance(25_000)
    expect(net.at(0).events.filter((event) => /down/.test(event))).toEqual([])
    expect(net.list(0)).toEqual(net.expected())
    net.clock.advance(15_000)
    expect(net.at(0).events.filter((event) => /down/.test(event))).toEqual(['down c'])
  })

  it('does not request changes of forgotten replicas repeatedly', () => {
    const net = new FakeTrackers(['a', 'b', 'c'])
    net.join(0)
    net.join(1)
    net.join(2)
    net.clock.advance(5000)
    // b stops, and a does not notice.
    net.at(1).tracker.close(false)
    net.at(1).own = []
    net.at(2).tracker.receive(decoded(gracefulPermdown(ref('b'))), 'b')
    traffic(net)
    net.clock.advance(20_000)
    expect(traffic(net).filter((line) => line.includes('transfer'))).toEqual([])
    expect(net.list(2)).toEqual(net.expected())
  })

  it('announces that it leaves permanently if asked to, and then sends nothing', () => {
    const net = new FakeTrackers(['a', 'b'])
    net.join(0)
    net.clock.advance(3000)
    net.at(0).tracker.close(true)
    net.at(0).tracker.close(true)
    net.clock.advance(10)
    expect(net.list(1)).toEqual([])
    expect(net.at(1).events.at(-1)).toBe('permdown a')
    traffic(net)
    net.clock.advance(60_000)
    expect(traffic(net).filter((line) => line.startsWith('a'))).toEqual([])
  })

  describe('rejects', () => {
    it('messages that are malformed or name another sender', () => {
      const net = new FakeTrackers(['a', 'b'])
      const { tracker } = net.at(0)
      tracker.receive(atom('x'), 'b')
      tracker.receive(decoded(gracefulPermdown(ref('c'))), 'b')
      tracker.receive(decoded(gracefulPermdown(ref('b'))), undefined)
      expect(net.errors).toEqual(['malformed b', 'malformed b', 'malformed '])
    })

    it('messages that exceed the number of entries, and accepts the next one', () => {
      const net = new FakeTrackers(['a'], { options: { maxEntries: 10 } })
      const { tracker } = net.at(0)
      const many = new PresenceState(ref('b'))
      for (let i = 0; i < 9; i++) many.join(someone(i))
      const few = new PresenceState(ref('c'))
      for (let i = 0; i < 5; i++) few.join(someone(i))
      tracker.receive(decoded(heartbeat(ref('b'), many.takeDelta(), many.context)), 'b')
      tracker.receive(decoded(heartbeat(ref('c'), few.takeDelta(), few.context)), 'c')
      expect(net.errors).toEqual(['limit c'])
      expect(tracker.state.size).toBe(9)
    })

    it('no update at the entry limit, and no full state that closes the gaps', () => {
      const net = new FakeTrackers(['a'], { options: { maxEntries: 5 } })
      const { tracker } = net.at(0)
      const remote = new PresenceState(ref('b'))
      const send = () => tracker.receive(decoded(heartbeat(ref('b'), remote.takeDelta(), remote.context)), 'b')
      for (let i = 1; i < 5; i++) remote.join(someone(i))
      const entry = remote.join(someone(0))
      send()
      const updated = remote.update(entry, entry.meta)
      send()
      remote.leave(updated)
      remote.takeDelta()
      for (let i = 0; i < 3; i++) remote.leave(remote.join(someone(0)))
      send()

      const request = new Reference(entry.pid.nodeAtom, [1], 1)
      tracker.receive(decoded(transferAll(request, ref('b'), remote.extract(remote.context))), 'b')

      expect([net.errors, tracker.state.size]).toEqual([[], 4])
    })

    it('messages with too many tags that leave gaps', () => {
      const net = new FakeTrackers(['a'], { options: { maxEntries: 100 } })
      const { tracker } = net.at(0)
      for (let n = 0; n < 10; n++) {
        const clouds = new Map([[ref('b'), new Set(Array.from({ length: 90 }, (_, i) => 2 + 2 * (n * 90 + i)))]])
        const delta = { context: new Map(), clouds, values: new Map(), start: new Map(), end: new Map() }
        tracker.receive(decoded(heartbeat(ref('b'), delta, new Map([[ref('b'), 5000]]))), 'b')
      }
      expect(net.errors).toEqual(Array.from({ length: 8 }, () => 'limit b'))
    })

    it('too many requests for transfers', () => {
      const net = new FakeTrackers(['a', 'b'])
      net.clock.advance(1000)
      net.join(0)
      const pid = newPid()
      const request = decoded(transferRequest(new Reference(pid.nodeAtom, [1], 1), ref('b'), new Map([[ref('a'), 0]])))
      traffic(net)
      for (let i = 0; i < 100; i++) net.at(0).tracker.receive(request, 'b')
      expect(traffic(net)).toHaveLength(16)
      expect(net.errors).toHaveLength(84)
      net.clock.advance(1500)
      traffic(net)
      net.at(0).tracker.receive(request, 'b')
      expect(traffic(net)).toHaveLength(1)
    })

    it('no entries from other trackers, even if their topic is not a string', () => {
      const net = new FakeTrackers(['a', 'b'])
      net.clock.advance(1000)
      const strange = new PresenceState(ref('b', 9))
      strange.join(someone('k', tuple(1, 2)))
      net.at(0).tracker.receive(decoded(transferAll(1, ref('b', 9), strange.extract(strange.context))), 'b')
      net.at(0).tracker.receive(decoded(heartbeat(ref('b', 9), strange.takeDelta(), strange.context)), 'b')
      expect(net.errors).toEqual([])
      expect(net.at(0).tracker.state.size).toBe(1)
      expect([...net.at(0).tracker.state.topics()]).toEqual([])
    })
  })
})
