/** @module-tag slow */
import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { guardCall, type Interceptor, outsideCall, silentLogger, type TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { clusterOf } from '../support.ts'

const WAIT = { timeout: 20_000 }

async function setup() {
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: unknown, message: string) => void warnings.push(message) }
  const [caller, provider] = (await clusterOf(2, { logger })).nodes
  return { caller, provider, warnings }
}

async function readFirst(caller: TsunagiNode, options: object = {}): Promise<void> {
  for await (const _ of caller.proxy<{ answer(): AsyncIterable<string> }>('chat', options).answer()) break
}

const isClosed = (provider: TsunagiNode): boolean => internalsOf(provider).calls.running.length === 0

async function* words(): AsyncGenerator<string> {
  for (;;) yield 'word'
}

describe('a cleanup that fails after its reader has left', () => {
  const fail = (): never => {
    throw new Error('no ledger')
  }
  async function* failsInFinally(): AsyncGenerator<string> {
    try {
      yield* words()
    } finally {
      fail()
    }
  }
  const intercept: Interceptor<unknown> = (_, next) => guardCall(next, { cleanup: fail })

  it.for([
    ["a generator's finally block", { answer: failsInFinally }, {}, {}],
    ['a generator that an async method returns', { answer: async () => failsInFinally() }, {}, {}],
    ["a provider's guard", { answer: words }, { intercept }, {}],
    ["a proxy's guard", { answer: words }, {}, { intercept }],
  ] as const)('is logged once: %s', async ([, chat, exposeOptions, proxyOptions]) => {
    const { caller, provider, warnings } = await setup()
    provider.expose({ chat }, exposeOptions)

    await readFirst(caller, proxyOptions)
    await readFirst(caller, proxyOptions)

    await vi.waitUntil(() => isClosed(provider), WAIT)
    expect(warnings).toEqual(['the cleanup of chat.answer failed: no ledger'])
  })

  it.for([
    ['names the nested call that was canceled', false],
    ['does not fail if its call is made in outsideCall', true],
  ] as const)('%s', async ([, isOutside]) => {
    const { caller, provider, warnings } = await setup()
    const [charging, paid] = [deferred(), deferred()]
    const billing = {
      charge() {
        charging.resolve()
        return paid.promise
      },
    }
    caller.expose({ billing })
    const { charge } = provider.proxy<typeof billing>('billing', WAIT)
    const chat = {
      async *answer() {
        try {
          yield '[DONE]'
        } finally {
          await (isOutside ? outsideCall(() => charge()) : charge())
        }
      },
    }
    provider.expose({ chat }, { context: true })

    const stream = await caller.proxy<typeof chat>('chat').answer()
    await charging.promise
    await stream.return?.()
    await caller.ping(provider.name)
    paid.resolve()

    await vi.waitUntil(() => isClosed(provider), WAIT)
    expect(warnings).toEqual(
      isOutside ? [] : [expect.stringMatching(/chat\.answer .* billing\.charge\. .*outsideCall/)],
    )
  })
})

it.each([
  ['a wait', (signal: AbortSignal) => once(new EventTarget(), 'never', { signal })],
  [
    'a stream',
    (signal: AbortSignal) => {
      const stream = new PassThrough()
      signal.addEventListener('abort', () => stream.destroy())
      return stream.toArray()
    },
  ],
])('logs nothing if a generator stops because its signal has aborted %s', async (_, wait) => {
  const { caller, provider, warnings } = await setup()
  const chat = {
    async *answer(signal: AbortSignal) {
      yield 'word'
      await wait(signal)
    },
  }
  provider.expose({ chat })

  for await (const _ of caller.proxy<typeof chat>('chat').answer(new AbortController().signal)) break

  await vi.waitUntil(() => isClosed(provider), WAIT)
  expect(warnings).toEqual([])
})
