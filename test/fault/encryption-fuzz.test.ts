/** @module-tag long */
// Fuzzes the messages with which Tsunagi nodes agree on encryption. `fuzz.test.ts` covers OTP's own handshake.
import { connect } from 'node:net'
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ourFlags } from '../../src/erlang/link/flags.ts'
import { HandshakeRound } from '../../src/erlang/link/handshake.ts'
import type { HandshakeConfig } from '../../src/erlang/link/handshake-config.ts'
import * as wire from '../../src/erlang/link/handshake-messages.ts'
import { Cluster } from '../support/cluster.ts'
import { behindRelay, framed } from '../support/relay.ts'
import { seed } from '../support/seed.ts'
import { mutation } from './mutation.ts'

const runs = Number(process.env.TSUNAGI_FUZZ_RUNS ?? 3_000)
const timeout = 30_000 + runs * 10

const [COOKIE, CHALLENGE] = ['secret', 733]
const mine = { nonce: Buffer.alloc(16, 1), fingerprint: Buffer.alloc(32, 2) }
const local = { ...mine, nonce: Buffer.alloc(16, 3) }
const certificate: wire.Binding = { kind: 'tls', bytes: Buffer.alloc(32, 4) }
const theirs = { version: 6, flags: ourFlags(), creation: 5, name: 'a@host' } as const
const base = { flags: ourFlags(), cookieFor: () => COOKIE, challenge: () => CHALLENGE }
const own = { name: 'b@host', creation: 6 }
const acceptor: HandshakeConfig = { ...base, role: 'acceptor', own, decide: () => 'ok' }
const dialer: HandshakeConfig = { ...base, role: 'dialler', own, peerName: theirs.name }

const shortcut = (...nonces: Buffer[]): wire.Binding => ({
  kind: 'local',
  bytes: Buffer.concat([mine.fingerprint, ...nonces]),
})
const fromDialer = (offer: wire.Offer, binding: wire.Binding) => [
  wire.sendName.encode({ ...theirs, offer }),
  wire.sendName.encode(theirs),
  wire.challengeReply.encode({ challenge: 1, digest: wire.boundDigest(COOKIE, CHALLENGE, 'dialler', binding) }),
]
const fromAcceptor = (status: wire.Status, binding: wire.Binding) => [
  wire.status.encode(status),
  wire.status.encode({ status: 'ok' }),
  wire.challenge.encode({ ...theirs, challenge: 1 }),
  wire.challengeAck.encode({ digest: wire.boundDigest(COOKIE, CHALLENGE, 'acceptor', binding) }),
]

/** Each role and kind of link, with the peer's messages for a successful handshake. */
const scripts = [
  ['an acceptor', 'tls', acceptor, fromDialer({}, certificate)],
  ['an acceptor', 'local', acceptor, fromDialer({ local }, shortcut(local.nonce, mine.nonce))],
  ['a dialer', 'tls', dialer, fromAcceptor({ status: 'tls' }, certificate)],
  ['a dialer', 'local', dialer, fromAcceptor({ status: 'local', ...local }, shortcut(mine.nonce, local.nonce))],
] as const

/** Runs both rounds. Returns the kind of link, or the code of the error. */
function run(first: HandshakeConfig, messages: readonly Uint8Array[]): string {
  let config: HandshakeConfig = { ...first, negotiation: { refusesPlaintext: () => undefined, sameMachine: mine } }
  let handshake = new HandshakeRound(config)
  handshake.start()
  const events = messages.map((message) => ({ on: 'message', message }) as const)
  for (const event of [...events, { on: 'closed', error: undefined } as const]) {
    const last = handshake.advance(event).at(-1)
    if (last?.do === 'done') return config.binding?.().kind ?? 'plain'
    if (last?.do === 'fail') {
      expect(last.error.cause).toBeUndefined()
      return last.error.code
    }
    if (last?.do !== 'upgrade') continue
    config = { ...first, binding: () => last.binding ?? certificate }
    handshake = new HandshakeRound(config)
    handshake.start()
  }
  throw new Error('the handshake did not end')
}

const changes = fc.array(fc.tuple(fc.nat(), mutation), { minLength: 1, maxLength: 3 })

describe(`mutated offers to encrypt (seed ${seed})`, () => {
  it.each(scripts)(
    '%s ends with a %s link or with a reason, and never with another kind of link',
    (_role, kind, config, messages) => {
      expect(run(config, messages)).toBe(kind)
      const outcomes = new Set<string>()
      const property = fc.property(changes, (list) => {
        const sent = messages.map((message): Buffer => Buffer.from(message))
        for (const [at, change] of list) sent[at % sent.length] = change(sent[at % sent.length] as Buffer)
        const outcome = run(config, sent)
        outcomes.add(outcome)
        expect(outcome).toMatch(new RegExp(`^(${kind}|ERR_CONNECT_.*)$`))
      })
      fc.assert(property, { seed, numRuns: runs })
      expect([...outcomes]).toEqual(expect.arrayContaining(['ERR_CONNECT_PROTOCOL', 'ERR_CONNECT_COOKIE']))
    },
    timeout,
  )

  it(
    'a node survives a mutated start of TLS, and still accepts its peers',
    async () => {
      await using cluster = await Cluster.create()
      const [a, b] = [await cluster.start('a'), await cluster.start('b', { limits: { failedHandshakes: 1_000_000 } })]
      let recorded: Buffer[] = []
      const address = await behindRelay(b, (first, from) => {
        from.write(framed(wire.status.encode({ status: 'tls' })))
        from.once('data', (clientHello: Buffer) => {
          recorded = [first, clientHello]
          from.destroy()
        })
      })
      await expect(a.connect(address)).rejects.toThrow()
      const [offer, clientHello] = recorded as [Buffer, Buffer]

      const property = fc.asyncProperty(mutation, async (change) => {
        const socket = connect(b.listening?.port as number, '127.0.0.1').on('error', () => {})
        socket.once('data', () => socket.end(change(Buffer.from(clientHello)))).write(offer)
        await new Promise((resolve) => socket.on('close', resolve))
      })
      await fc.assert(property, { seed, numRuns: Math.ceil(runs / 15) })
      expect(b.links()).toEqual([])
      await (await cluster.start('c')).connect(await behindRelay(b))
    },
    timeout,
  )
})
