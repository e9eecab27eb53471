// A cache on one node has what was written on the other, in its namespace, until it expires.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import * as keyv from 'keyv'
import { KeyvTsunagi } from 'tsunagi/keyv'
import { a, b } from './nodes.mjs'

const Keyv = keyv.Keyv ?? keyv.default
const [one, two] = [a, b].map((node) => new Keyv({ store: new KeyvTsunagi(node), namespace: 'shop' }))
const other = new Keyv({ store: new KeyvTsunagi(a), namespace: 'other' })
await one.set('rates', { eur: 1.08 })
assert.deepEqual(await two.get('rates'), { eur: 1.08 })
assert.equal(await other.get('rates'), undefined)
await two.set('short', 1, 500)
assert.equal(await one.get('short'), 1)
await sleep(700)
assert.equal(await one.get('short'), undefined)
const found = []
for await (const [key] of two.iterator()) found.push(key)
assert.deepEqual(found, ['rates'])
await other.set('rates', 2)
await two.clear()
assert.deepEqual([await one.get('rates'), await other.get('rates')], [undefined, 2])
process.exit()
