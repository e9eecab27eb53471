/** @module-tag slow */
import { RateLimiterMemory, RateLimiterRes } from 'rate-limiter-flexible'
import { describe, expect, it } from 'vitest'
import { RateLimiterTsunagi, type RateLimiterTsunagiOptions } from '../../src/adapters/rate-limiter-flexible.ts'
import { twoNodes } from './two-nodes.ts'

async function open() {
  const nodes = await twoNodes()
  const limiter = (node = nodes.a, options: Partial<RateLimiterTsunagiOptions> = {}) =>
    new RateLimiterTsunagi({ storeClient: node, points: 2, duration: 60, ...options })
  return { ...nodes, limiter }
}

/** Returns the value that a limiter rejects with when the limit is exceeded. */
const refusal = (action: Promise<unknown>): Promise<RateLimiterRes> =>
  action.then(
    () => expect.unreachable(),
    (reason) => {
      expect(reason).toBeInstanceOf(RateLimiterRes)
      return reason
    },
  )

describe('a rate-limiter-flexible limiter', () => {
  it('counts across nodes, and rejects requests over the limit', async () => {
    await using scene = await open()
    const [here, there] = [scene.limiter(scene.a), scene.limiter(scene.b)]
    expect(await here.consume('ada')).toMatchObject({ consumedPoints: 1, remainingPoints: 1, isFirstInDuration: true })
    expect(await there.consume('ada')).toMatchObject({
      consumedPoints: 2,
      remainingPoints: 0,
      isFirstInDuration: false,
    })
    const { msBeforeNext, consumedPoints } = await refusal(here.consume('ada'))
    expect([consumedPoints, msBeforeNext > 50_000 && msBeforeNext <= 60_000]).toEqual([3, true])
    expect((await here.consume('bob', 2)).remainingPoints).toBe(0)
  })

  it('supports penalty, reward, set, get and delete', async () => {
    await using scene = await open()
    const limiter = scene.limiter()
    expect(await limiter.get('ada')).toBeNull()
    expect((await limiter.penalty('ada', 5)).consumedPoints).toBe(5)
    expect((await limiter.reward('ada', 4)).consumedPoints).toBe(1)
    expect(await limiter.get('ada')).toMatchObject({ consumedPoints: 1, remainingPoints: 1 })
    await limiter.set('ada', 2, 3600)
    expect((await limiter.get('ada'))?.msBeforeNext).toBeGreaterThan(3_500_000)
    await refusal(limiter.consume('ada'))
    expect([await limiter.delete('ada'), await limiter.delete('ada')]).toEqual([true, false])
    expect((await limiter.consume('ada')).consumedPoints).toBe(1)
  })

  it('blocks for blockDuration, or indefinitely', async () => {
    await using scene = await open()
    const limiter = scene.limiter(scene.a, { blockDuration: 3600 })
    expect((await refusal(limiter.consume('ada', 3))).msBeforeNext).toBe(3_600_000)
    expect((await refusal(limiter.consume('ada'))).msBeforeNext).toBeGreaterThan(3_500_000)
    await limiter.block('bob', 0)
    expect((await refusal(limiter.consume('bob'))).msBeforeNext).toBe(-1)
    expect((await scene.limiter(scene.a, { duration: 0, keyPrefix: 'ever' }).consume('ada')).msBeforeNext).toBe(-1)
  })

  it('spreads actions evenly', async () => {
    await using scene = await open()
    const limiter = scene.limiter(scene.a, { points: 10, duration: 1, execEvenly: true, execEvenlyMinDelayMs: 50 })
    await limiter.consume('ada')
    const start = performance.now()
    await limiter.consume('ada')
    expect(performance.now() - start).toBeGreaterThan(49)
  })

  it('expires a key after its duration', async () => {
    await using scene = await open()
    const limiter = scene.limiter(scene.a, { duration: 0.2 })
    await limiter.consume('ada', 2)
    await expect.poll(() => limiter.get('ada')).toBeNull()
    expect(await limiter.consume('ada')).toMatchObject({ consumedPoints: 1, isFirstInDuration: true })
  })

  it('rejects with the store error, or falls back to the insurance limiter', async () => {
    await using scene = await open()
    const limiter = scene.limiter()
    const insured = scene.limiter(scene.a, { insuranceLimiter: new RateLimiterMemory({ points: 1, duration: 60 }) })
    await limiter.consume('ada')
    await scene.a.store({ name: 'rate-limiter-flexible' }).close()
    await expect(limiter.consume('ada')).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    expect((await insured.consume('ada')).consumedPoints).toBe(1)
    await refusal(insured.consume('ada'))
  })
})
