import { expect, test } from 'vitest'
import { listeningAddresses } from '../../../src/erlang/epmd/listening-sockets.ts'

test("the kernel's socket table shows the listeners on a port", () => {
  const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:1111 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 71 1 0 100 0 0 10 0
   1: 0100007F:2222 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 72 1 0 100 0 0 10 0
   2: 0100007F:1111 0100007F:9999 01 00000000:00000000 00:00000000 00000000     0        0 73 1 0 100 0 0 10 0
`
  expect(listeningAddresses(table, 0x1111)).toEqual(['00000000'])
  expect(listeningAddresses(table, 0x2222)).toEqual(['0100007F'])
  expect(listeningAddresses(table, 0x3333)).toEqual([])
})
