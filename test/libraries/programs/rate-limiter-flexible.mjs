// Two nodes count together, and a key that had too much is blocked on both.
import assert from 'node:assert/strict'
import { RateLimiterMemory } from 'rate-limiter-flexible'
import { RateLimiterTsunagi } from 'tsunagi/rate-limiter-flexible'
import { a, b } from './nodes.mjs'

const insuranceLimiter = new RateLimiterMemory({ points: 1, duration: 60 })
const [one, two] = [a, b].map(
  (storeClient) =>
    new RateLimiterTsunagi({ storeClient, points: 2, duration: 60, blockDuration: 3600, insuranceLimiter }),
)
assert.equal((await one.consume('ada')).remainingPoints, 1)
assert.equal((await two.consume('ada')).remainingPoints, 0)
const refusal = (limiter) => limiter.consume('ada').then(assert.fail, ({ msBeforeNext }) => msBeforeNext > 3_500_000)
assert.deepEqual([await refusal(one), await refusal(two)], [true, true])
assert.equal(await two.delete('ada'), true)
// Another node's `get` can lag, but its counts are exact.
assert.equal(await two.get('ada'), null)
assert.equal((await one.consume('ada')).remainingPoints, 1)
process.exit()
