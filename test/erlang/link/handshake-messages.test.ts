/** @module-tag slow */
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { DFLAG } from '../../../src/erlang/link/flags.ts'
import * as wire from '../../../src/erlang/link/handshake-messages.ts'
import {
  type Challenge,
  digest,
  randomChallenge,
  type SendName,
  type Status,
  sameDigest,
} from '../../../src/erlang/link/handshake-messages.ts'
import '../../support/seed.ts'

const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex')

const messages = Object.values(wire).filter((it) => typeof it === 'object')

const names = fc
  .tuple(fc.stringMatching(/^[A-Za-z0-9_-]{1,20}$/), fc.stringMatching(/^[a-z0-9.:é-]{1,20}$/))
  .map(([alive, host]) => `${alive}@${host}`)
const u32 = fc.nat(0xffff_ffff)
const flags64 = fc.bigInt(0n, (1n << 64n) - 1n).map((flags) => flags & ~DFLAG.NAME_ME)
const digests = fc.uint8Array({ minLength: 16, maxLength: 16 })

describe('handshake messages', () => {
  it('decode and encode a send_name recorded from OTP 25', () => {
    const recorded = hex('4e 0000000d07df7fbc 92ad2550 000b 61403132372e302e302e31')
    const message: SendName = { version: 6, flags: 0xd07df7fbcn, creation: 0x92ad2550, name: 'a@127.0.0.1' }
    expect(wire.sendName.decode(recorded)).toEqual(message)
    expect(wire.sendName.encode(message)).toEqual(recorded)
  })

  it('encode version 5 like OTP 22', () => {
    const message: SendName = { version: 5, flags: 0x7df7fbdn, creation: undefined, name: 'a@b' }
    expect(wire.sendName.encode(message)).toEqual(hex('6e 0005 07df7fbd 614062'))
    expect(wire.sendName.decode(wire.sendName.encode(message))).toEqual(message)
  })

  it('encode every status like OTP', () => {
    const statuses: [Status, string][] = [
      [{ status: 'ok' }, 'sok'],
      [{ status: 'ok_simultaneous' }, 'sok_simultaneous'],
      [{ status: 'nok' }, 'snok'],
      [{ status: 'not_allowed' }, 'snot_allowed'],
      [{ status: 'alive' }, 'salive'],
      [{ status: 'named', name: 'J0@h', creation: 0x01020304 }, 'snamed:\0\x04J0@h\x01\x02\x03\x04'],
    ]
    for (const [status, text] of statuses) {
      expect(Buffer.from(wire.status.encode(status)).toString('latin1')).toBe(text)
      expect(wire.status.decode(Buffer.from(text, 'latin1'))).toEqual(status)
    }
    for (const goOn of [true, false])
      expect(wire.aliveAnswer.decode(wire.aliveAnswer.encode({ goOn }))).toEqual({ goOn })
    expect(Buffer.from(wire.aliveAnswer.encode({ goOn: true })).toString()).toBe('strue')
  })

  it('have the fields of the protocol in their order', () => {
    const digest = hex('000102030405060708090a0b0c0d0e0f')
    const challenge: Challenge = { flags: 0xd07df7fbcn, challenge: 0xfffffffe, creation: 9, name: 'é@b' }
    expect(wire.challenge.encode(challenge)).toEqual(hex('4e 0000000d07df7fbc fffffffe 00000009 0003 e94062'))
    expect(wire.complement.encode({ flags: 0xd07df7fbcn, creation: 9 })).toEqual(hex('63 0000000d 00000009'))
    expect(wire.challengeReply.encode({ challenge: 7, digest })).toEqual(Buffer.concat([hex('72 00000007'), digest]))
    expect(wire.challengeAck.encode({ digest })).toEqual(Buffer.concat([hex('61'), digest]))
  })

  it('are unchanged after encoding and decoding, with any content', () => {
    const property = fc.property(names, flags64, u32, u32, digests, (name, flags, creation, challenge, digest) => {
      const sendName: SendName = { version: 6, flags, creation, name }
      expect(wire.sendName.decode(wire.sendName.encode(sendName))).toEqual(sendName)
      const sent: Challenge = { flags, challenge, creation, name }
      expect(wire.challenge.decode(wire.challenge.encode(sent))).toEqual(sent)
      const status: Status = { status: 'named', name, creation }
      expect(wire.status.decode(wire.status.encode(status))).toEqual(status)
      const complement = { flags: flags & ~0xffff_ffffn, creation }
      expect(wire.complement.decode(wire.complement.encode({ flags, creation }))).toEqual(complement)
      const reply = wire.challengeReply.decode(wire.challengeReply.encode({ challenge, digest }))
      expect(reply).toEqual({ challenge, digest: Buffer.from(digest) })
      expect(wire.challengeAck.decode(wire.challengeAck.encode({ digest }))).toEqual({ digest: Buffer.from(digest) })
    })
    fc.assert(property, { numRuns: 500 })
  })

  it('ignore extra bytes after a name in version 6', () => {
    const message: SendName = { version: 6, flags: 1n, creation: 7, name: 'a@b' }
    expect(wire.sendName.decode(Buffer.concat([wire.sendName.encode(message), hex('ffff')]))).toEqual(message)
    const challenge: Challenge = { flags: 1n, challenge: 9, creation: 7, name: 'a@b' }
    expect(wire.challenge.decode(Buffer.concat([wire.challenge.encode(challenge), hex('ffff')]))).toEqual(challenge)
  })

  it('return an error if they are truncated anywhere', () => {
    const whole: [{ decode(bytes: Uint8Array): object }, Uint8Array][] = [
      [wire.sendName, wire.sendName.encode({ version: 6, flags: 1n, creation: 7, name: 'abc@host' })],
      [wire.challenge, wire.challenge.encode({ flags: 1n, creation: 7, challenge: 1, name: 'abc@host' })],
      [wire.status, wire.status.encode({ status: 'named', name: 'abc@host', creation: 7 })],
      [wire.status, wire.status.encode({ status: 'nok' })],
      [wire.aliveAnswer, wire.aliveAnswer.encode({ goOn: false })],
      [wire.complement, wire.complement.encode({ flags: 0n, creation: 7 })],
      [wire.challengeReply, wire.challengeReply.encode({ challenge: 1, digest: new Uint8Array(16) })],
      [wire.challengeAck, wire.challengeAck.encode({ digest: new Uint8Array(16) })],
    ]
    for (const [message, bytes] of whole) {
      expect(message.decode(bytes)).not.toHaveProperty('malformed')
      for (let end = 0; end < bytes.length; end++) {
        expect(message.decode(bytes.subarray(0, end)), `${end} bytes of ${bytes}`).toMatchObject({ malformed: true })
      }
    }
  })

  it.each(['a', '@host', 'a@', 'a@b@c', 'a b@c', 'a@b\n', '\x1b[2J@host', `${'a'.repeat(260)}@h`, ''])(
    'reject %j as a name',
    (name) => {
      const message = { flags: 0n, creation: 7, challenge: 1, name }
      for (const version of [5, 6] as const) {
        expect(wire.sendName.decode(wire.sendName.encode({ ...message, version }))).toMatchObject({ malformed: true })
      }
      expect(wire.challenge.decode(wire.challenge.encode(message))).toMatchObject({ malformed: true })
      expect(wire.status.decode(wire.status.encode({ status: 'named', name, creation: 7 }))).toMatchObject({
        malformed: true,
      })
    },
  )

  it('accept a host as name only if a name is requested', () => {
    const flags = DFLAG.NAME_ME
    expect(wire.sendName.decode(wire.sendName.encode({ version: 6, flags, creation: 0, name: 'host' }))).toMatchObject({
      name: 'host',
    })
    const whole = wire.sendName.encode({ version: 6, flags, creation: 0, name: 'a@host' })
    expect(wire.sendName.decode(whole)).toMatchObject({ malformed: true })
  })

  it('never make a decoder throw an exception', () => {
    const property = fc.property(fc.uint8Array({ maxLength: 64 }), fc.constantFrom(...'nNsra'), (bytes, tag) => {
      const tagged = Buffer.concat([Buffer.from(tag), bytes])
      for (const message of messages) {
        expect(message.decode(bytes)).toBeTypeOf('object')
        expect(message.decode(tagged)).toBeTypeOf('object')
      }
    })
    fc.assert(property, { numRuns: 2000 })
  })

  it('use the same cookie digest as Erlang', () => {
    // erlang:md5(["secret" | integer_to_list(4294967295)]), and the same with the cookie 'éa'.
    expect(Buffer.from(digest('secret', 4294967295)).toString('hex')).toBe('5dfd181e69aa587cc812eb333e6536b6')
    expect(Buffer.from(digest('éa', 7)).toString('hex')).toBe('0b86aaf67888d22914e3887445774549')
  })

  it('compare digests, and create different challenges', () => {
    expect(sameDigest(digest('a', 1), digest('a', 1))).toBe(true)
    expect(sameDigest(digest('a', 1), digest('b', 1))).toBe(false)
    expect(sameDigest(digest('a', 1), new Uint8Array(3))).toBe(false)
    const challenges = new Set(Array.from({ length: 100 }, randomChallenge))
    expect(challenges.size).toBeGreaterThan(95)
  })
})
