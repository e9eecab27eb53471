/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import { DFLAG, MANDATORY_25, ourFlags } from '../../../src/erlang/link/flags.ts'
import {
  type HandshakeAction,
  type HandshakeEvent,
  HandshakeRound,
  validateDialTarget,
} from '../../../src/erlang/link/handshake.ts'
import type { AcceptConfig, DialConfig, HandshakeConfig } from '../../../src/erlang/link/handshake-config.ts'
import { resolveCollision } from '../../../src/erlang/link/handshake-config.ts'
import * as wire from '../../../src/erlang/link/handshake-messages.ts'
import { digest, type Status } from '../../../src/erlang/link/handshake-messages.ts'

const A = { name: 'a@127.0.0.1', creation: 11 }
const B = { name: 'b@127.0.0.1', creation: 22 }
const COOKIE = 'kept-secret'
const NAME_REQUEST = wire.sendName.encode({
  version: 6,
  flags: ourFlags() | DFLAG.NAME_ME,
  name: '127.0.0.1',
  creation: 0,
})

function dialB(more: Partial<DialConfig> = {}): DialConfig {
  return { role: 'dialler', own: A, peerName: B.name, flags: ourFlags(), cookieFor: () => COOKIE, ...more }
}

function acceptAsB(more: Partial<AcceptConfig> = {}): AcceptConfig {
  return { role: 'acceptor', own: B, flags: ourFlags(), cookieFor: () => COOKIE, decide: () => 'ok', ...more }
}

/** A state machine with all its actions. */
class Side {
  readonly #handshake: HandshakeRound
  readonly actions: HandshakeAction[] = []
  /** Messages that the other side has not received yet. */
  outbox: Uint8Array[] = []

  constructor(config: HandshakeConfig) {
    this.#handshake = new HandshakeRound(config)
    this.#note(this.#handshake.start())
  }

  take(event: HandshakeEvent): this {
    this.#note(this.#handshake.advance(event))
    return this
  }

  hear(...messages: Uint8Array[]): this {
    for (const message of messages) this.take({ on: 'message', message })
    return this
  }

  /** All actions except messages and timers. */
  get outcome(): HandshakeAction[] {
    return this.actions.filter((action) => action.do !== 'send' && action.do !== 'restart-timer')
  }

  get result() {
    const done = this.actions.find((action) => action.do === 'done')
    if (done === undefined) throw new Error(`not done: ${JSON.stringify(this.outcome.map((action) => action.do))}`)
    return done.result
  }

  get error(): ConnectError {
    const failed = this.actions.find((action) => action.do === 'fail')
    if (failed === undefined) throw new Error('it did not fail')
    return failed.error
  }

  #note(actions: readonly HandshakeAction[]): void {
    this.actions.push(...actions)
    for (const action of actions) if (action.do === 'send') this.outbox.push(action.message)
  }
}

/** Passes messages between two sides until both are silent. */
function converse(dialler: Side, acceptor: Side): void {
  while (dialler.outbox.length > 0 || acceptor.outbox.length > 0) {
    for (const [from, to] of [
      [dialler, acceptor],
      [acceptor, dialler],
    ] as const) {
      for (const message of from.outbox.splice(0)) to.hear(message)
    }
  }
}

/** Rewrites a dialing node's message as a node would send it that starts with version 5. */
function asVersion5(message: Uint8Array): Uint8Array[] {
  const name = wire.sendName.decode(message)
  if (!('malformed' in name)) return [wire.sendName.encode({ ...name, version: 5 })]
  if ('malformed' in wire.challengeReply.decode(message)) return [message]
  return [wire.complement.encode({ flags: ourFlags(), creation: A.creation }), message]
}

function pair(dial: Partial<DialConfig> = {}, accept: Partial<AcceptConfig> = {}): { dialler: Side; acceptor: Side } {
  const dialler = new Side(dialB(dial))
  const acceptor = new Side(acceptAsB(accept))
  converse(dialler, acceptor)
  return { dialler, acceptor }
}

describe('a complete handshake', () => {
  it('gives both nodes the name of the other and the common flags', () => {
    const { dialler, acceptor } = pair(
      { flags: ourFlags({ hidden: false }) },
      { flags: ourFlags({ without: DFLAG.SPAWN }) },
    )
    const flags = ourFlags({ without: DFLAG.SPAWN })
    expect(dialler.result).toEqual({ own: A, peer: { ...B, flags }, flags, welcome: 'ok' })
    expect(acceptor.result).toEqual({ own: B, peer: { ...A, flags: ourFlags({ hidden: false }) }, flags })
  })

  it('accepts the digest flag in place of the mandatory flags', () => {
    const flags = DFLAG.MANDATORY_25_DIGEST | DFLAG.V4_NC | DFLAG.UNLINK_ID
    const { dialler, acceptor } = pair({ flags })
    expect(acceptor.result.peer.flags).toBe(flags | MANDATORY_25)
    expect(dialler.result.peer.name).toBe(B.name)
  })

  it('uses the cookie that each node has for the other', () => {
    const cookies: Record<string, string> = { [A.name]: COOKIE, [B.name]: COOKIE }
    const cookieFor = (name: string) => cookies[name] ?? 'another'
    expect(pair({ cookieFor }, { cookieFor }).dialler.result.peer.name).toBe(B.name)
  })

  it('can start with version 5 and continue with version 6 and a complement', () => {
    const [dialler, acceptor] = [new Side(dialB()), new Side(acceptAsB())]
    while (dialler.outbox.length > 0) {
      acceptor.hear(...dialler.outbox.splice(0).flatMap(asVersion5))
      dialler.hear(...acceptor.outbox.splice(0))
    }
    expect(acceptor.result).toMatchObject({
      peer: { ...A, flags: ourFlags() },
      flags: ourFlags(),
    })
    expect(dialler.result).toMatchObject({ peer: B, flags: ourFlags() })
  })

  it('refuses a node that supports only version 5', () => {
    const flags = MANDATORY_25 & ~DFLAG.HANDSHAKE_23
    const acceptor = new Side(acceptAsB())
    acceptor.hear(wire.sendName.encode({ version: 5, flags, creation: undefined, name: A.name }))
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_FLAGS', reason: expect.stringContaining('HANDSHAKE_23') })
  })

  it('assigns a name to a node that requests one', () => {
    const given = { name: 'X7@127.0.0.1', creation: 77 }
    const visible = ourFlags({ hidden: false })
    const nameFor = (host: string) => (host === '127.0.0.1' ? given : undefined)
    const acceptor = new Side(acceptAsB({ nameFor, flags: visible, challenge: () => 9 }))
    acceptor.hear(NAME_REQUEST, wire.challengeReply.encode({ challenge: 5, digest: digest(COOKIE, 9) }))
    expect(wire.status.decode(acceptor.outbox[0] as Uint8Array)).toEqual({ status: 'named', ...given })
    expect(acceptor.result).toMatchObject({ peer: given })
    expect((acceptor.result.peer.flags | acceptor.result.flags) & DFLAG.PUBLISHED).toBe(0n)
  })

  it('restarts the timer after each step except the last', () => {
    const { dialler, acceptor } = pair()
    expect(dialler.actions.map((action) => action.do)).toEqual([
      ...['send', 'restart-timer'],
      'restart-timer',
      ...['send', 'restart-timer'],
      'done',
    ])
    expect(acceptor.actions.map((action) => action.do)).toEqual([
      'restart-timer',
      ...['send', 'send', 'restart-timer'],
      ...['send', 'done'],
    ])
  })
})

describe('the statuses', () => {
  it('ok_simultaneous continues like ok', () => {
    const { dialler, acceptor } = pair({}, { decide: () => 'ok_simultaneous' })
    expect(dialler.result.peer.name).toBe(B.name)
    expect(acceptor.result.peer.name).toBe(A.name)
  })

  it('nok aborts the handshake, because the other dial continues', () => {
    const { dialler, acceptor } = pair({}, { decide: () => 'nok' })
    expect(dialler.error).toMatchObject({ code: 'ERR_CONNECT_SIMULTANEOUS', node: B.name, permanent: false })
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_SIMULTANEOUS', node: A.name })
  })

  it('not_allowed fails the handshake with a permanent error', () => {
    const { dialler, acceptor } = pair({}, { decide: () => 'not_allowed' })
    expect(dialler.error).toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED', node: B.name, permanent: true })
    expect(dialler.error.reason).toContain('log of b@127.0.0.1')
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED', node: A.name })
  })

  it('alive replaces the old link after the cookie is verified, before the last message is sent', () => {
    const { dialler, acceptor } = pair({}, { decide: () => 'alive' })
    expect(dialler.result.peer.name).toBe(B.name)
    expect(acceptor.actions.slice(-3).map((action) => action.do)).toEqual(['replace', 'send', 'done'])
    expect(acceptor.actions.at(-3)).toEqual({ do: 'replace', peerName: A.name })
  })

  it('alive never replaces a link after a wrong cookie', () => {
    const { acceptor } = pair({ cookieFor: () => 'another' }, { decide: () => 'alive' })
    expect(acceptor.outcome.map((action) => action.do)).toEqual(['fail'])
    expect(acceptor.error.code).toBe('ERR_CONNECT_COOKIE')
  })

  it('alive aborts the handshake if the dialing node does not want a new link', () => {
    const { dialler, acceptor } = pair({ shouldReplace: () => false }, { decide: () => 'alive' })
    expect(dialler.error.code).toBe('ERR_CONNECT_ALREADY_CONNECTED')
    expect(acceptor.error.code).toBe('ERR_CONNECT_ALREADY_CONNECTED')
  })

  it('named is an error, because no name was requested', () => {
    const named: Status = { status: 'named', name: 'x@127.0.0.1', creation: 5 }
    expect(new Side(dialB()).hear(wire.status.encode(named)).error.code).toBe('ERR_CONNECT_PROTOCOL')
  })

  it('not_allowed answers a request for a name if the node assigns none', () => {
    const acceptor = new Side(acceptAsB()).hear(NAME_REQUEST)
    expect(wire.status.decode(acceptor.outbox[0] as Uint8Array)).toEqual({ status: 'not_allowed' })
    expect(acceptor.error.reason).toContain('requested a name')
  })
})

describe('a failed handshake says why:', () => {
  it('a wrong cookie, detected by the accepting node', () => {
    const { dialler, acceptor } = pair({ cookieFor: () => 'another' })
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_COOKIE', node: A.name, permanent: true })
    expect(acceptor.outbox).toEqual([])
    dialler.take({ on: 'closed', error: undefined })
    expect(dialler.error).toMatchObject({ code: 'ERR_CONNECT_COOKIE', node: B.name, permanent: true })
  })

  it.each([
    [`"${COOKIE}"`, true],
    [`'${COOKIE}'`, true],
    [`"${COOKIE}`, false],
    ['another', false],
  ])('a wrong cookie, and whether it has quotes around it: %s', (cookie, hasQuotes) => {
    const dialler = pair({ cookieFor: () => cookie }).dialler
    dialler.take({ on: 'closed', error: undefined })
    const { acceptor } = pair({}, { cookieFor: () => cookie })
    for (const { error } of [dialler, acceptor]) {
      expect(error.code).toBe('ERR_CONNECT_COOKIE')
      expect(/quotes/.test(error.reason)).toBe(hasQuotes)
    }
  })

  it('a wrong cookie after a reset, but not a lost network', () => {
    const waiting = () => {
      const dialler = new Side(dialB())
      converse(dialler, new Side(acceptAsB({ cookieFor: () => 'another' })))
      return dialler
    }
    const error = (code: string) => Object.assign(new Error(code), { code })
    expect(waiting().take({ on: 'closed', error: error('ECONNRESET') }).error.code).toBe('ERR_CONNECT_COOKIE')
    expect(waiting().take({ on: 'closed', error: error('ETIMEDOUT') }).error.code).toBe('ERR_CONNECT_CLOSED')
  })

  it('a wrong cookie, detected by the dialling node', () => {
    const dialler = new Side(dialB({ challenge: () => 5 }))
    dialler.hear(wire.status.encode({ status: 'ok' }))
    dialler.hear(wire.challenge.encode({ flags: ourFlags(), challenge: 9, ...B }))
    dialler.hear(wire.challengeAck.encode({ digest: digest('another', 5) }))
    expect(dialler.error).toMatchObject({ code: 'ERR_CONNECT_COOKIE', permanent: true })
  })

  it('another name than the dialled one, with the real name', () => {
    const { dialler } = pair({ peerName: 'b@10.0.0.1' })
    expect(dialler.error).toMatchObject({ code: 'ERR_CONNECT_NAME', node: 'b@10.0.0.1', permanent: true })
    expect(dialler.error.reason).toContain('b@127.0.0.1')
  })

  it('missing flags, with their names', () => {
    const { dialler, acceptor } = pair({ flags: MANDATORY_25 & ~(DFLAG.MAP_TAG | DFLAG.BIG_CREATION) })
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_FLAGS', node: A.name, permanent: true })
    expect(acceptor.error.reason).toContain('MAP_TAG, BIG_CREATION')
    expect(dialler.error.code).toBe('ERR_CONNECT_NOT_ALLOWED')
    const other = pair({}, { flags: MANDATORY_25 & ~DFLAG.UTF8_ATOMS })
    expect(other.dialler.error).toMatchObject({ code: 'ERR_CONNECT_FLAGS', node: B.name })
    expect(other.dialler.error.reason).toContain('UTF8_ATOMS')
  })

  it('a peer with the name of this node', () => {
    const acceptor = new Side(acceptAsB())
    acceptor.hear(wire.sendName.encode({ version: 6, flags: ourFlags(), name: B.name, creation: 99 }))
    expect(acceptor.error).toMatchObject({ code: 'ERR_CONNECT_SELF', node: B.name })
    expect(wire.status.decode(acceptor.outbox[0] as Uint8Array)).toEqual({ status: 'not_allowed' })
  })

  it('this node itself, long and short names, or an invalid name, before anything is sent', () => {
    expect(validateDialTarget(A, A.name)?.code).toBe('ERR_CONNECT_SELF')
    expect(validateDialTarget(A, 'b@shorthost')).toMatchObject({ code: 'ERR_CONNECT_SPLIT_NAMES', permanent: true })
    expect(validateDialTarget({ name: 'a@short', creation: 4 }, B.name)?.code).toBe('ERR_CONNECT_SPLIT_NAMES')
    expect(validateDialTarget({ name: 'a@::1', creation: 4 }, 'b@::1')).toBeUndefined()
    expect(validateDialTarget(A, 'no-host')?.code).toBe('ERR_CONNECT_NAME')
    const dialler = new Side(dialB({ peerName: 'b@shorthost' }))
    expect(dialler.actions.map((action) => action.do)).toEqual(['fail'])
  })

  it('a silent peer, with the expected message', () => {
    const waits: [Side, string][] = [
      [new Side(dialB()), 'its status'],
      [new Side(dialB()).hear(wire.status.encode({ status: 'ok' })), 'its challenge'],
      [new Side(acceptAsB()), 'its name'],
      [
        new Side(acceptAsB({ decide: () => 'alive' })).hear(
          wire.sendName.encode({ version: 6, flags: ourFlags(), ...A }),
        ),
        'its reply to "alive"',
      ],
      [
        new Side(acceptAsB()).hear(wire.sendName.encode({ version: 6, flags: ourFlags(), ...A })),
        'its reply to the challenge',
      ],
    ]
    for (const [side, awaited] of waits) {
      side.take({ on: 'timeout', ms: 7000 })
      expect(side.error.code).toBe('ERR_CONNECT_TIMEOUT')
      expect(side.error.reason).toContain(`did not send ${awaited} within 7000 ms`)
    }
  })

  it('a closed connection, in every phase', () => {
    const name = wire.sendName.encode({ version: 6, flags: ourFlags(), ...A })
    const old = wire.sendName.encode({ version: 5, flags: MANDATORY_25, creation: undefined, name: A.name })
    const sides = [
      new Side(dialB()),
      new Side(dialB()).hear(wire.status.encode({ status: 'ok' })),
      new Side(acceptAsB()),
      new Side(acceptAsB()).hear(name),
      new Side(acceptAsB()).hear(old),
      new Side(acceptAsB({ decide: () => 'alive' })).hear(name),
    ]
    for (const side of sides) {
      side.take({ on: 'closed', error: undefined })
      // A peer that closes the connection after "alive" has noticed the existing link itself.
      expect(side.error.code).toBe(side === sides.at(-1) ? 'ERR_CONNECT_ALREADY_CONNECTED' : 'ERR_CONNECT_CLOSED')
      expect(side.take({ on: 'timeout', ms: 1 }).outcome).toHaveLength(1)
    }
  })

  it('an unexpected message', () => {
    const misplaced = [
      wire.challengeAck.encode({ digest: digest(COOKIE, 1) }),
      wire.aliveAnswer.encode({ goOn: true }),
      new Uint8Array(0),
    ]
    for (const message of misplaced) {
      for (const side of [new Side(dialB()), new Side(acceptAsB())]) {
        expect(side.hear(message).error.code).toBe('ERR_CONNECT_PROTOCOL')
      }
    }
  })

  it('never with a cookie in the text', () => {
    const secret = 'do-not-tell'
    const { dialler, acceptor } = pair({ cookieFor: () => secret })
    dialler.take({ on: 'closed', error: undefined })
    for (const { error } of [dialler, acceptor]) expect(`${error.message} ${error.stack}`).not.toContain(secret)
  })

  it('an exception in a function of the configuration', () => {
    const decide = (): never => {
      throw new Error('broken')
    }
    const { acceptor } = pair({}, { decide })
    expect(acceptor.error).toBeInstanceOf(ConnectError)
    expect(acceptor.error.cause).toMatchObject({ message: 'broken' })
  })

  it('once: later events have no effect', () => {
    const acceptor = new Side(acceptAsB()).hear(new Uint8Array(0))
    const before = acceptor.actions.length
    acceptor.hear(wire.sendName.encode({ version: 6, flags: ourFlags(), ...A })).take({ on: 'timeout', ms: 1 })
    expect(acceptor.actions.length).toBe(before)
  })
})

describe('the decision of the accepting node', () => {
  it('is requested once per handshake', () => {
    const asked: unknown[] = []
    pair(
      {},
      {
        decide: (...question) => {
          asked.push(question)
          return 'ok'
        },
      },
    )
    expect(asked).toEqual([[A.name]])
  })
})

describe('two nodes that dial each other', () => {
  it('keep only the link dialed by the node with the greater name, as in OTP', () => {
    // A receives B's dial while it dials B, and vice versa.
    const decide = (own: string) => (peer: string) => resolveCollision(own, peer, 'dialling')
    const [fromA, atB] = [new Side(dialB()), new Side(acceptAsB({ decide: decide(B.name) }))]
    const fromB = new Side(dialB({ own: B, peerName: A.name }))
    const atA = new Side(acceptAsB({ own: A, decide: decide(A.name) }))
    converse(fromA, atB)
    converse(fromB, atA)
    expect(fromA.error.code).toBe('ERR_CONNECT_SIMULTANEOUS')
    expect(atB.error.code).toBe('ERR_CONNECT_SIMULTANEOUS')
    expect(fromB.result.peer.name).toBe(A.name)
    expect(atA.result.peer.name).toBe(B.name)
  })

  it('decide by their existing connections', () => {
    expect(resolveCollision('b@h', 'a@h', 'none')).toBe('ok')
    expect(resolveCollision('b@h', 'a@h', 'dialling')).toBe('nok')
    expect(resolveCollision('a@h', 'b@h', 'dialling')).toBe('ok_simultaneous')
    expect(resolveCollision('a@h', 'b@h', 'up')).toBe('alive')
  })
})

describe('10,000 mutated handshakes', () => {
  it('never throw, never succeed without the cookie, and have one result each', () => {
    const random = generator(20_260_101)
    let failed = 0
    for (let round = 0; round < 10_000; round++) {
      const mutate = (message: Uint8Array) => mutated(message, random)
      const inVersion = random() < 0.2 ? asVersion5 : (message: Uint8Array) => [message]
      const dialler = new Side(dialB({ cookieFor: () => 'wrong' }))
      const decide = () => (['ok', 'alive', 'nok'] as const)[Math.floor(random() * 3)] ?? 'ok'
      const acceptor = new Side(acceptAsB({ decide }))
      for (let turn = 0; turn < 6; turn++) {
        for (const message of dialler.outbox.splice(0).flatMap(inVersion)) acceptor.hear(mutate(message))
        for (const message of acceptor.outbox.splice(0)) dialler.hear(mutate(message))
      }
      for (const side of [dialler, acceptor]) {
        side.take({ on: 'closed', error: undefined })
        expect(side.outcome.map((action) => action.do)).toEqual(['fail'])
        expect(side.error).toBeInstanceOf(ConnectError)
        failed++
      }
    }
    expect(failed).toBe(20_000)
  })
})

describe('the bytes of the handshake', () => {
  it('match the grammar', () => {
    const dialler = new Side(dialB())
    expect(wire.sendName.decode(dialler.outbox[0] as Uint8Array)).toEqual({ version: 6, flags: ourFlags(), ...A })
    const acceptor = new Side(acceptAsB({ challenge: () => 77 })).hear(dialler.outbox[0] as Uint8Array)
    expect(wire.status.decode(acceptor.outbox[0] as Uint8Array)).toEqual({ status: 'ok' })
    expect(wire.challenge.decode(acceptor.outbox[1] as Uint8Array)).toEqual({
      flags: ourFlags(),
      challenge: 77,
      ...B,
    })
  })
})

/** Changes, truncates, extends or replaces a message in half of all cases. */
function mutated(message: Uint8Array, random: () => number): Uint8Array {
  const copy = Buffer.from(message)
  const at = Math.floor(random() * copy.length)
  switch (Math.floor(random() * 8)) {
    case 0:
      copy[at] = Math.floor(random() * 256)
      return copy
    case 1:
      return copy.subarray(0, at)
    case 2:
      return Buffer.concat([copy, Buffer.alloc(at, 0xff)])
    case 3:
      return Buffer.concat([copy.subarray(at), copy.subarray(0, at)])
    default:
      return copy
  }
}

/** A small generator of repeatable numbers in [0, 1): mulberry32. */
function generator(seed: number): () => number {
  let state = seed
  return () => {
    state = (state + 0x6d2b79f5) | 0
    let t = Math.imul(state ^ (state >>> 15), 1 | state)
    t ^= t + Math.imul(t ^ (t >>> 7), 61 | t)
    return ((t ^ (t >>> 14)) >>> 0) / 4294967296
  }
}
