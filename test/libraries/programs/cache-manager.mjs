// A value is computed on one node, and cached on the other.
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { createCache } from 'cache-manager'
import { KeyvTsunagi } from 'tsunagi/keyv'
import { a, b } from './nodes.mjs'

// Another version may be installed beside it.
const { Keyv } = createRequire(createRequire(import.meta.url).resolve('cache-manager'))('keyv')
const [one, two] = [a, b].map((node) => createCache({ stores: [new Keyv({ store: new KeyvTsunagi(node) })] }))
assert.equal(await one.wrap('rates', () => 1.08, 60_000), 1.08)
assert.equal(await two.wrap('rates', () => assert.fail('it was computed again'), 60_000), 1.08)
await two.del('rates')
assert.equal((await one.get('rates')) ?? undefined, undefined)
process.exit()
