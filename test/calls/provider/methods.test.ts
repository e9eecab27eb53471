/** @module-tag slow */
import { AsyncLocalStorage } from 'node:async_hooks'
import { EventEmitter, once } from 'node:events'
import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { currentCall } from '../../../src/calls/context/current-call.ts'
import { SchemaError } from '../../../src/erlang/kernel/rpc/schema.ts'
import type { CallMessage } from '../../../src/erlang/process/call-trace.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { subscribeToCalls } from '../../support/call-channels.ts'
import { clusterOf, roundTrip, schema, toArray } from '../support.ts'

describe.each(['another node', 'the same node'])('a module on %s', (where) => {
  async function setup(options = {}) {
    const [caller, other] = (await clusterOf(2, options)).nodes
    return { caller, callee: where === 'the same node' ? caller : other }
  }

  it('accepts optional, default and rest parameters', async () => {
    const { caller, callee } = await setup()
    const search = {
      find: (text: string, limit?: number) => `${text} ${limit ?? 10}`,
      page: (text: string, page = 1) => `${text} ${page}`,
      count: (...values: unknown[]) => values.length,
    }
    callee.expose({ search })
    const remote = caller.proxy<typeof search>('search')

    expect(await Promise.all([remote.find('tea'), remote.find('tea', 2)])).toEqual(['tea 10', 'tea 2'])
    expect(await Promise.all([remote.page('tea', undefined), remote.page('tea', 2)])).toEqual(['tea 1', 'tea 2'])
    expect(await Promise.all([remote.count(), remote.count(1, undefined)])).toEqual([0, 2])
  })

  it('gets a copy of the arguments as they were at the time of the call, and returns a copy', async () => {
    const { caller, callee } = await setup()
    const stored = [1]
    const lists = { echo: (list: number[]) => list, stored: () => stored }
    const remote = caller.proxy<typeof lists>('lists')

    const batch = [1, 2]
    const echoed = remote.echo(batch)
    batch.length = 0
    callee.expose({ lists })

    expect(await echoed).toEqual([1, 2])
    expect(await remote.stored()).not.toBe(stored)
  })

  it.each([{}, { values: 'json', keys: 'strings', atoms: 'strings', binaries: 'bytes', maps: 'map' }])(
    'gets and returns values unchanged, on nodes with the options %j',
    async (options) => {
      const { caller, callee } = await setup(options)
      const mirror = {
        echo: (value: unknown) => value,
        async *each(values: unknown[]) {
          yield* values
        },
      }
      callee.expose({ mirror })
      const remote = caller.proxy<typeof mirror>('mirror')
      const values = [
        ...[7n, -0, Number.NaN, 'text', undefined, null, atom('ok'), new Date(5), new URL('a:b'), /tea/g],
        ...[new Set([1n]), new Map(), new Map([[true, 1]]), {}, { nested: [{ at: new Date(0) }] }, [1, 2]],
        ...[Buffer.from('text'), new Uint8Array([65]), new Float32Array([1.5])],
      ]

      for (const value of values) expect(await remote.echo(value)).toStrictEqual(value)
      expect(await toArray(remote.each(values))).toStrictEqual(values)
    },
  )

  it('rejects an argument or a result that cannot be sent, with its path', async () => {
    const { caller, callee } = await setup()
    callee.expose({ bad: { take: () => 1, give: (): unknown => ({ run() {} }) } })
    const remote = caller.proxy('bad')

    await expect(remote.take?.(1, { run() {} })).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '[1].run' })
    const error = await failure(remote.give?.() as Promise<unknown>)
    expect(error).toMatchObject({ code: 'ERR_ENCODE', message: expect.stringMatching(/at \.run$/) })
  })

  it('runs the methods of a class instance, including inherited ones, with the identity of the caller', async () => {
    const { caller, callee } = await setup()
    class Base {
      whoCalls(): string {
        return currentCall().caller
      }
    }
    class Counter extends Base {
      #count = 0
      readonly read = (): number => this.#count
      add(amount: number): void {
        this.#count += amount
      }
      async *callers() {
        yield currentCall().caller
      }
    }
    callee.expose({ counter: new Counter() })
    const remote = caller.proxy<Counter>('counter')

    await remote.add(2)
    expect(await remote.read()).toBe(2)
    expect(await remote.whoCalls()).toBe(caller.name)
    expect(await toArray(remote.callers())).toEqual([caller.name])
  })

  it.each([
    ['as an argument', (signal: AbortSignal) => ['tea', signal]],
    ['in an options object', (signal: AbortSignal) => ['tea', { signal, limit: 1 }]],
  ])('is canceled by a signal %s', async (_, argsWith) => {
    const { caller, callee } = await setup()
    const started = deferred<AbortSignal>()
    const wait = (_text: string, last: AbortSignal | { signal: AbortSignal }) => {
      started.resolve(last instanceof AbortSignal ? last : last.signal)
      return new Promise<void>(() => {})
    }
    callee.expose({ slow: { wait } })

    const controller = new AbortController()
    const call = failure(caller.proxy('slow').wait?.(...argsWith(controller.signal)) as Promise<unknown>)
    const aborted = once(await started.promise, 'abort')
    controller.abort('no longer needed')

    expect(await call).toBe('no longer needed')
    await aborted
  })

  it('is canceled when the call times out', async () => {
    // With real time, the deadline could pass before the method starts.
    const clock = new FakeClock()
    const { caller, callee } = await setup({ clock })
    const started = deferred<AbortSignal>()
    const wait = () => {
      started.resolve(currentCall().signal)
      return new Promise<void>(() => {})
    }
    callee.expose({ slow: { wait } })

    const call = failure(caller.proxy('slow', { timeout: 20 }).wait?.() as Promise<unknown>)
    const aborted = once(await started.promise, 'abort')
    clock.advance(100)

    expect((await call).message).toBe(`rpc to ${callee.name}: slow:wait/0 got no answer within 20 ms`)
    await aborted
  })

  it('does not run if the signal has already aborted', async () => {
    const { caller, callee } = await setup()
    let runs = 0
    const counter = { run: (_signal?: AbortSignal) => ++runs }
    callee.expose({ counter })
    const signal = AbortSignal.abort('too late')

    await expect(caller.proxy<typeof counter>('counter').run(signal)).rejects.toBe('too late')
    await expect(caller.proxy<typeof counter>('counter', { signal }).run()).rejects.toBe('too late')
    expect(await caller.proxy<typeof counter>('counter').run()).toBe(1)
  })

  it('is reported on the diagnostics channels of both nodes', async () => {
    const { caller, callee } = await setup()
    const math = { half: (value: number) => value / 2, fail: () => Promise.reject(new Error('no')) }
    callee.expose({ math })
    const reports: string[] = []
    const stops = (['call', 'serve'] as const).map((side) =>
      subscribeToCalls(side, ({ self, node, target, error }: CallMessage) => {
        if (target.startsWith('math')) reports.push(`${side} ${self} ${node} ${target} ${error ?? 'ok'}`)
      }),
    )

    await caller.proxy<typeof math>('math').half(4)
    await failure(caller.proxy<typeof math>('math').fail())
    for (const stop of stops) stop()

    expect(reports).toEqual([
      `serve ${callee.name} ${caller.name} math:half/1 ok`,
      `call ${caller.name} ${callee.name} math:half/1 ok`,
      `serve ${callee.name} ${caller.name} math:fail/0 Error: no`,
      `call ${caller.name} ${callee.name} math:fail/0 Error: no`,
    ])
  })
})

describe('what peers can call', () => {
  class Accounts extends EventEmitter {
    readonly Helper = class {}
    readonly limit = 3
    get secret(): () => string {
      throw new Error('the getter ran')
    }
    list(): string[] {
      return this.#all()
    }
    override toString(): string {
      return 'secret'
    }
    #all(): string[] {
      return ['ada']
    }
  }
  const hidden = ['missing', 'constructor', '__proto__', '__defineGetter__', 'hasOwnProperty', 'toString', 'secret']

  it.each([...hidden, 'Helper', 'limit', '#all', 'emit', 'removeAllListeners'])('excludes %s', async (name) => {
    const [a, b] = (await clusterOf(2)).nodes
    b.expose({ accounts: new Accounts() })
    const remote = a.proxy('accounts')
    expect(await remote.list?.()).toEqual(['ada'])

    await expect(a.rpc(b.name, 'accounts', name)).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    if (name in Object.prototype) return
    const error = await failure(remote[name]?.() as Promise<unknown>)
    expect(error).toMatchObject({ code: 'ERR_RPC_UNDEF', node: b.name, message: expect.stringContaining(name) })
  })

  it('includes the same methods through rpc, with any number of arguments', async () => {
    const [a, b] = (await clusterOf(2)).nodes
    b.expose({ greeter: { greet: (name = 'world') => `${currentCall().caller} greets ${name}` } })

    expect(await a.rpc(b.name, 'greeter', 'greet')).toBe(`${a.name} greets world`)
    expect(await a.rpc(b.name, 'greeter', 'greet', ['ada'])).toBe(`${a.name} greets ada`)
  })

  it('stays limited to the exact arity in the older form', async () => {
    const [a, b] = (await clusterOf(2)).nodes
    b.expose('search', { page: (text: string, page = 1) => `${text} ${page}` })

    const error = await failure(a.rpc(b.name, 'search', 'page', ['tea', 2]))
    expect(error.code).toBe('ERR_RPC_UNDEF')
    expect(error.message).toContain('search:page/2 is undefined or not exposed')
  })
})

describe('schemas at the callee', () => {
  const issue = { message: 'not a number', path: [0] }
  const numbers = schema((args) => {
    const parsed = (args as unknown[]).map(Number)
    return parsed.length === 1 && parsed.every(Number.isFinite) ? (parsed as [number]) : undefined
  }, issue)
  const small = schema((value) => ((value as number) < 10 ? (value as number) : undefined))

  it('replace valid arguments, and reject invalid ones before the method runs, whoever calls', async () => {
    const [a, b] = (await clusterOf(2)).nodes
    const seen: unknown[] = []
    const math = { double: (value: number, signal?: AbortSignal) => seen.push([value, signal?.aborted]) && value * 2 }
    b.expose({ math }, { schemas: { math: { double: { args: numbers } } } })
    const remote = a.proxy('math')

    expect(await remote.double?.('2', new AbortController().signal)).toBe(4)
    const error = await failure(remote.double?.('two') as Promise<unknown>)
    expect(error).toBeInstanceOf(SchemaError)
    expect(error).toMatchObject({ code: 'ERR_SCHEMA', of: 'args', issues: [issue] })
    expect(error.message).toBe('math.double: args[0]: not a number')
    await expect(a.rpc(b.name, 'math', 'double', ['two'])).rejects.toThrow('args[0]: not a number')
    expect(seen).toEqual([[2, false]])
  })

  it('check a result, and each item of a stream', async () => {
    const [a, b] = (await clusterOf(2)).nodes
    const math = {
      echo: (value: number) => value,
      async *each(values: number[]) {
        yield* values
      },
    }
    b.expose({ math }, { schemas: { math: { echo: { result: small }, each: { result: small } } } })
    const remote = a.proxy<typeof math>('math')

    expect(await toArray(remote.each([1, await remote.echo(2)]))).toEqual([1, 2])
    await expect(remote.echo(10)).rejects.toMatchObject({ code: 'ERR_SCHEMA', of: 'result' })
    await expect(toArray(remote.each([1, 10]))).rejects.toMatchObject({ code: 'ERR_SCHEMA', of: 'result' })
  })

  it('also work in the older form of expose', async () => {
    const [a, b] = (await clusterOf(2)).nodes
    const seen: unknown[] = []
    const double = (value: number): number => seen.push(value) && value * 2
    b.expose('math', { double }, { schemas: { double: { args: numbers, result: small } } })

    expect(await a.rpc(b.name, 'math', 'double', ['2'])).toBe(4)
    await expect(a.rpc(b.name, 'math', 'double', ['two'])).rejects.toThrow('math:double: args[0]: not a number')
    await expect(a.rpc(b.name, 'math', 'double', [5])).rejects.toThrow('math:double: result: invalid')
    expect(seen).toEqual([2, 5])
  })

  it('are rejected if they name something that is not exposed, so that a typo cannot skip validation', async () => {
    const [node] = (await clusterOf(1)).nodes
    const math = { double: (value: number) => value * 2 }
    const typo = { duble: { args: numbers } }

    expect(() => node.expose({ math }, { schemas: { math: typo as never } })).toThrow(/schemas\.math.*duble/)
    expect(() => node.expose({ math }, { schemas: { maths: {} } as never })).toThrow('schemas.maths')
    expect(() => node.expose({ math }, { schemas: { math: { double: numbers as never } } })).toThrow('{ args, result }')
    expect(() => node.expose('math', math, { schemas: typo })).toThrow('schemas.duble')
  })
})

describe('expose', () => {
  it.each([
    ['a class', { orders: class {} }],
    ['a function', { quote: () => 1 }],
    ['an object without methods', { pricing: { rate: 1 } }],
    ['null', null],
  ])('rejects %s', async (_, modules) => {
    const [node] = (await clusterOf(1)).nodes
    expect(() => node.expose(modules as never)).toThrow(expect.objectContaining({ code: 'ERR_INVALID_OPTION' }))
  })

  it('exposes nothing if one name is taken, and frees its names when it closes', async () => {
    const [node] = (await clusterOf(1)).nodes
    const module = { run: () => 1 }
    const exposure = node.expose({ first: module })
    const taken = expect.objectContaining({ code: 'ERR_NAME_TAKEN' })

    expect(() => node.expose({ second: module, first: module })).toThrow(taken)
    expect(() => node.expose('first', module)).toThrow(taken)
    await exposure.close()
    expect(node.expose({ first: module, second: module }).modules).toEqual(['first', 'second'])
    await exposure.close()
    expect(await node.proxy<typeof module>('first').run()).toBe(1)
  })
})

describe('a proxy', () => {
  it('can be awaited, printed and serialized without making a call', async () => {
    const [node] = (await clusterOf(1)).nodes
    const remote = node.proxy('pricing')

    expect(await remote).toBe(remote)
    expect(inspect(remote)).toBe('Remote<pricing>')
    expect(JSON.stringify(remote)).toBe('{}')
  })

  it.each([{ timeout: -1 }, { errors: [1] }, { idempotent: 'quote' }, { signal: 1 }, { timeOut: 1 }])(
    'rejects the options %o',
    async (options) => {
      const [node] = (await clusterOf(1)).nodes
      expect(() => node.proxy('pricing', options as never)).toThrow(Object.keys(options)[0])
    },
  )

  it('does not pass its async context to a local callee', async () => {
    const [node] = (await clusterOf(1)).nodes
    const storage = new AsyncLocalStorage<string>()
    const context = { read: () => storage.getStore() }
    node.expose({ context })

    expect(await storage.run('request', () => node.proxy<typeof context>('context').read())).toBeUndefined()
    storage.disable()
  })

  it('lets the event loop run during a loop of local calls', async () => {
    const [node] = (await clusterOf(1)).nodes
    let hasTurned = false
    const loop = { hasTurned: () => hasTurned }
    node.expose({ loop })
    const remote = node.proxy<typeof loop>('loop')

    setImmediate(() => (hasTurned = true))
    while (!(await remote.hasTurned()));
    expect(hasTurned).toBe(true)
  })
})

it('currentCall throws after an await instead of returning another call', async () => {
  const [a, b] = (await clusterOf(2)).nodes
  const late = { read: () => roundTrip(b).then(() => currentCall().caller) }
  b.expose({ late })

  await expect(a.proxy<typeof late>('late').read()).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
})
