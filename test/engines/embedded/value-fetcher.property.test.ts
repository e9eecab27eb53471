import { expect, it } from 'vitest'
import type { Replica } from '../../../src/engines/embedded/replication/raft/replica.ts'
import { ValueFetcher } from '../../../src/engines/embedded/value-fetcher.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { Version } from '../../../src/store/engine/version.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

const MIB = 1024 * 1024
const MEMBERS = ['a', 'b']
const version = new Version(1, 'a', 1)

it('after any mix of answers, deletions, aborts and failovers, every caller is served and the window is 8 MiB', async () => {
  for (const random of randomRuns(15)) {
    const missing = new Map<string, number>()
    const read = (key: string) => ({ version, missingBytes: missing.get(key), restore: () => missing.delete(key) })
    const replica = { loader: 'a', nodes: MEMBERS, table: { read } }
    const context = { clock: new FakeClock(), options: { members: MEMBERS, heartbeat: 1000, lease: 5000 } }
    const requests: { to: string; key: string }[] = []
    const fetcher = new ValueFetcher(
      context as unknown as EngineContext,
      replica as unknown as Replica,
      (to, message) => {
        if (message.kind === 'value-request') requests.push({ to, key: message.key })
      },
    )
    const callers: AbortController[] = []
    const results: Promise<unknown>[] = []

    const fetch = (key: string, bytes: number): void => {
      if (!missing.has(key)) missing.set(key, bytes)
      const caller = new AbortController()
      callers.push(caller)
      results.push(fetcher.fetch(key, { signal: caller.signal }).catch((reason) => expect(reason).toBe('aborted')))
    }
    const answer = (bytes: Uint8Array | undefined): void => {
      const request = takeAny(random, requests)
      if (request) fetcher.answerReceived(request.to, { kind: 'value-answer', key: request.key, version, bytes })
    }

    for (let step = 0; step < 50; step++) {
      const key = `${random.below(6)}`
      const action = random.pick(['fetch', 'fetch', 'fetch', 'answer', 'delete', 'abort', 'tick'])
      if (action === 'fetch') fetch(key, random.pick([1, 2, 3, 9]) * MIB)
      else if (action === 'answer') answer(random.chance(0.5) ? new Uint8Array() : undefined)
      else if (action === 'abort') takeAny(random, callers)?.abort('aborted')
      else if (action === 'delete') {
        missing.delete(key)
        fetcher.changed(key)
      } else {
        replica.loader = random.pick(MEMBERS)
        fetcher.tick(0)
      }
    }
    for (fetcher.tick(0); requests.length > 0; fetcher.tick(0)) answer(new Uint8Array())
    expect(fetcher.isIdle).toBe(true)
    await Promise.all(results)

    for (let key = 0; key < 12; key++) fetch(`new ${key}`, MIB)
    expect(requests).toHaveLength(8)
  }
})
