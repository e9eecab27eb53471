import { beforeEach, describe, expect, it } from 'vitest'
import {
  DIAL_YIELD_MS,
  LearnedNames,
  type LearnedPeers,
  MAX_NAMES,
} from '../../../../src/erlang/kernel/mesh/learned-names.ts'
import { ConnectError } from '../../../../src/erlang/link/errors.ts'
import type { Connector } from '../../../../src/erlang/peers/connector.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const SELF = 'm@host'
const LESSER = 'a@host'
const GREATER = 'z@host'
const ONE = 'one@host'
const TWO = 'two@host'

interface FakeConnector {
  link: object | undefined
  lastError: ConnectError | undefined
  want(interest: string, kind: string): void
  unwant(interest: string): void
}

let clock: FakeClock
/** The want and unwant calls, in order. */
let events: string[]
let connectors: Map<string, FakeConnector>
let allowed: (name: string) => boolean
let peers: LearnedPeers
let learned: LearnedNames
beforeEach(() => {
  clock = new FakeClock()
  events = []
  connectors = new Map()
  allowed = () => true
  peers = {
    allowsLearned: (name: string) => allowed(name),
    find: ({ name }: { name: string }) => connectors.get(name) as unknown as Connector | undefined,
    connector: (name: string) => fakeConnector(name) as unknown as Connector,
  }
  learned = new LearnedNames(SELF, peers, clock, true)
})

function fakeConnector(name: string): FakeConnector {
  let connector = connectors.get(name)
  if (connector === undefined) {
    connector = {
      link: undefined,
      lastError: undefined,
      want: (_interest, kind) => void events.push(`want ${name} ${kind}`),
      unwant: () => void events.push(`unwant ${name}`),
    }
    connectors.set(name, connector)
  }
  return connector
}

/** The changes since the last call. */
const seen = (): string[] => events.splice(0)

describe('a learned name', () => {
  it('is wanted from the first report to the last', () => {
    learned.add(ONE, GREATER, 'active')
    learned.add(TWO, GREATER, 'passive')
    learned.add(ONE, GREATER, 'active')
    expect(seen()).toEqual([`want ${GREATER} learned`])
    learned.remove(ONE, GREATER)
    learned.remove(ONE, GREATER)
    expect(seen()).toEqual([])
    learned.forget(TWO)
    expect(seen()).toEqual([`unwant ${GREATER}`])
    expect(learned.size).toBe(0)
  })

  it('is not dialed at first if that node also dials and has the lesser name', () => {
    learned.add(ONE, LESSER, 'active')
    clock.advance(DIAL_YIELD_MS - 1)
    expect(seen()).toEqual([])
    clock.advance(1)
    expect(seen()).toEqual([`want ${LESSER} learned`])
    learned.add(ONE, 'b@host', 'passive')
    expect(seen()).toEqual(['want b@host learned'])
  })

  it('is dialed immediately by a node that does not listen', () => {
    const guest = new LearnedNames(SELF, peers, clock, false)
    guest.add(ONE, LESSER, 'active')
    expect(seen()).toEqual([`want ${LESSER} learned`])
  })

  it('is wanted immediately if a link already exists', () => {
    fakeConnector(LESSER).link = {}
    learned.add(ONE, LESSER, 'active')
    expect(seen()).toEqual([`want ${LESSER} learned`])
  })

  it('is not dialed if it is withdrawn during the delay', () => {
    learned.add(ONE, LESSER, 'active')
    learned.remove(ONE, LESSER)
    learned.add(ONE, 'b@host', 'active')
    learned.departed('b@host')
    learned.add(ONE, 'c@host', 'active')
    learned.close()
    clock.advance(DIAL_YIELD_MS)
    expect([seen(), clock.pending]).toEqual([[], 0])
  })

  it('is not wanted when it is not allowed, or is the node itself', () => {
    allowed = () => false
    learned.add(ONE, GREATER, 'active')
    allowed = () => true
    learned.add(ONE, SELF, 'passive')
    learned.remove(ONE, GREATER)
    expect(seen()).toEqual([])
  })

  it('is not wanted after its node has left, until the node comes up again', () => {
    learned.add(ONE, GREATER, 'passive')
    learned.add(TWO, GREATER, 'passive')
    learned.departed(GREATER)
    expect(seen()).toEqual([`want ${GREATER} learned`, `unwant ${GREATER}`])
    // A late report of a known name.
    learned.add('three@host', GREATER, 'passive')
    expect(seen()).toEqual([])
    learned.remove(ONE, GREATER)
    learned.add(ONE, GREATER, 'passive')
    expect(seen()).toEqual([`want ${GREATER} learned`])
  })

  it('is redialed after a permanent failure only when its node has come up again', () => {
    learned.add(ONE, GREATER, 'passive')
    learned.add(TWO, GREATER, 'passive')
    fakeConnector(GREATER).lastError = new ConnectError('ERR_CONNECT_COOKIE', GREATER, 'no', { permanent: true })
    learned.add('three@host', GREATER, 'passive')
    expect(seen()).toEqual([`want ${GREATER} learned`])
    learned.remove(TWO, GREATER)
    learned.add(TWO, GREATER, 'passive')
    expect(seen()).toEqual([`want ${GREATER} learned`])
  })

  it('counts towards the limit of its reporter', () => {
    for (let i = 0; i <= MAX_NAMES; i++) learned.add(ONE, `n${i}@host`, 'passive')
    expect(learned.size).toBe(MAX_NAMES)
    learned.add(TWO, `n${MAX_NAMES}@host`, 'passive')
    expect(learned.size).toBe(MAX_NAMES + 1)
    learned.forget(ONE)
    learned.forget(TWO)
    expect(learned.size).toBe(0)
  })
})

it('a node that has just met the reporter does not wait to be dialed', () => {
  Object.assign(fakeConnector(ONE), { upSince: clock.now() })
  learned.add(ONE, LESSER, 'active')
  expect(seen()).toEqual([`want ${LESSER} learned`])

  clock.advance(2000)
  learned.add(ONE, 'later@host', 'active')
  expect(seen()).toEqual([])
})
