/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { type ErrorClass, type ErrorDetails, restoreError } from '../../../src/calls/protocol/errors.ts'
import { atom, decode, encode } from '../../../src/erlang/term/index.ts'
import { Actor, RpcError } from '../../../src/index.ts'
import { clusterOf, schema, toArray } from '../support.ts'

class PricingError extends Error {
  retryAfterMs(): number {
    return 5
  }
}

class UnknownSku extends PricingError {
  override name = 'UnknownSku'
  readonly code = 'UNKNOWN_SKU'
  readonly sku: string
  readonly token = 'secret'

  constructor(sku: string, options?: ErrorOptions) {
    super(`no price for ${sku}`, options)
    this.sku = sku
  }
}

/** Returns what the caller catches when a method on another node throws `thrown`. */
async function caught(thrown: unknown, details: ErrorDetails = {}, errors: readonly ErrorClass[] = []) {
  const [a, b] = (await clusterOf(2)).nodes
  const pricing = { quote: (): Promise<number> => Promise.reject(thrown) }
  b.expose({ pricing }, { errors: details })
  try {
    await a.proxy<typeof pricing>('pricing', { errors }).quote()
  } catch (error) {
    return error as Error
  }
  throw new Error('the call succeeded')
}

describe('a thrown error', () => {
  it('and its causes keep only their name, message and code', async () => {
    const cause = Object.assign(new TypeError('bad row'), { code: 23, query: 'SELECT secret' })
    const error = await caught(new UnknownSku('tea', { cause }))

    expect(Object.getPrototypeOf(error)).toBe(Error.prototype)
    expect([error.name, error.message, { ...error }]).toEqual([
      'UnknownSku',
      'no price for tea',
      { code: 'UNKNOWN_SKU' },
    ])
    expect(error.cause).toBeInstanceOf(TypeError)
    expect(String(error.cause)).toBe('TypeError: bad row')
    expect({ ...(error.cause as Error) }).toEqual({ code: 23 })
    expect((error.cause as Error).stack).toBe('TypeError: bad row')
  })

  it('keeps the closest of its classes that the caller lists, also as a cause', async () => {
    const thrown = new UnknownSku('tea', { cause: new PricingError('outdated') })
    const error = await caught(thrown, {}, [PricingError, UnknownSku])

    expect(error).toBeInstanceOf(UnknownSku)
    expect(Object.getPrototypeOf(error.cause)).toBe(PricingError.prototype)
    expect(Object.getPrototypeOf(await caught(thrown, {}, [PricingError]))).toBe(PricingError.prototype)
  })

  it('is matched by its name if a bundler has renamed its class', async () => {
    const thrown = Object.assign(new (class x extends Error {})('no'), { name: 'UnknownSku' })
    expect(await caught(thrown, {}, [UnknownSku])).toBeInstanceOf(UnknownSku)
  })

  it('stays a TsunagiError', async () => {
    expect(await caught(new TsunagiError('ERR_LIMIT', 'too much'))).toBeInstanceOf(TsunagiError)
  })

  it('has the calling stack, and the throwing stack only if the callee opts in', async () => {
    const throwOnCallee = (): Error => new Error('no')
    const hidden = await caught(throwOnCallee())
    const shown = await caught(throwOnCallee(), { stack: true })

    expect(hidden.stack).toMatch(/^Error: no\n.*at (async )?caught/s)
    expect(hidden.stack).not.toContain('throwOnCallee')
    expect(shown.stack).toMatch(/^Error: no\n +at throwOnCallee.*at (async )?caught/s)
  })

  it('has the fields that the callee opts in to', async () => {
    const thrown = new UnknownSku('tea')

    expect({ ...(await caught(thrown, { fields: ['sku', 'absent'] })) }).toEqual({ code: 'UNKNOWN_SKU', sku: 'tea' })
    expect({ ...(await caught(thrown, { fields: true })) }).toEqual({ code: thrown.code, sku: 'tea', token: 'secret' })
  })

  it('loses only the fields that are too large or cannot be sent', async () => {
    const fields = { first: 'x'.repeat(40_000), second: 'y'.repeat(40_000), socket: { end() {} }, status: 404 }
    const error = await caught(Object.assign(new Error('z'.repeat(100_000)), fields), { fields: true })

    expect(Object.keys(error)).toEqual(['first', 'status'])
    expect(error.message).toHaveLength(16 * 1024)
  })

  it('never has a __proto__ field, or a field that replaces a method', () => {
    const fields = JSON.parse('{"__proto__":{"admin":1},"retryAfterMs":1,"body":[{"__proto__":{"admin":1},"id":7}]}')
    const error = restoreError({ name: 'PricingError', message: 'no', fields: [fields] }, [PricingError])

    expect(JSON.stringify(error)).toBe('{"body":[{"id":7}]}')
    expect((error as PricingError).retryAfterMs()).toBe(5)
  })

  it('arrives even if its causes form a cycle or a getter throws', async () => {
    const cyclic = new Error('again')
    cyclic.cause = cyclic
    const unreadable = Object.defineProperty(new Error('no'), 'code', { get: () => [].reduce(() => 0 as never) })

    expect((await caught(cyclic)).cause).toMatchObject({ message: 'again' })
    expect((await caught(unreadable)).message).toBe('the method threw a value that cannot be read')
  })
})

describe('a built-in error', () => {
  it('keeps its class and parts, thrown or as a value', async () => {
    const original = new AggregateError([new DOMException('slow', 'TimeoutError'), 'down'], 'all failed')
    for (const copy of [await caught(original), decode(encode(original))] as AggregateError[]) {
      expect(copy).toBeInstanceOf(AggregateError)
      expect(copy.errors[0]).toBeInstanceOf(DOMException)
      expect([String(copy.errors[0]), copy.errors[0].code, copy.errors[1]]).toEqual(['TimeoutError: slow', 23, 'down'])
    }
  })

  it('arrives even if it aggregates itself', async () => {
    const error = new AggregateError([], 'all')
    error.errors = new Array(1000).fill(error)
    expect(((await caught(error)) as AggregateError).errors).toHaveLength(100)
  })
})

describe("a nested call's failure", () => {
  it("is the cause of the outer call's error, which is not retried", async () => {
    const [a, b] = (await clusterOf(2)).nodes
    const mail = { send: () => {}, bounce: () => Promise.reject(new UnknownSku('tea')) }
    b.expose({ mail }, { schemas: { mail: { send: { args: schema<[]>(() => undefined) } } } })
    const nested: Record<string, () => unknown> = {
      ERR_TIMEOUT: () => b.proxy('nobody', { timeout: 1 }).send?.(),
      ERR_RPC_UNDEF: () => b.rpc(a.name, 'mail', 'send'),
      ERR_SCHEMA: () => b.proxy('mail').send?.(),
      ERR_ENCODE: () => b.proxy('mail').send?.(Symbol()),
    }
    let runs = 0
    const checkout = { pay: (code: string) => ++runs && nested[code]?.(), bounce: () => b.proxy('mail').bounce?.() }
    for (const node of [a, b]) node.expose({ checkout })
    const remote = a.proxy<typeof checkout>('checkout', { errors: [RpcError, UnknownSku] })

    for (const code of Object.keys(nested)) {
      const error = await remote.pay(code).catch((it) => it)
      expect(error).toMatchObject({ constructor: TsunagiError, code: 'ERR_RPC_EXCEPTION', cause: { code } })
    }
    expect(runs).toBe(4)
    await expect(remote.bounce()).rejects.toMatchObject({ code: 'UNKNOWN_SKU' })
  })
})

describe('the log', () => {
  async function loggingNode() {
    const lines: string[] = []
    const logger = createLogger((level, _, line) => (level === 'warn' || level === 'error') && lines.push(line))
    return { lines, node: (await clusterOf(1, { logger })).nodes[0] }
  }

  it('has one warning for a listed class without its fields, and one for a class that matches no name', async () => {
    const { lines, node } = await loggingNode()
    const thrown = [new UnknownSku('tea'), new (class x extends Error {})(), new PricingError(), new RangeError('no')]
    node.expose({ pricing: { quote: (i: number) => Promise.reject(thrown[i % 4]) } })
    const pricing = node.proxy('pricing', { errors: [UnknownSku, PricingError] })
    for (let i = 0; i < 8; i++) await pricing.quote?.(i).catch(() => {})

    expect(lines.filter((line) => !line.startsWith('pricing.quote threw'))).toEqual([
      expect.stringContaining('UnknownSku was restored without its fields'),
      expect.stringContaining('x lost its class'),
    ])
  })

  it('has the stack of the first error of each method', async () => {
    const { lines, node } = await loggingNode()
    const shop = {
      bug: () => Promise.reject(new TypeError('oops')),
      io: () => Promise.reject(Object.assign(new Error('reset'), { syscall: 'read' })),
      quote: () => Promise.reject(new PricingError()),
      async *items() {
        yield await Promise.reject(new ReferenceError('x'))
      },
    }
    class Cart extends Actor {
      add() {
        return shop.bug()
      }
    }
    node.expose({ shop })
    await node.hostActors({ Cart })
    const remote = node.proxy<typeof shop>('shop')
    const calls = () => [
      remote.bug(),
      remote.quote(),
      toArray(remote.items()),
      node.rpc(node.name, 'shop', 'io'),
      node.actor<Cart>('Cart', '1').add(),
    ]
    await Promise.allSettled([...calls(), ...calls()])

    const methods = lines.map((line) => line.split(' ')[0])
    expect(methods.sort()).toEqual(['Cart.add', 'shop.bug', 'shop.io', 'shop.items', 'shop.quote'])
    for (const line of lines) expect(line).toContain('errors.test.ts')
  })
})

describe('a thrown value that is not an error', () => {
  it.each(['text', 7, null, undefined, atom('not_found')])('arrives unchanged: %o', async (thrown) => {
    expect(await caught(thrown)).toBe(thrown)
  })

  it('hides its fields if it is an object', async () => {
    const error = await caught(new Error('failed', { cause: { code: 'E401', headers: { authorization: 'secret' } } }))
    expect({ ...(error.cause as object) }).toEqual({ code: 'E401' })
  })
})
