import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { describe, expect, it } from 'vitest'
import { encodePortReply } from '../../../src/erlang/epmd/wire.ts'
import { ourFlags } from '../../../src/erlang/link/flags.ts'
import { type DialOptions, dial } from '../../../src/erlang/peers/dial.ts'
import { resolveNodeOptions } from '../../../src/erlang/peers/node-options.ts'
import { entry } from '../epmd/wire-peer.ts'

describe('a dial', () => {
  it('reports reaching the EPMD, and then reaching the peer', async () => {
    const abort = new AbortController()
    const peer = createServer().listen(0, '127.0.0.1')
    await once(peer, 'listening')
    const port = (peer.address() as AddressInfo).port
    const log: (string | undefined)[] = []
    const epmd = createServer((socket) => {
      socket.once('data', () => {
        log.push('asked')
        socket.end(encodePortReply(entry('peer', { port })))
      })
    }).listen(0, '127.0.0.1')
    await once(epmd, 'listening')
    const options: DialOptions = {
      node: resolveNodeOptions({ name: 'self@127.0.0.1', epmd: { port: (epmd.address() as AddressInfo).port } }),
      handshake: { own: { name: 'self@127.0.0.1', creation: 1 }, flags: ourFlags(), cookieFor: () => 'secret' },
      tls: undefined,
    }
    const dialling = dial(options, 'peer@127.0.0.1', undefined, abort.signal, (by) => {
      log.push(by)
      if (log.length === 4) abort.abort('enough')
    })
    await expect(dialling).rejects.toBe('enough')
    expect(log).toEqual(['epmd', 'asked', undefined, 'peer'])
    peer.close()
    epmd.close()
  })
})
