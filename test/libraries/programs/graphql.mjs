// An event that is published on one node reaches a subscription of the other.
import assert from 'node:assert/strict'
import { buildSchema, parse, subscribe } from 'graphql'
import { TsunagiPubSub } from 'tsunagi/graphql'
import { a, b } from './nodes.mjs'

const [here, there] = [a, b].map((node) => new TsunagiPubSub(node))
const schema = buildSchema('type Query { ok: Boolean } type Subscription { posted: String }')
// Version 2 calls it `asyncIterator`.
const posted = () => (there.asyncIterableIterator ?? there.asyncIterator).call(there, 'POSTED')
const events = await subscribe({ schema, document: parse('subscription { posted }'), rootValue: { posted } })
const first = events.next()
await new Promise((resolve) => setTimeout(resolve, 200))
await here.publish('POSTED', { posted: 'hello' })
assert.equal((await first).value.data.posted, 'hello')
await events.return()
process.exit()
