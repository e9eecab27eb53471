import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ClientRecovery } from '../../../src/adapters/socket-io/client-recovery.ts'
import { EVENT, HANDOVER, MessageType } from '../../../src/adapters/socket-io/messages.ts'
import { RecoveryBudget } from '../../../src/adapters/socket-io/recovery-log.ts'

const [SELF, PEER] = ['aaaaaaaa', 'bbbbbbbb']

/** A server with one client, which has received one event. */
function setUp() {
  const socket = {
    id: 'sid',
    pid: 'pid',
    rooms: new Set(['old']),
    handshake: { auth: {} },
    conn: { close: vi.fn() },
    packet: vi.fn(),
    join: vi.fn(),
    leave: vi.fn(),
    _onclose: vi.fn(),
  }
  const publish = vi.fn()
  const recovery = new ClientRecovery({
    uid: SELF,
    retentionMs: 600_000,
    budget: new RecoveryBudget(),
    peers: { successors: [PEER], known: [], claim: async () => null, reachAll: async () => true },
    forEachSocket: (_: unknown, visit: (socket: object) => void) => visit(socket),
    publish,
  } as never)
  const record = (type: number, data: object, uid = PEER, number = recovery.log.last(uid) + 1) =>
    recovery.record({ uid, number, type, data: { opts: { rooms: [], except: [] }, ...data } } as never) as string
  const emit = (name: string, uid?: string, number?: number) =>
    record(MessageType.BROADCAST, { packet: { type: EVENT, data: [name] } }, uid, number)
  const connect = () => recovery.connected(socket as never)
  const disconnect = (): void => {
    recovery.save({ sid: 'sid', pid: 'pid', rooms: ['old'], data: {} })
    recovery.removed('sid')
  }
  const restore = async (offset: string) => (await recovery.restore('pid', offset))?.missedPackets.map(([name]) => name)
  connect()
  return { connect, disconnect, emit, offset: emit('first'), publish, record, recovery, restore, socket }
}

it('gives a recovering socket the events and room changes that arrive during its middleware', async () => {
  const { connect, disconnect, emit, offset, record, restore, socket } = setUp()
  disconnect()
  emit('away')
  expect(await restore(offset)).toEqual(['away'])
  emit('during')
  record(MessageType.SOCKETS_JOIN, { rooms: ['new'] })
  record(MessageType.SOCKETS_LEAVE, { rooms: ['old'] })
  connect()
  expect(socket.packet.mock.calls).toEqual([[{ type: EVENT, data: ['during', expect.any(String)] }]])
  expect([socket.join.mock.calls, socket.leave.mock.calls]).toEqual([[[['new']]], [['old']]])
})

it('closes a recovering socket that misses an unrepeatable event during its middleware', async () => {
  const { connect, disconnect, offset, recovery, restore, socket } = setUp()
  disconnect()
  await restore(offset)
  recovery.recordLoss({ rooms: [], except: [] })
  connect()
  await setImmediate()
  for (const close of [socket.conn.close, socket._onclose]) expect(close).toHaveBeenCalledOnce()
})

it.each([
  { steps: [true, 'disconnect'], missed: [] },
  { steps: ['disconnect', false], missed: undefined },
  { steps: ['disconnect', false, true], missed: undefined },
  { steps: [false, true, 'disconnect'], missed: undefined },
])('restores no session that has seen a broker outage: $steps', async ({ steps, missed }) => {
  const { disconnect, offset, recovery, restore } = setUp()
  for (const step of steps) {
    if (typeof step === 'boolean') recovery.setOnline(step)
    else disconnect()
  }
  expect(await restore(offset)).toEqual(missed)
})

it.each([
  [SELF, ['unnumbered']],
  [PEER, undefined],
])('repeats a lost event without a number only if it is its own: %s', async (uid, missed) => {
  const { disconnect, emit, offset, restore } = setUp()
  emit('unnumbered', uid, 0)
  disconnect()
  expect(await restore(offset)).toEqual(missed)
})

it('hands over once when it retires, and again for later sessions, and then adopts none', async () => {
  const { disconnect, emit, publish, recovery } = setUp()
  emit('local', SELF, 0)
  for (let i = 0; i < 2; i++) recovery.retire()
  disconnect()
  await setImmediate()
  recovery.retire()
  expect(publish.mock.calls.map(([, { sessions }]) => sessions)).toMatchObject([
    [],
    [[{ required: 2 }, expect.any(Number)]],
  ])

  recovery.observe({ uid: PEER, type: HANDOVER, data: { ...publish.mock.lastCall?.[1], successors: [SELF] } } as never)
  expect(recovery.hasSessions).toBe(false)
})
