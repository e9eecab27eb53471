import { expect, it } from 'vitest'
import { Outlet } from '../../../src/actors/connections/outlet.ts'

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
