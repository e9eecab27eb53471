import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { sendExitNotices } from '../../../src/base/exit-notice/send.ts'

it('a notice that cannot be sent does not throw, since that would change the exit code', () => {
  // A function cannot be passed to a thread.
  const tls = { options: { checkServerIdentity: () => undefined }, checkedName: undefined }
  expect(() => sendExitNotices([{ host: '127.0.0.1', port: 0, tls, frame: Uint8Array.of(1) }])).not.toThrow()
})

it('a notice reaches a peer that is blocked, although another one is invalid', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const notice = { host: '127.0.0.1', port, tls: undefined, frame: Uint8Array.of(1, 2) }

  sendExitNotices([{ ...notice, port: -1 }, notice])
  const [socket] = await once(server, 'connection')
  const [bytes] = await once(socket, 'data')
  socket.destroy()
  expect([...bytes]).toEqual([1, 2])
})
