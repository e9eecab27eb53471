import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { LiveNames } from '../../../src/cluster/strategies/live-names.ts'
import type { PartialAnswer } from '../../../src/cluster/strategy.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { strategyContext } from '../../../src/testing/strategy-context.ts'

function open(maxNames = 10) {
  const clock = new FakeClock()
  const abort = new AbortController()
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: object, text: string) => void warnings.push(text) }
  const context = strategyContext({ clock, logger, signal: abort.signal })
  const names = new LiveNames(context, { interval: 100, silence: 1000, maxNames })
  const answers = names.answers()
  const next = async (): Promise<PartialAnswer> => (await answers.next()).value
  return { clock, names, next, abort, warnings }
}

describe('names received in heartbeats', () => {
  it('expire one by one, after a time without a heartbeat', async () => {
    const { clock, names, next } = open()
    names.heartbeat('a')
    clock.advance(400)
    names.heartbeat('b')
    expect(await next()).toMatchObject({ nodes: ['a', 'b'], whole: false })
    clock.advance(500)
    names.heartbeat('a')
    clock.advance(500)
    names.expire()
    expect(await next()).toMatchObject({ nodes: ['a'], whole: true })
  })

  it('are limited in number, until one expires', async () => {
    const { clock, names, next, warnings } = open(2)
    for (const name of ['a', 'b']) names.heartbeat(name)
    clock.advance(1)
    for (const name of ['c', 'a', 'c']) names.heartbeat(name)
    expect(await next()).toMatchObject({ nodes: ['a', 'b'] })
    expect(warnings).toEqual([expect.stringContaining('found more than 2 nodes (maxNames): c and others are ignored')])
    clock.advance(999)
    names.expire()
    names.heartbeat('c')
    expect(await next()).toMatchObject({ nodes: ['a', 'c'] })
  })

  it('are complete after a period with no interruptions or errors', async () => {
    const { clock, names, next } = open()
    expect(await next()).toMatchObject({ whole: false })
    clock.advance(999)
    names.interrupted()
    clock.advance(999)
    names.changed()
    expect(await next()).toMatchObject({ whole: false })
    clock.advance(1)
    names.expire()
    expect(await next()).toMatchObject({ whole: true })
  })

  it('stop at the first failure, or when the signal aborts', async () => {
    const failed = open()
    await failed.next()
    const failure = failed.next()
    failed.names.fail(new Error('first'))
    failed.names.fail(new Error('second'))
    await expect(failure).rejects.toThrow('first')
    const aborted = open()
    await aborted.next()
    const reason = aborted.next()
    aborted.abort.abort(new Error('enough'))
    await expect(reason).rejects.toThrow('enough')
  })
})

it('only a quickly repeated heartbeat gets a reply, at most four times a second', () => {
  const { clock, names } = open()
  const isAnswered = (afterMs: number): boolean => {
    let hasReplied = false
    clock.advance(afterMs)
    names.heartbeat('a', () => (hasReplied = true))
    return hasReplied
  }
  expect([0, 100, 99, 0, 200, 49, 1].map(isAnswered)).toEqual([false, false, true, false, false, false, true])
})

it('a complete list of names is answered again only when a name arrives or expires', async () => {
  const { abort, clock, names, next } = open()
  clock.advance(1000)
  await next()
  const arrived = next()
  names.heartbeat('a')
  expect(await arrived).toMatchObject({ nodes: ['a'] })

  const expired = next()
  names.heartbeat('a')
  names.expire()
  await turn()
  clock.advance(1000)
  names.expire()
  expect(await expired).toMatchObject({ nodes: [] })
  abort.abort()
})

it('names are never complete while their source has a problem', async () => {
  const { clock, names } = open()
  clock.advance(1000)
  expect((await names.answers(() => [new Error('cannot send')]).next()).value).toMatchObject({ whole: false })
})
