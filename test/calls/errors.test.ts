import { describe, expect, it } from 'vitest'
import { TsunagiError } from '../../src/base/errors.ts'
import { type ErrorClass, type ErrorDetails, restoreError } from '../../src/calls/errors.ts'
import { atom } from '../../src/term/index.ts'
import { clusterOf } from './support.ts'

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

describe('a thrown value that is not an error', () => {
  it.each(['text', 7, null, undefined, atom('not_found')])('arrives unchanged: %o', async (thrown) => {
    expect(await caught(thrown)).toBe(thrown)
  })

  it('hides its fields if it is an object', async () => {
    const error = await caught(new Error('failed', { cause: { code: 'E401', headers: { authorization: 'secret' } } }))
    expect({ ...(error.cause as object) }).toEqual({ code: 'E401' })
  })
})
