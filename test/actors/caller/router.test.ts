import { describe, expect, it, vi } from 'vitest'
import { ActorRouter, type RoutedCall } from '../../../src/actors/caller/router.ts'
import {
  AGAIN,
  type CallHeader,
  DECLINED,
  decodeHeader,
  INTERRUPTED,
  MOVED,
  REDIRECTED,
  REJECTED,
  REPEATED,
  refusalWithError,
  UNOWNED,
} from '../../../src/actors/protocol/wire.ts'
import { UNAVAILABLE } from '../../../src/calls/protocol/wire.ts'
import { type Term, tuple } from '../../../src/erlang/term/index.ts'
import { pickOwner } from '../../../src/store/locks/rendezvous-hash.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const ADDRESS = 'Room:lobby'
const HOSTS = ['a@host', 'b@host']
/** The host that hashing picks for the actor. */
const PREFERRED = pickOwner(HOSTS, ADDRESS)!
const OTHER = HOSTS.find((host) => host !== PREFERRED)!

const FULL = refusalWithError(DECLINED, 'ERR_LIMIT', 'the host is full')
const NO_METHOD = refusalWithError(REJECTED, 'ERR_RPC_UNDEF', 'no such method')

function setUp(hosts = [...HOSTS]) {
  const clock = new FakeClock()
  const suspects = new Set<string>()
  const health = { isSuspect: (host: string) => suspects.has(host), probe: vi.fn(), watch: vi.fn() }
  const router = new ActorRouter({
    caller: 77,
    clock,
    health: health as never,
    hosts: () => hosts,
    isConnected: (host) => hosts.includes(host),
  })
  const attempts: (CallHeader & { host: string })[] = []

  function call() {
    const routed = {
      address: ADDRESS,
      number: 0,
      mayHaveRun: false,
      isSettled: false,
      error: undefined as unknown,
      attempt: (host: string, header: Term) => void attempts.push({ host, ...decodeHeader(header)! }),
      refuse: (reason: Term) => router.refused(routed, routed.host!, reason),
      settle() {
        routed.isSettled = true
        router.settled(routed)
      },
      fail(error: unknown) {
        routed.error = error
        routed.settle()
      },
    } as RoutedCall & { isSettled: boolean; error: unknown; refuse(reason: Term): void; settle(): void }
    router.dispatch(routed)
    return routed
  }

  /** The router looks at its routes in every other health check. */
  function checkHealth(): void {
    for (let i = 0; i < 2; i++) health.watch.mock.lastCall?.[0]()
  }
  return { router, clock, hosts, suspects, health, call, checkHealth, takeAttempts: () => attempts.splice(0) }
}

describe('calls to one actor', () => {
  it('go to the host that hashing picks, and name the previous and the oldest unanswered call', () => {
    const { router, call, takeAttempts } = setUp()
    const [first] = [call(), call(), call()]
    first.settle()
    call()

    expect(takeAttempts()).toMatchObject([
      { host: PREFERRED, caller: 77, number: 1, previous: 0, oldest: 1, flags: 0 },
      { number: 2, previous: 1, oldest: 1 },
      { number: 3, previous: 2, oldest: 1 },
      { number: 4, previous: 3, oldest: 2 },
    ])
    expect(router.unanswered).toBe(3)
  })

  it('are sent again in order after a refusal, but only once every attempt has ended', () => {
    const { call, takeAttempts } = setUp()
    const [first, second] = [call(), call()]
    takeAttempts()
    second.refuse(AGAIN)
    call()
    expect(takeAttempts()).toEqual([])

    first.refuse(AGAIN)
    expect(takeAttempts().map(({ number, previous }) => `${previous}>${number}`)).toEqual(['0>1', '1>2', '2>3'])
  })

  it('are retried at once three times, and then with a backoff of up to 100 ms', () => {
    const { clock, call } = setUp()
    const refused = call()
    const delaysMs = Array.from({ length: 8 }, () => {
      const refusedAt = clock.now()
      refused.refuse(AGAIN)
      while (refused.host === undefined && clock.pending > 0) clock.advance(1)
      return clock.now() - refusedAt
    })
    expect(delaysMs).toEqual([0, 0, 0, 16, 32, 64, 100, 100])
  })

  it('notify a waiter when the earlier ones have settled, whatever later ones do', () => {
    const { router, call } = setUp()
    const [first, second, notify] = [call(), call(), vi.fn()]
    router.whenSettled(ADDRESS, notify)
    call()
    first.settle()
    expect(notify).not.toHaveBeenCalled()
    second.settle()
    expect(notify).toHaveBeenCalledOnce()
  })

  it('wait for a host, explain the delay, and fail when the router closes', () => {
    const { router, clock, call } = setUp([])
    const [waiting, error] = [call(), new Error('closed')]
    expect(router.describeDelay(waiting)).toContain('hostActors({ Room })')
    router.close(error)
    expect([waiting.error, clock.pending]).toEqual([error, 0])
  })
})

describe('a redirect', () => {
  it('is followed until its host no longer has the actor', () => {
    const { call, takeAttempts } = setUp()
    const moved = call()
    moved.refuse(tuple(MOVED, OTHER))
    moved.refuse(UNOWNED)

    expect(takeAttempts()).toMatchObject([
      { host: PREFERRED },
      { host: OTHER, flags: REDIRECTED },
      { host: PREFERRED, flags: 0 },
    ])
  })

  it('is remembered for later calls, but only while its host is connected', () => {
    const { hosts, call, checkHealth } = setUp()
    const moved = call()
    moved.refuse(tuple(MOVED, OTHER))
    moved.settle()
    checkHealth()

    const later = call()
    expect(later.host).toBe(OTHER)
    later.settle()
    hosts.splice(hosts.indexOf(OTHER), 1)
    expect(call().host).toBe(PREFERRED)
  })

  it('fails a call that the named host has already declined', () => {
    const declined = setUp().call()
    declined.refuse(FULL)
    declined.refuse(tuple(MOVED, PREFERRED))
    expect(declined.error).toMatchObject({ code: 'ERR_LIMIT' })
  })
})

describe('a refused call', () => {
  it('tries another host if one is unavailable', () => {
    const refused = setUp().call()
    refused.refuse(UNAVAILABLE)
    expect(refused.host).toBe(OTHER)
  })

  it('fails at once if it is rejected', () => {
    const rejected = setUp().call()
    rejected.refuse(NO_METHOD)
    expect(rejected.error).toMatchObject({ code: 'ERR_RPC_UNDEF', message: 'no such method' })
  })

  it('fails once every host has declined it', () => {
    const declined = setUp().call()
    declined.refuse(FULL)
    expect([declined.host, declined.error]).toEqual([OTHER, undefined])
    declined.refuse(FULL)
    expect(declined.error).toMatchObject({ code: 'ERR_LIMIT' })
  })

  it.each(['lost', 'interrupted'])('does not fail if an earlier attempt was %s, because it may have run', (how) => {
    const { router, call, takeAttempts } = setUp()
    const repeated = call()
    if (how === 'lost') router.lost(repeated)
    else repeated.refuse(INTERRUPTED)
    expect(takeAttempts()[1]).toMatchObject({ number: 1, flags: REPEATED })

    for (const reason of [NO_METHOD, FULL, FULL]) repeated.refuse(reason)
    expect(repeated.isSettled).toBe(false)
  })
})

it('probes a host that has unanswered calls, and repeats them on another host once it is suspect', () => {
  const { suspects, health, call, checkHealth, takeAttempts } = setUp()
  const pending = call()
  checkHealth()
  expect(health.probe).toHaveBeenCalledExactlyOnceWith(PREFERRED)

  suspects.add(PREFERRED)
  checkHealth()
  pending.refuse(AGAIN)
  const repeated = { host: OTHER, number: 1, flags: REPEATED }
  expect(takeAttempts()).toMatchObject([{ host: PREFERRED }, repeated, repeated])
})
