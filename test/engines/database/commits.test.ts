import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { Commits } from '../../../src/engines/database/commits.ts'
import { type CommitReply, Op, REFUSED, type WriteStep } from '../../../src/engines/database/driver.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const LOST = new Error('the connection was lost')
const REFUSAL = new StoreError('ERR_STORE_REFUSED', 'refused')

/** Commits in a session that retries at once after {@link LOST}. The test answers each request. */
function manualCommits() {
  const clock = new FakeClock()
  /** Each request, as its serial and its keys. */
  const sent: string[] = []
  let reply: Deferred<CommitReply> | undefined
  const connection = {
    commit(_ref: unknown, serial: number, steps: readonly WriteStep[]) {
      sent.push(`${serial}: ${steps.map(({ key }) => key).join('')}`)
      reply = deferred()
      return reply.promise
    },
  }
  const retry = (attempt: () => Promise<unknown>): Promise<unknown> =>
    attempt().catch((error: unknown) => (error === LOST ? retry(attempt) : Promise.reject(error)))
  const session = {
    ref: { id: 1 },
    signal: new AbortController().signal,
    context: { clock, name: 'main' },
    isRegistered: true,
    isVerified: (): boolean => true,
    renew: vi.fn(async () => {}),
    committed: () => {},
    retry,
    pool: {
      driver: { address: 'db', maxGroupSteps: 6 },
      request: (run: (given: object) => unknown) => run(connection),
    },
  }
  const feed = { follows: (_key: string): boolean => false, readBack: vi.fn() }
  const commits = new Commits(session as unknown as Session, () => feed, vi.fn())

  /** The results or the error code of each command that has settled, in that order. */
  const outcomes: unknown[] = []
  const write = async (keys: string, timeout = 1000): Promise<void> => {
    for (const key of keys) {
      const steps = [
        { op: Op.begin, key: '' },
        { op: Op.put, key },
      ]
      commits.run(steps, { timeout }).then(
        (results) => outcomes.push(`${key} ${results[0]}`),
        (error: StoreError) => outcomes.push(`${key} ${error.code}`),
      )
    }
    await setImmediate()
  }
  const answer = async (results: string | Error): Promise<void> => {
    if (results instanceof Error) reply?.reject(results)
    else reply?.resolve({ results, page: undefined, pollers: [] })
    await setImmediate()
  }
  return { answer, clock, commits, feed, outcomes, sent, session, write }
}

describe('a group of commands', () => {
  it("stays within the driver's limit, and gives each command its own result", async () => {
    const { answer, outcomes, sent, write } = manualCommits()
    await write('abcd')
    await answer(`7,,${REFUSED}too large,,8,`)
    expect(sent).toEqual(['1: abc', '2: d'])
    expect(outcomes.sort()).toEqual(['a 7', 'b ERR_STORE_REFUSED', 'c 8'])
  })

  it('sends the commands that the server has skipped again', async () => {
    const { answer, outcomes, sent, write } = manualCommits()
    await write('ab')
    await answer('7,')
    expect([sent, outcomes]).toEqual([['1: ab', '2: b'], ['a 7']])
  })

  it('is split after a refusal, so that only the command at fault fails', async () => {
    const { answer, outcomes, sent, write } = manualCommits()
    await write('ab')
    for (const reply of [REFUSAL, REFUSAL, '7,']) await answer(reply)
    expect(sent).toEqual(['1: ab', '2: a', '3: b'])
    expect(outcomes).toEqual(['a ERR_STORE_REFUSED', 'b 7'])
  })
})

describe('a commit whose reply was lost', () => {
  it('is sent again with the same serial and commands, and is confirmed by a heartbeat', async () => {
    const { answer, outcomes, sent, session, write } = manualCommits()
    const heartbeat = deferred()
    session.renew.mockReturnValue(heartbeat.promise)
    await write('a')
    await write('b')
    await answer(LOST)
    await answer('7,')
    expect([sent, outcomes]).toEqual([['1: a', '1: a'], []])

    heartbeat.resolve()
    await setImmediate()
    expect([sent.at(-1), outcomes]).toEqual(['2: b', ['a 7']])
  })

  it('is not sent again in a new session, where it could apply twice', async () => {
    const { answer, outcomes, sent, session, write } = manualCommits()
    await write('a')
    session.ref = { id: 2 }
    await answer(LOST)
    expect([sent, outcomes]).toEqual([['1: a'], ['a ERR_TIMEOUT']])
  })

  it('has an unknown outcome if the resend is refused', async () => {
    const { answer, outcomes, sent, write } = manualCommits()
    await write('ab')
    await answer(LOST)
    await answer(REFUSAL)
    expect(sent).toEqual(['1: ab', '1: ab'])
    expect(outcomes).toEqual(['a ERR_TIMEOUT', 'b ERR_TIMEOUT'])
  })

  it('is abandoned once its callers have given up, so that it cannot block later commands', async () => {
    const { answer, clock, sent, write } = manualCommits()
    await write('a', 100)
    await write('b')
    clock.advance(100)
    await answer(LOST)
    expect(sent).toEqual(['1: a', '2: b'])
  })
})

it("counts a key's writes as pending until the last one has settled, even with a failure", async () => {
  const { answer, commits, write } = manualCommits()
  await write('a')
  await write('a')
  const flushed = commits.flush().then(() => 'flushed')
  await answer('7,')
  expect([commits.pendingWrite('a'), commits.pendingWrite('')]).toEqual([expect.any(Promise), undefined])
  expect(await Promise.race([flushed, setImmediate('pending')])).toBe('pending')

  await answer(REFUSAL)
  expect([await flushed, commits.hasPendingWrites]).toEqual(['flushed', false])
})

describe('a connection that no heartbeat has verified', () => {
  it('carries no commit until one has', async () => {
    const { sent, session, write } = manualCommits()
    const heartbeat = deferred()
    session.renew.mockReturnValue(heartbeat.promise)
    session.isVerified = () => false
    await write('a')
    expect(sent).toEqual([])

    session.isVerified = () => true
    heartbeat.resolve()
    await setImmediate()
    expect(sent).toEqual(['1: a'])
  })

  it('cannot confirm a resend, which is then sent once more', async () => {
    const { answer, outcomes, sent, session, write } = manualCommits()
    await write('a')
    await answer(LOST)
    vi.spyOn(session, 'isVerified').mockReturnValueOnce(false)
    await answer('7,')
    expect([sent, outcomes]).toEqual([['1: a', '1: a', '1: a'], []])
  })
})

it('a commit waits until earlier watches are registered', async () => {
  const { sent, session, write } = manualCommits()
  session.isRegistered = false
  session.renew.mockReturnValue(deferred().promise)
  await write('a')
  expect(sent).toEqual([])
})

it('a group is read back in its own request only if every command needs that, and it is not a resend', async () => {
  const { answer, clock, feed, write } = manualCommits()
  feed.follows = (key) => key !== 'b'
  await write('ab')
  await answer('7,,8,')
  expect(feed.readBack).not.toHaveBeenCalled()

  clock.advance(500)
  await write('c')
  clock.advance(100)
  await answer(LOST)
  expect(feed.readBack).toHaveBeenCalledOnce()
})

it('a group ends before it exceeds 1 MiB, but a larger command is sent on its own', async () => {
  const { answer, commits, sent } = manualCommits()
  for (const [key, kib] of Object.entries({ a: 2000, b: 500, c: 500, d: 500 })) {
    void commits.run([{ op: Op.put, key, value: Buffer.alloc(kib * 1024) }], { timeout: 1000 })
  }
  await setImmediate()
  for (const results of ['1', '1,1']) await answer(results)
  expect(sent).toEqual(['1: a', '2: bc', '3: d'])
})
