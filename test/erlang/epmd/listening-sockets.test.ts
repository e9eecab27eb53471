import { once } from 'node:events'
import { createServer } from 'node:net'
import { expect, test } from 'vitest'
import { listeningProcess, listeningSockets } from '../../../src/erlang/epmd/listening-sockets.ts'
import { describeWithProc } from '../../support/system.ts'

test("the kernel's socket table shows the listeners on a port", () => {
  const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:1111 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 71 1 0 100 0 0 10 0
   1: 0100007F:2222 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 72 1 0 100 0 0 10 0
   2: 0100007F:1111 0100007F:9999 01 00000000:00000000 00:00000000 00000000     0        0 73 1 0 100 0 0 10 0
`
  expect(listeningSockets(table, 0x1111)).toEqual([{ address: '00000000', inode: '71' }])
  expect(listeningSockets(table, 0x2222)).toEqual([{ address: '0100007F', inode: '72' }])
  expect(listeningSockets(table, 0x3333)).toEqual([])
})

describeWithProc(() => {
  test('the process that listens on a port is found', async () => {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const { port } = server.address() as { port: number }
    expect(await listeningProcess(port)).toBe(process.pid)
    server.close()
    await once(server, 'close')
    expect(await listeningProcess(port)).toBeUndefined()
  })
})
