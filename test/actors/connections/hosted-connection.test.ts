import { expect, it, vi } from 'vitest'
import { HostedConnection, snapshotMessage } from '../../../src/actors/connections/hosted-connection.ts'

function connect() {
  const owner = { close: vi.fn(), touch: vi.fn(), valuesBeside: () => [] }
  const outlet = { channel: 'c', gateway: ['a@host', 1] } as const
  const data = { tags: ['stored'] }
  const connection = new HostedConnection(owner as never, outlet as never, ['c', 1, outlet.gateway, null, data])
  return { connection, data, owner }
}

it('is touched by both reading and replacing its data', () => {
  const { connection, data, owner } = connect()
  expect(connection.data).toBe(data)
  connection.data = 'new'
  expect([owner.touch.mock.calls.length, connection.data]).toEqual([2, 'new'])
})

it.for([{ isRemoved: true }, { closing: [1000, ''] }])('ignores any close once it is not open: %j', (state) => {
  const { connection, owner } = connect()
  Object.assign(connection, state)
  connection.close(1006)
  expect(owner.close).not.toHaveBeenCalled()
})

it('accepts only the codes and reasons that a close frame can carry', () => {
  const { connection, owner } = connect()
  for (const code of [999, 1000.5, 1004, 1006, 1015, 2999, 5000]) expect(() => connection.close(code)).toThrow('code')
  expect(() => connection.close(1000, 'é'.repeat(62))).toThrow('reason')
  for (const code of [1000, 1003, 1007, 1014, 3000, 4999]) connection.close(code, 'x'.repeat(123))
  expect(owner.close).toHaveBeenCalledTimes(6)
})

it('copies a binary message, and limits its size', () => {
  const bytes = Uint8Array.of(1, 2)
  const message = snapshotMessage(bytes.buffer, 2)
  bytes.fill(0)
  expect(message).toEqual(Buffer.of(1, 2))
  expect(() => snapshotMessage('éa', 2)).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
})
