/**
 * @module-tag isolated
 * @module-tag long
 */
// Crosses the kinds of argument, result, interceptor, route and ending, and checks that a call leaves nothing behind.

import { once } from 'node:events'
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { Actor, currentCall, guardCall, type Interceptor } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { clusterOf, knowsProviders, toArray } from './support.ts'

setFlagsFromString('--expose-gc')
const collectGarbage: () => void = runInNewContext('gc')

const RESULTS = ['value', 'generator', 'node', 'web'] as const
const ARGUMENTS = [...RESULTS, 'blob'] as const
const BEHAVIORS = ['pass', 'guard', 'wrap', 'throw', 'replace', 'repeat']
const INTERCEPTORS = ['none', ...BEHAVIORS.flatMap((it) => [`proxy ${it}`, `provider ${it}`])]
const ROUTES = ['local', 'remote', 'forwarded', 'actor', 'erpc'] as const
const ENDINGS = ['completion', 'error', 'abort', 'timeout', 'break', 'abandonment', 'disconnection', 'leave'] as const

type Ending = (typeof ENDINGS)[number]
type Api = { run(name: string, argument: unknown): unknown }

const isStream = (value: unknown): value is AsyncIterable<unknown> => Symbol.asyncIterator in new Object(value)

/** One combination, with the resources that it has opened and the objects that it must let go of. */
class Trial {
  readonly open = { argument: 0, result: 0, guard: 0 }
  readonly objects: WeakRef<object>[] = []
  readonly started = deferred()
  readonly controller = new AbortController()
  readonly name: string
  readonly kinds

  constructor(kinds: { argument: string; result: string; interceptor: string; route: string; ending: Ending }) {
    this.kinds = kinds
    this.name = Object.values(kinds).join(', ')
  }

  watch<T>(value: T): T {
    if (typeof value === 'object' && value !== null) this.objects.push(new WeakRef(value))
    return value
  }

  /** Creates a stream that has one item, and ends when `last` settles. */
  create(role: 'argument' | 'result', last: () => Promise<unknown>): unknown {
    const { open } = this
    const kind = this.kinds[role]
    if (kind === 'value') return this.watch({ role })
    if (kind === 'blob') return this.watch(new Blob(['item']))
    async function* generate() {
      open[role]++
      try {
        yield 'item'
        await last()
      } finally {
        await setImmediate()
        open[role]--
      }
    }
    if (kind === 'generator') return this.watch(generate())

    open[role]++
    const closed = deferred()
    void closed.promise.then(() => open[role]--)
    if (kind === 'node') {
      const read = () => last().then(() => stream.push(null), stream.destroy.bind(stream))
      const stream: Readable = new Readable({ objectMode: true, read }).on('close', closed.resolve)
      stream.push('item')
      return this.watch(stream)
    }
    const pull = async (out: ReadableStreamDefaultController) => {
      await last().finally(closed.resolve)
      out.close()
    }
    const start = (out: ReadableStreamDefaultController) => out.enqueue('item')
    return this.watch(new ReadableStream({ start, pull, cancel: closed.resolve }, { highWaterMark: 0 }))
  }

  /** The method. It reads part of its upload, and then waits for the ending. */
  async run(argument: unknown): Promise<unknown> {
    const { ending, interceptor, result, route } = this.kinds
    const { signal } = this.watch(currentCall())
    if (isStream(this.watch(argument))) await (argument as AsyncIterable<unknown>)[Symbol.asyncIterator]().next()
    this.started.resolve()

    const isLeftEarly = (ending === 'break' || ending === 'abandonment') && (result === 'value' || route === 'erpc')
    const last = async (): Promise<void> => {
      if (ending === 'error') throw new Error('broken')
      if (ending !== 'completion' && !isLeftEarly && !signal.aborted) await once(signal, 'abort')
    }
    if (result === 'value' || (ending === 'timeout' && interceptor !== 'none')) await last()
    return this.create('result', last)
  }

  interceptorsOn(side: string): Interceptor<{ signal: AbortSignal }>[] {
    const [where, behavior] = this.kinds.interceptor.split(' ')
    const outer = async (call: { signal: AbortSignal }, next: () => Promise<unknown>): Promise<unknown> => {
      this.watch(call).signal.throwIfAborted()
      const result = this.watch(await next())
      if (behavior === 'throw') throw new Error('denied')
      if (behavior === 'replace') return 'other'
      if (behavior === 'repeat') return next()
      return behavior === 'wrap' && isStream(result) ? this.watch(wrap(result)) : result
    }
    const guard: Interceptor<unknown> = (_, next) => {
      this.open.guard++
      return guardCall(next, { cleanup: () => setImmediate().then(() => this.open.guard--) })
    }
    return where !== side ? [] : ((behavior === 'pass' ? [outer] : [outer, guard]) as Interceptor<unknown>[])
  }

  async call(api: Api): Promise<string> {
    const { ending } = this.kinds
    try {
      const argument = this.create('argument', async () => {})
      const result = this.watch(await api.run(this.name, argument))
      if (!isStream(result) || ending === 'abandonment') return 'ok'
      // As in an HTTP handler, an argument leads back to the result.
      Object.assign(argument as object, { result })
      if (ending === 'timeout') this.controller.abort(TIMEOUT)
      if (ending !== 'break') await toArray(result)
      else for await (const _ of result) break
      return 'ok'
    } catch {
      return 'failed'
    } finally {
      this.started.resolve()
    }
  }
}

/** Created in advance, because an error references the objects on its stack. */
const TIMEOUT = new DOMException('too late', 'TimeoutError')

async function* wrap(source: AsyncIterable<unknown>) {
  yield* source
}

function* combine(ending: Ending): Generator<Trial> {
  for (const route of ROUTES) {
    // A node cannot disconnect from itself, and only a module's proxy uploads.
    if (route === 'local' && (ending === 'disconnection' || ending === 'leave')) continue
    for (const argument of route === 'actor' || route === 'erpc' ? ['value'] : ARGUMENTS) {
      for (const interceptor of INTERCEPTORS.filter((it) => route !== 'erpc' || !it.startsWith('proxy'))) {
        for (const result of RESULTS) yield new Trial({ argument, result, interceptor, route, ending })
      }
    }
  }
}

async function check(ending: Ending): Promise<void> {
  const cluster = await clusterOf(3)
  const [caller, hop, provider] = cluster.nodes
  const trials = new Map(Array.from(combine(ending), (trial) => [trial.name, trial]))
  const run: Api['run'] = (name, argument) => trials.get(name)?.run(argument)
  class Runner extends Actor {
    run(name: string, argument: unknown) {
      return run(name, argument)
    }
  }

  const apis = new Map<Trial, Api>()
  for (const trial of trials.values()) {
    const [module, { route }] = [`m${apis.size}`, trial.kinds]
    const provided = { intercept: trial.interceptorsOn('provider') }
    const wait = { signal: trial.controller.signal, timeout: ending === 'timeout' ? 1500 : 60_000 }
    const options = { ...wait, intercept: trial.interceptorsOn('proxy') }
    const node = route === 'local' ? caller : provider
    if (route === 'actor') await node.hostActors({ [module]: class extends Runner {} }, provided)
    else node.expose({ [module]: { run } }, { ...provided, concurrency: 2 })

    if (route === 'forwarded') {
      const next = hop.proxy<Api>(module, { timeout: 60_000 })
      const forward: Api['run'] = (name, argument) => next.run(name, trial.watch(argument))
      hop.expose({ [`${module}hop`]: { run: forward } }, { context: true })
    }
    if (route === 'actor') apis.set(trial, caller.actor<Runner>(module, 'a', options))
    else if (route === 'erpc') apis.set(trial, caller.proxy<Api>(provider.name, module, wait))
    else apis.set(trial, caller.proxy<Api>(route === 'forwarded' ? `${module}hop` : module, options))
  }
  await Promise.all([caller, hop].map(knowsProviders))

  const all = [...trials.values()]
  const calls = Promise.all(all.map((trial) => trial.call(apis.get(trial) as Api)))
  await Promise.all(all.map(({ started }) => started.promise))
  if (ending === 'disconnection') await cluster.stop(provider)
  if (ending === 'leave') await provider.leave({ deadline: 50 })
  for (const { controller, kinds } of all) {
    // A call to an actor would wait for another host.
    if (ending === 'abort' || (provider.closed && kinds.route === 'actor')) controller.abort('stop')
  }

  const expected = ['completion', 'break', 'abandonment'].includes(ending) ? 'ok' : 'failed'
  const outcomes = await calls
  const isWrong = ({ name }: Trial, i: number) => /none|pass|guard|wrap/.test(name) && outcomes[i] !== expected
  expect(all.filter(isWrong).map(({ name }) => name)).toEqual([])

  const expectNone = (isFaulty: (trial: Trial) => boolean, collects: boolean) =>
    vi.waitFor(
      () => {
        if (collects) collectGarbage()
        const faults = all.filter(isFaulty).map(({ name, open }) => `${name}: ${JSON.stringify(open)}`)
        expect(faults.slice(0, 20), `${faults.length} of ${all.length}`).toEqual([])
        expect(cluster.nodes.flatMap((node) => internalsOf(node).calls.running)).toEqual([])
      },
      { timeout: 15_000, interval: 200 },
    )
  // Only an abandoned stream may need the garbage collector in order to be closed.
  await expectNone(({ open }) => Object.values(open).some((count) => count !== 0), ending === 'abandonment')
  await expectNone(({ objects }) => objects.some((object) => object.deref() !== undefined), true)
}

for (const ending of ENDINGS) {
  const tags = ending === 'completion' || ending === 'abort' ? [] : ['long']
  it(`a call that ends by ${ending} leaves nothing behind`, { tags, timeout: 120_000 }, () => check(ending))
}
