/** @module-tag slow */
import { randomBytes } from 'node:crypto'
import type { Socket } from 'node:net'
import { describe, expect, it } from 'vitest'
import type { Carrier } from '../../../src/erlang/link/carrier.ts'
import { ourFlags } from '../../../src/erlang/link/flags.ts'
import { HandshakeRound } from '../../../src/erlang/link/handshake.ts'
import * as wire from '../../../src/erlang/link/handshake-messages.ts'
import { describeSameMachine } from '../../../src/erlang/link/same-machine.ts'
import { Cluster } from '../../support/cluster.ts'
import { behindRelay, framed, passOn } from '../../support/relay.ts'
import { hasProc } from '../../support/system.ts'

/** What a node would say about its end of a connection to `socket`. Any process on the machine can compute it. */
function asSeenBy(role: 'dialler' | 'acceptor', { localPort, remotePort }: Pick<Socket, 'localPort' | 'remotePort'>) {
  const ends = { localAddress: '127.0.0.1', remoteAddress: '127.0.0.1', localPort: remotePort, remotePort: localPort }
  return describeSameMachine(ends as Carrier, role) as wire.SameMachine
}

describe.runIf(hasProc)('nodes on one machine', () => {
  it('skip TLS on a direct connection', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    expect(await a.ping(b.name)).toBe('pong')
    for (const node of [a, b]) expect(node.links()).toMatchObject([{ tls: undefined }])
    expect(cluster.lines('warn', 'encrypt')).toEqual([])
  })

  it.each([
    ['127.0.0.1', '127.0.0.2', true],
    ['::1', '::1', true],
    ['fe80::1', 'fe80::1', false],
    ['10.9.0.1', '10.9.0.1', false],
    ['10.9.0.1', '127.0.0.1', false],
    ['127.0.0.1', '10.9.0.1', false],
  ])('offer to skip TLS from %s to %s: %s', (localAddress, remoteAddress, expected) => {
    const ends = { localAddress, remoteAddress, localPort: 40_000, remotePort: 4370 }
    expect(describeSameMachine(ends as Carrier, 'dialler') !== undefined).toBe(expected)
  })

  it('still check the cookie', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a', { cookie: 'another' }), await cluster.start('b')]
    await expect(a.connect(b.name)).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
  })

  it.each(['dialing', 'accepting'])("encrypt if the %s node has plaintext: 'never'", async (side) => {
    await using cluster = await Cluster.create()
    const [strict, other] = [await cluster.start('a', { plaintext: 'never' }), await cluster.start('b')]
    await (side === 'dialing' ? strict.connect(other.name) : other.connect(strict.name))
    expect(strict.links()).toMatchObject([{ tls: { protocol: 'TLSv1.3' } }])
  })

  it('encrypt through a tunnel', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    await a.connect(await behindRelay(b))
    expect(a.links()).toMatchObject([{ tls: { protocol: 'TLSv1.3' } }])
  })

  it('do not connect through a relay that claims to be a direct connection', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const statuses = new Set<string>()
    const address = await behindRelay(b, (first, dialer, acceptor) => {
      const name = wire.sendName.decode(first.subarray(2)) as wire.SendName
      const local = { ...asSeenBy('acceptor', acceptor), nonce: name.offer?.local?.nonce as Uint8Array }
      acceptor.once('data', (status: Buffer) => statuses.add(status.toString('latin1', 2, 9)))
      passOn(framed(wire.sendName.encode({ ...name, offer: { local } })), dialer, acceptor)
    })
    await expect(a.connect(address)).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
    expect([...statuses]).toEqual(['slocal:'])
    expect(b.links()).toEqual([])
  })

  it('do not skip TLS at the request of a peer, unless they have offered to', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a', { plaintext: 'never' }), await cluster.start('b')]
    const status = framed(wire.status.encode({ status: 'local', nonce: randomBytes(16) }))
    const address = await behindRelay(b, (_first, dialer) => dialer.write(status))
    await expect(a.connect(address)).rejects.toMatchObject({ code: 'ERR_CONNECT_PROTOCOL' })
  })

  it('bind their proofs to something new on each connection, even with the same ports and the same offer', () => {
    const ports = { localPort: 40_000, remotePort: 4370 }
    const offer = { local: asSeenBy('acceptor', ports) }
    const message = wire.sendName.encode({ version: 6, flags: ourFlags(), creation: 4, name: 'a@host', offer })
    const upgrades = [1, 2].map(() => {
      const negotiation = { refusesPlaintext: () => undefined, sameMachine: asSeenBy('acceptor', ports) }
      const node = { own: { name: 'b@host', creation: 4 }, flags: ourFlags(), cookieFor: () => 'c', negotiation }
      const config = { ...node, role: 'acceptor', decide: () => 'ok' as const } as const
      const handshake = new HandshakeRound(config)
      handshake.start()
      return handshake.advance({ on: 'message', message }).at(-1)
    })
    expect(upgrades).toMatchObject([{ binding: { kind: 'local' } }, { binding: { kind: 'local' } }])
    expect(upgrades[0]).not.toEqual(upgrades[1])
  })
})
