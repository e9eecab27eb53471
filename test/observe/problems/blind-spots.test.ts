/** @module-tag slow */
import process from 'node:process'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { stderrLogger } from '../../../src/base/logger.ts'
import { startNode } from '../../../src/index.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { openScene, reported } from '../fake-time-scene.ts'

const descriptors = vi.hoisted(() => ({ areExhausted: false }))
vi.mock('node:process', async (importOriginal) => {
  const original = await importOriginal<typeof import('node:process')>()
  const memoryUsage = (): NodeJS.MemoryUsage => {
    if (descriptors.areExhausted) throw new Error('EMFILE: too many open files, uv_resident_set_memory')
    return original.memoryUsage()
  }
  return { ...original, memoryUsage }
})

const hang = (): Promise<never> => new Promise(() => {})

async function startLoggedNode() {
  const clock = new FakeClock()
  const errors: unknown[] = []
  const logger = { debug() {}, info() {}, warn() {}, error: (data: { err?: unknown }) => void errors.push(data.err) }
  const node = await startNode({ name: 'a@127.0.0.1', cookie: 'c', epmd: false, listen: false, clock, logger })
  onTestFinished(() => node.close())
  return { clock, errors, node }
}

describe('monitoring', () => {
  it('keeps reporting without file descriptors', async () => {
    const { clock, errors, node } = await startLoggedNode()
    await using _observatory = openObservatory(node)
    descriptors.areExhausted = true
    onTestFinished(() => {
      descriptors.areExhausted = false
    })
    clock.advance(60_000)
    expect(errors).toEqual([])
  })

  it('logs an error in its timers once, and carries on', async () => {
    const { clock, errors, node } = await startLoggedNode()
    await using _observatory = openObservatory(node)
    const error = new Error('broken')
    const survey = vi.spyOn(node, 'survey').mockImplementation(() => {
      throw error
    })
    clock.advance(60_000)
    survey.mockClear()
    clock.advance(60_000)
    expect(survey.mock.calls.length).toBeGreaterThanOrEqual(24)
    expect(errors).toEqual([error])
    survey.mockRestore()
  })

  it('reports callers that time out through a signal, but not those that cancel', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    b.expose({ slow: { typed: hang, rpc: hang, canceled: hang } })
    await b.start({ handleCall: hang }, { name: 'server' })
    await elapseUntil(Promise.all([a.store().ready(), b.store().ready()]))
    b.store().service('seats', () => ({ handleCall: hang }))
    const lock = await elapseUntil(b.store().lock('stock'))
    await elapse(1)

    const abortLater = (name: string): { signal: AbortSignal } => {
      const controller = new AbortController()
      a.clock.after(500, () => controller.abort(new DOMException('gave up', name)))
      return { signal: controller.signal }
    }
    const startedAt = a.clock.now()
    await elapse(23, () =>
      Promise.allSettled([
        a.proxy('slow').typed?.(abortLater('TimeoutError')),
        a.proxy('slow').canceled?.(abortLater('AbortError')),
        a.rpc(b.name, 'slow', 'rpc', [], abortLater('TimeoutError')),
        a.call({ name: 'server', node: b.name }, 1, abortLater('TimeoutError')),
        a.service('seats').call(1, abortLater('TimeoutError')),
        a.store().lock('stock', () => {}, abortLater('TimeoutError')),
      ]),
    )

    const text = reported(a).join('\n')
    for (const target of ['slow:typed', 'slow:rpc', 'server', 'service seats', 'lock stock']) {
      expect.soft(text).toContain(target)
    }
    expect(text).not.toContain('canceled')
    expect(a.conditions.list().find(({ message }) => message.includes('lock stock'))?.since).toBeLessThan(
      startedAt + 500,
    )
    await elapseUntil(lock.release())
  })

  it('reports streams that always break and services that always crash, but not refusals', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    async function* rows(): AsyncGenerator<number> {
      yield 1
      throw new Error('broken')
    }
    b.expose({ report: { rows } })
    await elapseUntil(Promise.all([a.store().ready(), b.store().ready()]))
    let outcome = (): unknown => Promise.reject(new TypeError('bug'))
    b.store().service('buggy', () => ({ handleCall: () => outcome() }))
    b.store().service('seats', () => ({ handleCall: () => Promise.reject(new Error('taken')) }))

    const read = async (): Promise<void> => {
      for await (const _ of a.proxy<{ rows: typeof rows }>('report').rows());
    }
    await elapse(24, () => Promise.allSettled([read(), a.service('buggy').call(1), a.service('seats').call(1)]))

    expect.soft(reported(b)).toContain('report.rows() fails on nearly every call: it throws Error')
    expect.soft(reported(b)).toContain('the service buggy fails on every call: it throws TypeError')
    expect(reported(b).join()).not.toContain('seats')

    const bug = outcome
    for (const recovery of [() => 'ok', () => Promise.reject(new Error('taken'))]) {
      outcome = bug
      await elapse(24, () => Promise.allSettled([a.service('buggy').call(1)]))
      expect(reported(b).join()).toContain('buggy')
      outcome = recovery
      await elapseUntil(Promise.allSettled([a.service('buggy').call(1)]))
      expect(reported(b).join()).not.toContain('buggy')
    }
  })
})

describe('the log', () => {
  it("does not let one subscriber's errors hide another's", async () => {
    const { errors, node } = await startLoggedNode()
    const pubsub = node.pubsub('events')
    const [busy, quiet] = [new Error('busy'), new Error('quiet')]
    let failures = 0
    pubsub.on('subscriber-error', () => failures++)
    pubsub.subscribe('busy', { onMessage: () => Promise.reject(busy) })
    pubsub.subscribe('quiet', { onMessage: () => Promise.reject(quiet) })
    for (const topic of ['busy', 'busy', 'quiet']) pubsub.broadcast(topic, 1)
    await expect.poll(() => failures).toBe(3)
    expect(errors).toEqual([busy, quiet])
  })

  it('shows the causes of an error', () => {
    const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    onTestFinished(() => write.mockRestore())
    const cause = new AggregateError([new Error('refused on IPv4'), new Error('refused on IPv6')], 'no route')
    stderrLogger.error({ err: new TypeError('fetch failed', { cause }) }, 'a job failed')
    expect(write.mock.calls[0]?.[0]).toMatch(/fetch failed.*refused on IPv4.*refused on IPv6/s)
  })
})
