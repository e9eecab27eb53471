/**
 * @module-tag isolated
 * @module-tag slow
 */
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { MessageType } from '../../../src/adapters/socket-io/messages.ts'
import { Standbys } from '../../../src/adapters/socket-io/standbys.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

vi.mock('../../../src/adapters/socket-io/participant.ts', () => ({
  Participant: class {
    constructor() {
      started.push(Object.assign(this, fakeParticipant()))
    }
  },
}))

const HEARTBEAT_MS = 1000
const EVERYONE = { rooms: [], except: [] }

let clock: FakeClock
let started: ReturnType<typeof fakeParticipant>[]
beforeEach(() => {
  clock = new FakeClock()
  started = []
  vi.spyOn(systemClock, 'after').mockImplementation((ms, callback) => clock.after(ms, callback))
})

/** Each peer is on a node with the same name, and is an emitter if that name says so. */
function fakeParticipant(...successors: string[]) {
  return {
    namespace: '/chat',
    role: 'server',
    remoteSuccessors: successors,
    peers: {
      successors,
      get: (node: string) => ({ node, isEmitter: node === 'emitter' }),
      onNode: (node: string) => successors.filter((uid) => uid === node),
    },
    recovery: { hasSessions: false, log: { isStarting: false }, recordLoss: vi.fn() },
    sendTo: vi.fn(),
    publish: vi.fn(),
    retire: vi.fn(),
    close: vi.fn(),
  }
}

function setUp() {
  const main = fakeParticipant('oldest', 'middle', 'newest')
  const server = { _nsps: new Set<string>(), parentNsps: new Map() }
  const standbys = new Standbys({ server, heartbeatInterval: HEARTBEAT_MS } as never, main as never)
  const start = () => {
    standbys.start('/chat')
    return started.at(-1) as (typeof started)[number]
  }
  const asked = () => main.sendTo.mock.calls.splice(0).map(([uid]) => uid)
  return { asked, main, server, standbys, start }
}

describe('a dynamic namespace', () => {
  it('asks the oldest and the newest server once, unless they have the namespace, until it closes', () => {
    const { asked, main, standbys } = setUp()
    const chat = fakeParticipant()
    for (const each of [main, chat, chat]) standbys.cover(each as never)
    expect(asked()).toEqual(['oldest', 'newest'])
    chat.peers.successors.push('oldest')
    standbys.successorsChanged(main as never)
    expect(asked()).toEqual(['newest'])
    standbys.closed(chat as never)
    standbys.successorsChanged(main as never)
    expect(asked()).toEqual([])
  })

  it('asks for a successor of a standby only if it has sessions and none is left, unless it has retired', () => {
    const { asked, main, standbys, start } = setUp()
    const standby = start()
    const steps = [
      () => {},
      () => Object.assign(standby.recovery, { hasSessions: true }),
      () => standby.remoteSuccessors.push('middle'),
      () => Object.assign(standby, { role: 'retired', remoteSuccessors: [] }),
    ]
    const counts = steps.map((step) => {
      step()
      standbys.successorsChanged(main as never)
      return asked().length
    })
    expect(counts).toEqual([0, 2, 0, 0])
  })
})

describe('a standby', () => {
  it('starts only on a running server that has neither the namespace nor a standby for it', () => {
    const { main, server, standbys } = setUp()
    server._nsps.add('/own')
    for (const namespace of ['/own', '/chat', '/chat']) standbys.start(namespace)
    main.role = 'retired'
    standbys.start('/late')
    expect(started.map(({ role }) => role)).toEqual(['standby'])
  })

  it.each([
    ['is starting', { log: { isStarting: true } }, [], true],
    ['has sessions', { hasSessions: true }, [], true],
    ['covers a server', {}, ['server'], true],
    ['knows only other standbys', {}, ['emitter'], false],
  ])('keeps running only while it is needed: it %s', (_, recovery, successors, isNeeded) => {
    const standby = setUp().start()
    Object.assign(standby.recovery, recovery)
    standby.peers.successors.push(...successors)
    clock.advance(2 * HEARTBEAT_MS)
    const later = isNeeded ? [MessageType.HEARTBEAT, MessageType.HEARTBEAT] : [MessageType.ADAPTER_CLOSE]
    expect(standby.publish.mock.calls.flat()).toEqual([MessageType.INITIAL_HEARTBEAT, ...later])
  })

  it('stops once its server has the namespace itself', () => {
    const { server, start } = setUp()
    const standby = start()
    standby.peers.successors.push('server')
    server._nsps.add('/chat')
    clock.advance(HEARTBEAT_MS)
    expect(standby.close).toHaveBeenCalledOnce()
  })

  it('hands over and closes once, with the main namespace and no other', () => {
    const { main, standbys, start } = setUp()
    const standby = start()
    standbys.closed(fakeParticipant() as never)
    expect(standby.close).not.toHaveBeenCalled()
    standbys.closed(main as never)
    for (const step of [standby.retire, standby.close]) expect(step).toHaveBeenCalledOnce()
    clock.advance(HEARTBEAT_MS)
    expect([standby.close.mock.calls.length, clock.pending]).toEqual([1, 0])
  })

  it("records a parent namespace's event as lost only if its server lacks the child", () => {
    const { standbys, start } = setUp()
    const { peers, recovery } = start()
    peers.successors.push('server', 'emitter')
    recovery.hasSessions = true
    const losses = ['server', 'emitter', 'other'].map((sender) => {
      standbys.parentEmitted(EVERYONE, sender)
      return recovery.recordLoss.mock.calls.length
    })
    expect(losses).toEqual([0, 1, 2])
  })
})
