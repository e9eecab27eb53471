/**
 * @module-tag isolated
 * @module-tag slow
 */
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { HANDOVER, MessageType } from '../../../src/adapters/socket-io/messages.ts'
import { PeerServers } from '../../../src/adapters/socket-io/peer-servers.ts'
import { RecoveryBudget, RecoveryLog } from '../../../src/adapters/socket-io/recovery-log.ts'
import { SessionCustody } from '../../../src/adapters/socket-io/session-custody.ts'
import { SocketHistories } from '../../../src/adapters/socket-io/socket-histories.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { estimateBytes } from '../../../src/base/estimate-bytes.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, sum } from '../../support/random-runs.ts'

vi.mock('../../../src/base/timers.ts', async (original) => ({
  ...(await original<object>()),
  monotonicNow: () => clock.now(),
}))

const EVENT = { kind: 'event', args: [], rooms: [], except: [] } as const
const RETENTION_MS = 1000

let clock = new FakeClock()
beforeEach(() => {
  clock = new FakeClock()
  vi.spyOn(systemClock, 'after').mockImplementation((ms, callback) => clock.after(ms, callback))
})

const createLog = (budget = new RecoveryBudget()) => new RecoveryLog('00000000', RETENTION_MS, budget)
const createSession = (pid: string) =>
  ({
    log: '~00000000',
    session: { pid, sid: pid, rooms: [] },
    start: '~00000000:0',
    end: '',
    required: 0,
    lastLocal: 0,
    lastSent: 0,
  }) as never

describe('the recovery log', () => {
  it('returns all the messages that a client has missed, or nothing if one is gone', () => {
    for (const random of randomRuns(10)) {
      const budget = new RecoveryBudget()
      const log = createLog(budget)
      const sent: { sender: string; number: number; at: number }[] = []
      let evicted = 0
      for (let step = 0; step < 40; step++) {
        if (random.chance(0.1)) {
          log.shrink()
          evicted += Math.ceil((sent.length - evicted) / 10)
        } else if (random.chance(0.2)) {
          clock.advance(RETENTION_MS / 2)
          log.expire(clock.now(), [])
          evicted = Math.max(evicted, sent.filter(({ at }) => clock.now() - at > RETENTION_MS).length)
        } else {
          const sender = random.pick(['a', 'b', log.name])
          const number = 1 + sent.filter((each) => sender === log.name || each.sender === sender).length
          log.append(EVENT, sender, number)
          sent.push({ sender, number, at: clock.now() })
        }

        const count = Math.max(0, evicted - 1 + random.below(3))
        const missed = log.after(new Map(sent.slice(0, count).map(({ number, sender }) => [sender, number])))
        expect(missed?.map(({ at, number, sender }) => ({ at, number, sender }))).toEqual(
          count < evicted ? undefined : sent.slice(count),
        )
        if (count <= evicted && missed) expect(budget.bytes).toBe(sum(missed.map(({ bytes }) => bytes)))
      }
      log.close()
      expect([log.bytes, budget.bytes, budget.logs.size]).toEqual([0, 0, 0])
    }
  })

  it('of the largest namespace shrinks when the shared budget is exceeded', () => {
    const budget = new RecoveryBudget()
    const [small, large] = [createLog(budget), createLog(budget)]
    for (const log of [small, large, large]) log.append(EVENT)
    Object.assign(budget, { maxBytes: budget.bytes })
    expect(budget.enforce()).toBe(false)
    large.append(EVENT)
    expect([budget.enforce(), small.evicted, large.evicted]).toEqual([true, 0, 1])
  })

  it('waits five seconds for a message that another server has, and then counts it as lost', () => {
    const log = createLog()
    log.append(EVENT, 'a', 3)
    log.isStarting = false
    for (const ms of [4000, 999]) {
      log.compare('b', new Map([['a', 4]]))
      clock.advance(ms)
    }
    expect([log.awaitsMessages(0), log.gaps]).toEqual([true, 0])
    clock.advance(1)
    expect([log.awaitsMessages(0), log.gaps, log.after(new Map([['a', 3]]))]).toEqual([false, 1, undefined])
  })

  it('counts skipped messages as a gap only after it has started, and stops waiting for one that arrives', () => {
    const log = createLog()
    log.compare('b', new Map([['a', 3]]))
    expect([log.offset, [...log.baseline], log.gaps]).toEqual(['~00000000:0,a:3', [['a', 3]], 0])
    log.isStarting = false
    log.compare('b', new Map([['c', 1]]))
    expect([log.awaitsMessages(-1), log.awaitsMessages(0)]).toEqual([false, true])
    log.append(EVENT, 'c', 1)
    expect([log.awaitsMessages(0), log.offset, log.gaps]).toEqual([false, '~00000000:1,a:3,c:1', 0])
    log.compare('a', new Map([['a', 4]]))
    expect([log.offset, [...log.baseline], log.gaps]).toEqual(['~00000000:1,a:4,c:1', [['a', 3]], 1])
  })

  it('keeps a busy sender while other servers mention it, but not one that it has heard itself', () => {
    const log = createLog()
    log.append(EVENT, 'silent', 1)
    const heard = new Map(Object.entries({ silent: 1, busy: 1 }))
    for (let i = 0; i < 2; i++) {
      log.compare('b', heard)
      clock.advance(20_000)
    }
    expect(log.offset).toBe('~00000000:1,silent:1,busy:1')
    log.expire(clock.now(), [])
    expect(log.offset).toBe('~00000000:1,busy:1')
  })

  it('forgets a silent sender 30 seconds after the longest retention, and stops announcing it earlier', () => {
    const log = createLog()
    for (const sender of ['a', 'b']) log.append(EVENT, sender, 1)
    log.compare('c', new Map(), 10_000)
    log.compare('d', new Map(), 2000)
    const sendersAfter = (ms: number): string => {
      clock.advance(ms)
      log.expire(clock.now(), ['b'])
      return `${log.heard} of ${[...log.clock.keys()]}`
    }
    expect([24_999, 1, 16_000, 1].map(sendersAfter)).toEqual(['a:1,b:1 of a,b', 'b:1 of a,b', 'b:1 of a,b', 'b:1 of b'])
  })
})

describe('suspended sessions', () => {
  it('stay until they expire, or until three newer ones need the room', () => {
    for (const random of randomRuns(10)) {
      const custody = new SessionCustody('me', createLog(), RETENTION_MS, 3 * estimateBytes(createSession('a')))
      let held: { pid: string; at: number }[] = []
      for (let step = 0; step < 40; step++) {
        const pid = random.pick([...'abcde'])
        const others = held.filter((each) => each.pid !== pid)
        if (random.chance(0.6)) {
          expect(custody.hold(createSession(pid))).toBe(others.length < 3)
          held = [...others, { pid, at: clock.now() }].slice(-3)
        } else if (random.chance(0.4)) {
          custody.drop(pid)
          held = others
        } else {
          clock.advance(RETENTION_MS / 2)
          custody.expire(clock.now())
          held = held.filter(({ at }) => clock.now() - at <= RETENTION_MS)
        }
        expect(custody.pids).toEqual(held.map((each) => each.pid))
      }
    }
  })

  it('keep their age in a handover, and are in transit for two seconds', () => {
    const custody = new SessionCustody('me', createLog(), RETENTION_MS, 1e6)
    const sessions = [[createSession('a'), 400] as const]
    custody.receive('other', { id: '1', sessions, clock: '', successors: ['me'], adopted: [] })
    const stateAfter = (ms: number): string => {
      clock.advance(ms)
      custody.expire(clock.now())
      return `${custody.has('a') ? 'held' : 'gone'}${custody.isInTransit('a') ? ' in transit' : ''}`
    }
    expect([600, 1, 1398, 1].map(stateAfter)).toEqual(['held in transit', 'gone in transit', 'gone in transit', 'gone'])
  })
})

describe('the owner of a session', () => {
  const OFFSET = '~00000000:0'
  const createCustody = (log = createLog()) => new SessionCustody('me', log, RETENTION_MS, 1e6)

  it('restores it only once, and only while it is valid', () => {
    const custody = createCustody()
    for (const pid of 'ab') custody.hold(createSession(pid))
    expect([...'aa'].map((pid) => custody.take(pid, OFFSET)?.session.pid)).toEqual(['a', undefined])
    custody.validFrom = 1
    expect([custody.take('b', OFFSET), custody.pids]).toEqual([undefined, []])
  })

  it('gives up all sessions in a handover, and passes on those that need none of its local events', () => {
    const log = createLog()
    const custody = createCustody(log)
    custody.hold(createSession('missed one'))
    log.append(EVENT)
    custody.hold({ ...(createSession('a') as object), end: log.offset, lastLocal: 1 } as never)
    clock.advance(300)
    expect(custody.handOver([]).sessions).toMatchObject([[{ session: { pid: 'a' }, required: 1 }, 300]])
    expect(custody.pids).toEqual([])
  })

  it.each([
    [[], ['a']],
    [['1'], []],
  ])('is the second successor only if the first closes without adopting it: %j', (adopted, pids) => {
    const custody = createCustody()
    const sessions = [[createSession('a'), 0] as const]
    custody.receive('owner', { id: '1', sessions, clock: '', successors: ['first', 'me'], adopted: [] })
    custody.expire(clock.now())
    expect([custody.pids, custody.isInTransit('b')]).toEqual([[], false])
    custody.receive('first', { id: '2', sessions: [], clock: '', successors: [], adopted })
    expect(custody.pids).toEqual(pids)
  })

  it('adopts a handover once, without its own earlier local events, and says so when it closes', () => {
    const log = createLog()
    const custody = createCustody(log)
    log.append(EVENT)
    const sessions = [[createSession('a'), 0] as const]
    custody.receive('owner', { id: '1', sessions, clock: '', successors: ['me'], adopted: [] })
    expect(custody.handOver([]).sessions).toHaveLength(1)
    custody.drop('a')
    custody.receive('other', { id: '2', sessions: [], clock: '', successors: [], adopted: [] })
    expect(custody.handOver([])).toMatchObject({ sessions: [], adopted: ['1'] })
  })
})

describe('a connected socket', () => {
  it.each([
    ['~00000000:1', false],
    ['~00000000:2', true],
    ['~11111111:1', true],
  ])('is closed only by a new claim with an offset of its own connection: %s', (offset, isConnected) => {
    const histories = new SocketHistories(createLog())
    const conn = { close: vi.fn() }
    const handshake = { auth: { offset: '~00000000:2' } }
    histories.open({ id: 'x', pid: 'p', conn, handshake, _onclose: () => histories.close('x') } as never, undefined)
    expect([histories.closeAbandoned('p', offset), histories.has('x')]).toEqual([isConnected, isConnected])
    expect(conn.close).toHaveBeenCalledTimes(isConnected ? 0 : 1)
  })

  function setUp() {
    const log = createLog()
    const histories = new SocketHistories(log)
    const open = (id: string, seen = 0) => histories.open({ id, pid: id } as never, undefined, new Map([['a', seen]]))
    return { histories, log, open }
  }

  it('is spared the messages that it has received through another server', () => {
    const { histories, open } = setUp()
    for (const [id, seen] of Object.entries({ x: 1, y: 2, z: 3 })) open(id, seen)
    histories.close('z')
    expect([1, 2, 3].map((number) => histories.alreadyReached('a', number))).toEqual([['x', 'y'], ['y'], []])
    expect(histories.closeAbandoned('z', '')).toBe(false)
  })

  it('has a history of 256 room changes, which records where it was cut', () => {
    const { histories, log, open } = setUp()
    open('x')
    for (let i = 0; i < 258; i++) {
      log.append(EVENT)
      histories.roomChanged('x', 'room', true)
    }
    const suspended = histories.suspend({ sid: 'x' } as never)
    expect([suspended?.roomChanges.length, suspended?.forgotten]).toEqual([256, 2])
  })
})

describe('a peer server', () => {
  function setUp() {
    const sendClaim = vi.fn()
    const peers = new PeerServers(sendClaim)
    const hear = (uid: string, type: number | string = MessageType.HEARTBEAT) =>
      peers.heardFrom({ uid, type, heard: '', retentionMs: RETENTION_MS } as never, 'node')
    for (const uid of ['a', 'b']) hear(uid)
    return { hear, peers, sendClaim }
  }

  it('times out once for each silence, and is no successor meanwhile', () => {
    const { hear, peers } = setUp()
    const timeouts: string[] = []
    peers.watch(3000, (uid) => timeouts.push(`${uid} ${clock.now()}`))
    clock.advance(3000)
    hear('b')
    clock.advance(10_000)
    hear('a')
    expect([timeouts, peers.successors]).toEqual([['a 4000', 'b 7000'], ['a']])
  })

  it('outlives two ticks even of a short timeout, which is what a blocked process sees around its pause', () => {
    const { peers } = setUp()
    const timeouts: number[] = []
    peers.watch(600, () => timeouts.push(clock.now()))
    clock.advance(2000)
    expect(timeouts).toEqual([800, 800])
  })

  it('is no successor after its handover, even if another heartbeat follows, and delays no claim', async () => {
    const { hear, peers } = setUp()
    const claim = peers.claim('1', '')
    expect([hear('a'), hear('a', HANDOVER), hear('a'), hear('b', HANDOVER)]).toEqual([false, true, false, true])
    expect([peers.successors, peers.known, clock.pending]).toEqual([[], ['a', 'b'], 0])
    expect([await claim, await peers.claim('2', '')]).toEqual([null, null])
  })

  it('is a successor only if it has recovery, and is a server or a standby', () => {
    const peers = new PeerServers(vi.fn())
    const heartbeat = { heard: '', retentionMs: RETENTION_MS }
    const messages = {
      unknown: {},
      plain: { heard: '' },
      emitter: { ...heartbeat, isEmitter: true },
      standby: { ...heartbeat, isEmitter: true, isStandby: true },
    }
    for (const [uid, fields] of Object.entries(messages)) peers.heardFrom({ uid, ...fields } as never, uid)
    peers.heardFrom({ uid: 'standby' } as never, 'standby')
    expect([peers.successors, peers.known]).toEqual([['standby'], ['plain', 'emitter', 'standby']])
  })

  it('is forgotten after a timeout only if it is an emitter that never introduced itself', () => {
    const peers = new PeerServers(vi.fn())
    const messages = { stray: { isEmitter: true }, emitter: { isEmitter: true, heard: '' }, server: {} }
    for (const [uid, fields] of Object.entries(messages)) peers.heardFrom({ uid, ...fields } as never, 'node')
    peers.watch(1000, () => {})
    clock.advance(2000)
    expect([peers.onNode('node'), peers.onNode('other')]).toEqual([['emitter', 'server'], []])
  })

  it('ends a claim with its session, without waiting for the other servers', async () => {
    const { peers, sendClaim } = setUp()
    const claim = peers.claim('1', '')
    peers.replied('a', sendClaim.mock.lastCall?.[0], false)
    expect([clock.pending, await claim]).toEqual([0, false])
  })

  it('delays a claim until it replies or closes, but for at most five seconds', async () => {
    const { hear, peers, sendClaim } = setUp()
    const [owned, unknown] = [peers.claim('1', ''), peers.claim('2', '')]
    const [first, second] = sendClaim.mock.calls.map(([requestId]) => requestId)
    for (const requestId of [first, second]) peers.replied('a', requestId, null)
    peers.replied('b', first, 'connected')
    hear('b', MessageType.ADAPTER_CLOSE)
    expect([await owned, await unknown, clock.pending, peers.known]).toEqual(['connected', null, 0, ['a']])

    const unanswered = peers.claim('3', '')
    clock.advance(5000)
    expect(await unanswered).toBeNull()
  })
})
