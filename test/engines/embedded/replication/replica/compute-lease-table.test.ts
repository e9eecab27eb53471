import { expect, it } from 'vitest'
import { CLEAR_MARKER, NO_VERSION } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { LeaseRequest } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { ComputeLeaseTable } from '../../../../../src/engines/embedded/replication/replica/compute-leases.ts'
import type { Version } from '../../../../../src/store/engine/version.ts'
import { at, put } from '../peer-messages.ts'

/** A lease table for the key `k`. Each node's request has the number 1. */
function setUp(isOpen = true) {
  const key: { version?: Version } = {}
  const replies: string[] = []
  const table = new ComputeLeaseTable(
    10,
    () => key.version,
    (node, message) => {
      replies.push(`${node} ${message.kind === 'lease-answer' ? message.answer.kind : message.kind}`)
    },
  )
  if (isOpen) table.open(0)

  const ask = (node: string, more: Partial<LeaseRequest> = {}) =>
    table.request(
      node,
      { kind: 'lease-request', request: 1, key: 'k', hold: 100, newerThan: undefined, wait: true, ...more },
      0,
    )
  return { table, key, ask, told: () => replies.splice(0) }
}

it('grants nothing before it is opened, and then answers the requests that are still wanted, in order', () => {
  const { table, ask, told } = setUp(false)
  for (const node of ['a', 'b', 'c', 'd']) ask(node, { wait: false })
  table.nodeDown('a', 0)
  table.end('b', 1, undefined, 0)
  expect(told()).toEqual([])
  table.open(0)
  expect(told()).toEqual(['c granted', 'd held'])
})

it('answers with the current value only if that is newer than the one which the node has', () => {
  const { key, ask, told } = setUp()
  key.version = at('1a:5')
  ask('a', { newerThan: at('1a:4') })
  ask('b', { newerThan: at('1a:5') })
  expect(told()).toEqual(['a value', 'b granted'])
})

it('a lease is held only by its holder, for its key, until it expires', () => {
  const { table, ask } = setUp()
  for (const node of ['a', 'b']) ask(node)
  const holders = () => ['a', 'b', 'c'].filter((node) => table.isHeld(node, 1, 'k'))
  expect([holders(), table.isHeld('a', 1, 'other')]).toEqual([['a'], false])
  table.tick(100)
  expect(holders()).toEqual(['b'])
})

it('waiters are answered when the computed value is applied, and not by an earlier write or the timeout', () => {
  const { table, key, ask, told } = setUp()
  for (const node of ['a', 'b']) ask(node)
  table.completed('a', 1, at('1a:5'))
  key.version = at('1a:4')
  table.applied('k', key.version, 0)
  table.tick(100)
  expect(told()).toEqual(['a granted'])

  key.version = at('1a:5')
  table.applied('k', key.version, 100)
  expect([told(), table.isEmpty]).toEqual([['b value'], true])
})

it('when a lease is released, a waiter gets the value that was written meanwhile, unless it has that value', () => {
  const { table, key, ask, told } = setUp()
  for (const node of ['a', 'b']) ask(node)
  ask('c', { newerThan: at('1a:5') })
  key.version = at('1a:5')
  table.end('a', 1, undefined, 0)
  expect(told()).toEqual(['a granted', 'b value', 'c granted'])
})

it.each([
  ['k', NO_VERSION],
  [CLEAR_MARKER, NO_VERSION],
  ['other', undefined],
  [`${CLEAR_MARKER}other:`, undefined],
])('a deletion of %j voids the computed value only if it covers the key', (deleted, expected) => {
  const { table, ask } = setUp()
  ask('a')
  table.screen('b', undefined, put(deleted, { bytes: undefined }))
  expect(table.screen('a', 1, put('k'))).toEqual(put('k', { expected }))
})

it('a failure from before a deletion is not passed on to the waiters', () => {
  const { table, ask, told } = setUp()
  for (const node of ['a', 'b']) ask(node)
  table.screen('b', undefined, put('k', { bytes: undefined }))
  table.end('a', 1, 'no such row', 0)
  expect(told()).toEqual(['a granted', 'b granted'])
})

it('when a value is applied, every waiter that accepts it is answered, even behind one that needs a newer value', () => {
  const { table, key, ask, told } = setUp()
  ask('a')
  ask('b', { newerThan: at('1a:5') })
  ask('c')
  table.completed('a', 1, at('1a:5'))
  key.version = at('1a:5')
  table.applied('k', key.version, 0)
  expect(told()).toEqual(['a granted', 'c value', 'b granted'])
})

it('when the computed value was refused, the next waiter computes it', () => {
  const { table, ask, told } = setUp()
  for (const node of ['a', 'b']) ask(node)
  table.completed('a', 1, at('1a:5'))
  table.screen('b', undefined, put('k', { bytes: undefined }))
  table.applied('k', at('1a:5'), 0)
  expect(told()).toEqual(['a granted', 'b granted'])
})

it('neither a waiter nor a stranger can complete a lease, and a request that has ended can be ended again', () => {
  const { table, ask, told } = setUp()
  for (const node of ['a', 'b']) ask(node)
  for (const node of ['b', 'c']) table.completed(node, 1, at('1a:5'))
  table.end('c', 1, 'failed', 0)
  expect([told(), table.isHeld('a', 1, 'k')]).toEqual([['a granted'], true])
})

it.each([true, false])(
  "a repeated request is ignored, and one beyond a node's limit is refused (open: %s)",
  (isOpen) => {
    const { table, ask, told } = setUp(isOpen)
    ask('a', { key: 'k1' })
    for (let request = 1; request <= 11; request++) ask('a', { request, key: `k${request}` })
    table.open(0)
    expect(told().sort()).toEqual([...new Array(10).fill('a granted'), 'a refused'])
    table.end('a', 1, undefined, 0)
    ask('b', { key: 'k1' })
    expect(told()).toEqual(['b granted'])
  },
)

it('an expiry does not void a computed value', () => {
  const { table, ask } = setUp()
  ask('a')
  table.screen('b', undefined, { kind: 'expire', expired: [{ key: 'k', version: at('1a:1') }] })
  expect(table.screen('a', 1, put('k'))).toEqual(put('k'))
})

it('a deletion voids a computed value wherever it is in a batch', () => {
  const { table, ask } = setUp()
  ask('a')
  const batch = [put('other'), put('another', { bytes: undefined }), put('k', { bytes: undefined })]
  table.screen('b', undefined, { kind: 'write', writes: batch.flatMap((it) => (it.kind === 'write' ? it.writes : [])) })
  expect(table.screen('a', 1, put('k'))).toEqual(put('k', { expected: NO_VERSION }))
})
