import { setImmediate } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { EpmdError } from '../../../src/erlang/epmd/client.ts'
import { startEpmd } from '../../../src/erlang/epmd/server.ts'
import { type EpmdDirectory, retryDuringFailover, withFailoverRetry } from '../../../src/erlang/peers/epmd-directory.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Cluster } from '../../support/cluster.ts'

const NAMES = [{ name: 'a', port: 4711 }]

/** A directory whose EPMDs start responding at time `from`. */
function directory(clock: FakeClock, from: number): EpmdDirectory {
  return withFailoverRetry(
    {
      port: 4369,
      async names(host = '127.0.0.1', port = 4369) {
        if (clock.now() >= from) return NAMES
        throw new EpmdError('ERR_EPMD_UNREACHABLE', 'no node answers', { host, port })
      },
      lookup: async () => undefined,
    },
    clock,
    new AbortController().signal,
  )
}

/** Advances the clock and lets pending callbacks run. */
async function pass(clock: FakeClock, ms: number): Promise<void> {
  for (let passed = 0; passed < ms; passed += 50) {
    await setImmediate()
    clock.advance(50)
  }
}

it('retries the local EPMD after another process has taken it over', async () => {
  const clock = new FakeClock()
  const names = directory(clock, clock.now() + 300).names()
  await pass(clock, 400)
  expect(await names).toEqual(NAMES)
})

it('fails if no process takes over', async () => {
  const clock = new FakeClock()
  const names = directory(clock, Number.POSITIVE_INFINITY).names()
  names.catch(() => {})
  await pass(clock, 2_000)
  await expect(names).rejects.toMatchObject({ code: 'ERR_EPMD_UNREACHABLE' })
})

it('does not retry a remote EPMD', async () => {
  const clock = new FakeClock()
  await expect(directory(clock, clock.now() + 300).names('altair')).rejects.toMatchObject({
    code: 'ERR_EPMD_UNREACHABLE',
  })
})

it('connects to a local peer while the EPMD is failing over', async () => {
  await using cluster = await Cluster.create()
  await using epmd = await startEpmd({ port: cluster.epmdPort })
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]

  await epmd.close()
  await a.connect(b.name)
  expect(a.nodes()).toEqual([b.name])
})

it('keeps waiting for the next EPMD after a stall, which may have delayed the takeover too', async () => {
  let attempts = 0
  const stalling = { now: () => attempts * 5000, after: (_ms: number, run: () => void) => systemClock.after(0, run) }
  const query = async () => {
    if (++attempts < 3) throw new EpmdError('ERR_EPMD_UNREACHABLE', 'refused', { host: '127.0.0.1', port: 1 })
    return 'found'
  }
  expect(await retryDuringFailover(query, stalling, new AbortController().signal)).toBe('found')
})
