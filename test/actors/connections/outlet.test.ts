import { expect, it, vi } from 'vitest'
import { Outlet, PendingFrames } from '../../../src/actors/connections/outlet.ts'
import { STOPPED } from '../../../src/actors/protocol/connection-wire.ts'

function setUp() {
  const state = { isConnected: true }
  const sent: unknown[][] = []
  const send = (_: unknown, message: unknown[]) => state.isConnected && sent.push(message) > 0
  const links = { isConnected: () => state.isConnected, send } as never
  return { outlet: new Outlet({ links, address: 'Room:1', fence: 1, lastFrame: 0 }, 'c', ['a@host', 1]), sent, state }
}

it('gives a gateway five seconds to return from each disconnect', () => {
  const { outlet, state } = setUp()
  const check = (now: number, isConnected: boolean): boolean => {
    state.isConnected = isConnected
    return outlet.check(now)
  }
  expect([check(0, false), check(4999, false), check(6000, true), outlet.isInDoubt]).toEqual([true, true, true, false])
  expect([check(7000, false), check(11_999, false), check(12_000, false)]).toEqual([true, true, false])
})

it('reveals a lost frame to the gateway with one empty frame', () => {
  const { outlet, sent, state } = setUp()
  outlet.send([])
  state.isConnected = false
  outlet.send([])
  expect(outlet.isInDoubt).toBe(true)
  state.isConnected = true
  for (const now of [0, 1000]) outlet.check(now)
  expect(sent.map(([, , , , previous, number]) => `${previous} ${number}`)).toEqual(['0 1', '2 3'])
  expect(outlet.isInDoubt).toBe(false)
})

it('is in doubt while its gateway is disconnected, even if no frame was lost', () => {
  const { outlet, state } = setUp()
  state.isConnected = false
  outlet.check(0)
  expect(outlet.isInDoubt).toBe(true)
})

it.for([
  [true, true, true],
  [true, false, false],
  [false, true, false],
] as const)('announces an idle stop only if no frame was lost: %s, %s', ([isIdle, isDelivered, expected]) => {
  const { outlet, sent, state } = setUp()
  state.isConnected = isDelivered
  outlet.send([])
  state.isConnected = true
  outlet.stopped(isIdle)
  expect(sent.at(-1)).toEqual([STOPPED, 'c', 'Room:1', 1, expected])
})

it('groups only consecutive outputs of the same message, and sends them after the commit', () => {
  const outlet = { send: vi.fn() }
  const frames = new PendingFrames()
  for (const [socket, message] of [...'aaba'].entries()) frames.add(outlet as never, socket, message)
  expect(outlet.send).not.toHaveBeenCalled()
  frames.committed()
  expect(outlet.send).toHaveBeenCalledExactlyOnceWith([
    ['a', [0, 1]],
    ['b', [2]],
    ['a', [3]],
  ])
})
