import { expect, it } from 'vitest'
import type { ReplicaAction } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { ephemeralLifetime, type Operation, sizeOf } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Request } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import {
  ClientRequests,
  RequestBacklog,
} from '../../../../../src/engines/embedded/replication/replica/client-requests.ts'
import { HeldRequests, isLagExempt } from '../../../../../src/engines/embedded/replication/replica/held-requests.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import type { Random } from '../../../../support/random.ts'
import { randomRuns, sum } from '../../../../support/random-runs.ts'
import { put } from '../peer-messages.ts'

const LIMITS = { requests: 8, requestBytes: 4000, leases: 10 }
const version = new Version(1, 'a', 1)

function randomRequest(random: Random, request: number, client = 'a'): Request {
  const bytes = new Uint8Array(random.pick([0, 0, 0, 400, 900, 2500]))
  const operation: Operation = {
    kind: 'write',
    writes: [{ key: 'k', bytes, ttl: undefined, stale: 0, expected: undefined }],
  }
  return { client, request, floor: 0, operation, all: false }
}

const bytesOf = (requests: readonly Request[]): number => sum(requests.map(sizeOf))
const numbersOf = (requests: Iterable<Request>): number[] => Array.from(requests, ({ request }) => request)

it('only unanswered writes take room in the window, and each write is reported at most once', () => {
  for (const random of randomRuns(20)) {
    const reported: unknown[] = []
    const report = (action: ReplicaAction) => 'request' in action && reported.push([action.kind, action.request])
    const requests = new ClientRequests('a', LIMITS, report)
    const states = new Map<Request, 'unsent' | 'sent' | 'applied'>()
    const inState = (state: string) => [...states.keys()].filter((write) => states.get(write) === state)
    const expected: unknown[] = []

    for (let number = 1; number < 100; number++) {
      const step = random.pick([
        'submit',
        'submit',
        'submit',
        'apply',
        'apply',
        'store',
        'refuse',
        'give up',
        'failover',
      ])
      const write = random.pick([...states.keys()])
      if (step === 'submit' || write === undefined) {
        const submitted = randomRequest(random, number)
        requests.submit(number, submitted.operation, { durability: 'majority' })
        states.set(submitted, 'unsent')
      } else if (step === 'apply') {
        requests.decided(write.request, { version, changed: [true], refused: undefined }, write.request)
        states.set(write, 'applied')
      } else if (step === 'store') {
        requests.settle(new Version(1, 'a', write.request), number)
        for (const stored of inState('applied').filter(({ request }) => request <= write.request)) {
          states.delete(stored)
          expected.push(['settled', stored.request])
        }
      } else if (step === 'failover') {
        requests.leaderChanged()
        for (const sent of inState('sent')) states.set(sent, 'unsent')
      } else {
        states.delete(write)
        if (step === 'give up') requests.forget(write.request)
        else expected.push(['refused', write.request])
        requests.answered({ kind: 'refused', request: write.request, code: 'ERR_LIMIT', message: '' })
      }
      if (random.chance(0.3)) continue

      // The window is half of the leader's limits, and always has room for one write.
      const due: [request: number, floor: number][] = []
      for (const next of inState('unsent')) {
        const window = [...inState('sent'), next]
        if (window.length > LIMITS.requests / 2 || (window.length > 1 && bytesOf(window) > LIMITS.requestBytes / 2))
          break
        states.set(next, 'sent')
        due.push([next.request, Math.min(...numbersOf(states.keys()))])
      }
      const sent = Array.from(requests.takeWrites(false), ({ request, floor }) => [request, floor])
      expect([sent, requests.allSent, requests.isEmpty]).toEqual([
        due,
        inState('unsent').length === 0,
        states.size === 0,
      ])
    }
    expect(reported.sort()).toEqual(expected.sort())
  }
})

it("a leader limits each node's unapplied writes, and only those", () => {
  for (const random of randomRuns(10)) {
    const backlog = new RequestBacklog(LIMITS)
    const unapplied = new Set<Request>()

    for (let number = 1; number < 100; number++) {
      if (unapplied.size > 0 && random.chance(0.4)) {
        const request = random.pick([...unapplied])
        unapplied.delete(request)
        expect(backlog.has(request)).toBe(true)
        backlog.applied({ ...request, operation: request.operation as Operation, version, at: 0 })
        expect(backlog.has(request)).toBe(false)
        continue
      }

      const request = randomRequest(random, number, random.pick(['a', 'a', 'a', 'b']))
      const own = [...unapplied, request].filter(({ client }) => client === request.client)
      const fits = own.length <= LIMITS.requests && bytesOf(own) <= LIMITS.requestBytes
      expect(backlog.add(request)).toBe(fits)
      if (fits) unapplied.add(request)
    }
  }
})

it('held requests are released in order and once, and count toward the limits only while they are held', () => {
  for (const random of randomRuns(10)) {
    const queue = new HeldRequests()
    let held: Request[] = []

    for (let i = 0; i < 100; i++) {
      const number = random.below(20)
      if (random.chance(0.15)) {
        const released = queue.take(({ request }) => request >= number)
        expect(numbersOf(released)).toEqual(numbersOf(held).filter((request) => request < number))
        held = held.filter(({ request }) => request >= number)
        continue
      }

      const request = held.find(({ request }) => request === number) ?? randomRequest(random, number)
      const withRequest = [...new Set([...held, request])].sort((a, b) => a.request - b.request)
      const fits = withRequest.length <= LIMITS.requests && bytesOf(withRequest) <= LIMITS.requestBytes
      expect(queue.add(request, LIMITS)).toBe(fits)
      if (fits) held = withRequest
    }
  }
})

it.each([3, 20])("a write waits for the snapshot's index %i, not for its own index in an earlier log", (index) => {
  const reported: string[] = []
  const requests = new ClientRequests('a', LIMITS, ({ kind }) => reported.push(kind))
  const outcome = { version, changed: [true], refused: undefined }
  requests.submit(1, { kind: 'write', writes: [] }, { durability: 'majority' })
  requests.decided(1, outcome, 10)
  requests.tableReplaced(new Version(2, 'b', index), () => outcome)

  requests.settle(new Version(2, 'b', index - 1), index - 1)
  expect(reported).toEqual([])
  requests.settle(new Version(2, 'b', index), index)
  expect(reported).toEqual(['settled'])
})

const LEASE = { kind: 'lease-request', request: 1, key: 'k', hold: 1, newerThan: undefined, wait: true } as const
const OUTCOME = { version, changed: [true], refused: undefined }

function setUp() {
  const actions: ReplicaAction[] = []
  const requests = new ClientRequests('a', LIMITS, (action) => actions.push(action))
  const submit = (request: number, lease?: number) =>
    requests.submit(request, { kind: 'write', writes: [] }, { durability: 'majority', lease })
  return { requests, actions, submit }
}

it.each([
  ['ERR_LIMIT', 'ERR_NO_LOADER'],
  ['ERR_LOCK_LOST', 'ERR_NO_LOADER'],
  ['ERR_NO_QUORUM', 'ERR_NO_QUORUM'],
  ['ERR_STORE_DISK', 'ERR_STORE_DISK'],
  ['ERR_COMPUTE_TIMEOUT', 'ERR_COMPUTE_TIMEOUT'],
] as const)('a resent write may have been applied, so its refusal with %s is reported as %s', (code, reported) => {
  const { requests, actions, submit } = setUp()
  submit(1)
  expect(numbersOf(requests.takeWrites(false))).toEqual([1])
  requests.leaderChanged()
  requests.answered({ kind: 'refused', request: 1, code, message: '' })
  expect(actions).toMatchObject([{ code: reported }])
})

it("a leader's own writes need no room in the window", () => {
  const { requests, submit } = setUp()
  for (let request = 1; request <= 20; request++) submit(request)
  expect([numbersOf(requests.takeWrites(true)).length, requests.hasSent(20)]).toEqual([20, true])
})

it('a write that is applied again is acknowledged when its first copy is stored', () => {
  const { requests, actions, submit } = setUp()
  submit(1)
  for (const index of [5, 9]) requests.decided(1, OUTCOME, index)
  requests.settle(new Version(1, 'a', 5), 5)
  expect(actions).toMatchObject([{ kind: 'settled' }])
})

it.each<[string, (requests: ClientRequests) => void]>([
  ['cancelled', (requests) => requests.endLease(1)],
  ['refused', (requests) => requests.refuseAll({ code: 'ERR_NO_QUORUM', message: '' })],
])('a lease request that is %s is neither sent nor answered later', (_name, end) => {
  const { requests, actions } = setUp()
  for (const isSent of [false, true]) {
    requests.requestLease(LEASE)
    if (isSent) {
      expect([...requests.takeLeases()]).toEqual([LEASE])
      requests.answered({ kind: 'lease-answer', request: 1, answer: { kind: 'value', version } })
    }
    expect(requests.isEmpty).toBe(false)
    end(requests)
    requests.settle(version, 1)
    expect([[...requests.takeLeases()], actions.filter(({ kind }) => kind === 'lease')]).toEqual([[], []])
  }
})

it('a lease that was not granted cannot be lost or used', () => {
  const { requests, actions, submit } = setUp()
  requests.requestLease(LEASE)
  requests.answered({ kind: 'lease-answer', request: 1, answer: { kind: 'held' } })
  requests.answered({ kind: 'lease-lost', request: 1 })
  submit(2, 1)
  expect([actions, requests.allSent]).toMatchObject([[{ kind: 'lease' }, { code: 'ERR_COMPUTE_TIMEOUT' }], true])
})

it.each<[string, Pick<Request, 'operation' | 'fence'>, boolean]>([
  ['a plain write', { operation: put('k') }, false],
  ['an increment', { operation: { kind: 'increment', key: 'k', by: 1, ttl: undefined, stale: 0 } }, false],
  ['a fenced write', { operation: put('k'), fence: 1 }, true],
  ['a write that expects a version', { operation: put('k', { expected: 'absent' }) }, true],
  ['an ephemeral write', { operation: put('k', ephemeralLifetime(2 ** 52)) }, true],
])('whether %s is exempt from `lag`', (_name, request, expected) => {
  expect(isLagExempt(request)).toEqual(expected)
})

it('a write that a snapshot lacks is still sent, and giving up on a finished one does nothing', () => {
  const { requests, submit } = setUp()
  submit(2)
  requests.tableReplaced(version, () => undefined)
  requests.forget(1)
  expect(numbersOf(requests.takeWrites(false))).toEqual([2])
})

it.each([
  ['was sent to only this leader', false, 'ERR_LIMIT'],
  ['was sent to the leader before the last', true, 'ERR_NO_LOADER'],
])('a refusal is final only if no earlier leader had the write: it %s', (_name, wasSent, code) => {
  const { requests, actions, submit } = setUp()
  submit(1)
  if (wasSent) numbersOf(requests.takeWrites(false))
  for (let i = 0; i < 2; i++) requests.leaderChanged()
  numbersOf(requests.takeWrites(false))
  requests.answered({ kind: 'refused', request: 1, code: 'ERR_LIMIT', message: '' })
  expect(actions).toMatchObject([{ code }])
})

it('a value that has arrived is reported, although an earlier request still waits for its value', () => {
  const { requests, actions } = setUp()
  for (const [request, awaited] of [
    [1, new Version(1, 'a', 9)],
    [2, version],
  ] as const) {
    requests.requestLease({ ...LEASE, request })
    requests.answered({ kind: 'lease-answer', request, answer: { kind: 'value', version: awaited } })
  }
  requests.settle(version, 1)
  expect(actions).toMatchObject([{ kind: 'lease', request: 2 }])
})

it('one conditional write makes a whole batch exempt from `lag`', () => {
  const writes = [put('x'), put('y', { expected: 'absent' })].flatMap((it) => (it.kind === 'write' ? it.writes : []))
  expect(isLagExempt({ operation: { kind: 'write', writes } })).toBe(true)
})
