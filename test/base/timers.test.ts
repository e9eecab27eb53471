/**
 * @module-tag build
 * @module-tag slow
 */
/** @module-tag isolated */
import { readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { every } from '../../src/base/clock.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))
const scenario = `${top}test/environments/programs/fake-timers-scenario.cjs`

async function runUnderNodeTest(program: string): Promise<void> {
  const env = { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_COOKIE: 'c' }
  await using child = startNodeProcess(['--no-warnings', '--input-type=module', '-e', program], { env, cwd: top })
  expect(await child.exited, child.output.join('\n')).toEqual({ code: 0, signal: null })
}

// Jest and Sinon are covered by test/environments.
describe.each(['before', 'after'])('fake timers that are installed %s the import', (when) => {
  afterEach(() => void vi.useRealTimers())

  it('do not affect a node under Vitest', async () => {
    const { runScenario } = createRequire(import.meta.url)(scenario)
    const options = { cookie: 'c', epmd: { port: await freePort() } }
    vi.resetModules()
    if (when === 'after') await import('../../src/index.ts')
    vi.useFakeTimers({ now: 0 })

    const { startNode } = await import('../../src/index.ts')
    await runScenario(startNode, vi.advanceTimersByTime, options)
    expect(vi.getTimerCount()).toBe(0)
  })

  it('do not affect a node under node:test, which then exits', () =>
    runUnderNodeTest(`
      import { mock } from 'node:test'
      import { runScenario } from '${pathToFileURL(scenario)}'
      ${when === 'after' ? "await import('tsunagi')" : ''}
      mock.timers.enable()
      await runScenario((await import('tsunagi')).startNode, (ms) => mock.timers.tick(ms))`))

  it('do not time out a BullMQ queue', () =>
    runUnderNodeTest(`
      import { mock } from 'node:test'
      import { Queue } from 'bullmq'
      ${when === 'after' ? "await import('tsunagi')" : ''}
      mock.timers.enable({ apis: ['setTimeout', 'setImmediate'] })
      const connection = await (await import('tsunagi')).startNode({ name: 'tests@127.0.0.1' })
      const queue = new Queue('reminders', { connection }, (await import('tsunagi/bullmq')).createTsunagiBackend)
      for (let minute = 0; minute < 5; minute++) {
        const added = queue.add('reminder', {})
        await new Promise(process.nextTick)
        mock.timers.tick(60_000)
        await added
      }
      mock.timers.reset()
      await queue.add('after', {})
      await queue.close()
      await connection.close()`))
})

describe('the source', () => {
  // Biome rejects the global timer functions; this covers the other ways to reach a fake.
  const FAKEABLE = /node:timers|process\.(nextTick|hrtime)|\bperformance\.now|AbortSignal\.timeout/
  // Error messages may suggest `Date.now()`, so a match must be outside quotes.
  const APPLICATION_DATE = /^(?:[^']|'[^']*')*(?:\bDate\.now\b|new Date\(\))/

  /** The lines of code that match, outside the layers that run in their own process. */
  function linesWith(pattern: RegExp, exempt?: RegExp): string[] {
    return readdirSync(`${top}src`, { recursive: true, encoding: 'utf8' })
      .map((file) => file.replaceAll('\\', '/'))
      .filter(
        (file) =>
          file.endsWith('.ts') &&
          !/^(cli\/|elixir\/(serve|codegen)\/|base\/timers\.ts)/.test(file) &&
          !exempt?.test(file),
      )
      .flatMap((file) =>
        readFileSync(`${top}src/${file}`, 'utf8')
          .split('\n')
          .filter((line) => pattern.test(line) && !/^\s*(\*|\/[*/])/.test(line))
          .map((line) => `${file}: ${line.trim()}`),
      )
  }

  it('takes its timers from base/timers.ts', () => {
    // The Next.js handlers compare with Next.js's own clock, and cannot import Node.js modules.
    expect(linesWith(FAKEABLE)).toEqual([expect.stringMatching(/^adapters\/next\/cache\.ts: export const localTime /)])
  })

  it("reads the application's Date only in adapters, which get timestamps from their libraries", () => {
    expect(linesWith(APPLICATION_DATE, /^(adapters|bullmq)\//)).toEqual([])
  })
})

describe('every', () => {
  it('repeats until it is canceled, even from its own callback', () => {
    const clock = new FakeClock()
    let calls = 0
    const timer = every(10, clock, () => void (++calls === 3 && timer.cancel()))
    clock.advance(100)
    expect(calls).toBe(3)
  })
})
