import { afterAll, expect, it } from 'vitest'
import { atom, tuple } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

const cluster = await startCluster(1)
const [node] = cluster.nodes
const store = node.store()
await store.ready()
afterAll(() => cluster.close())

const start = () => ({ handleCall: () => 1 })
const soon = Date.now() + 60_000

it.each([
  ['a default value for get', (it) => it.get('k', []), '?? fallback'],
  ['a number as a default for get', (it) => it.get('k', 0), '?? fallback'],
  ['null as a default for getMany', (it) => it.getMany(['k'], null), '?? fallback'],
  ['a promise for get', (it) => it.get('k', Promise.resolve(1)), 'get(key, () => load())'],
  ['two objects of options for get', (it) => it.get('k', {}, { consistent: true }), 'one object'],
  ['options for peek', (it) => it.peek('k', { consistent: true }), 'use get()'],
  ['options for has', (it) => it.has('k', { consistent: true }), 'use getEntry()'],
  ['a default value for entry', (it) => it.entry('k', 0), '?? fallback'],
  ['a second key for delete', (it) => it.delete('k', 'other'), 'deleteMany'],
  ['a key in both lists of write', (it) => it.write({ delete: ['k'], put: [['k', 2]] }), 'List it once'],
  ['a list as the key of put', (it) => it.put(['k'], 2), "parts.join('.')"],
  ['a list as the key of delete', (it) => it.delete(['k', 'other']), 'deleteMany'],
  ['a list as the key of watch', (it) => it.watch(['k']), "parts.join('.')"],
  ['an undefined version for put', (it) => it.put('k', 2, { expected: undefined }), "?? 'absent'"],
  ['an undefined version for delete', (it) => it.delete('k', { expected: undefined }), 'unconditional'],
  ['an undefined fence', (it) => it.update('k', () => 2, { fence: undefined }), 'unconditional'],
  ['a ttl of 0 for put', (it) => it.put('k', 2, { ttl: 0 }), 'Infinity'],
  ['a ttl of 0 for an ephemeral value', (it) => it.put('k', 2, { ttl: 0, ephemeral: true }), 'Infinity'],
  ['a ttl of 0 for one entry', (it) => it.putMany([['k', 2, { ttl: 0 }]]), 'Infinity'],
  ['a ttl of 0 for increment', (it) => it.increment('k', 1, { ttl: 0 }), 'Infinity'],
  ['a ttl of 0 for a computed value', (it) => it.get('new', expect.unreachable, { ttl: 0 }), 'Infinity'],
  ['a timestamp as the ttl of put', (it) => it.put('k', 2, { ttl: soon }), 'Date.now()'],
  ['a timestamp as the ttl of update', (it) => it.update('k', () => 2, { ttl: soon }), 'Date.now()'],
  ['a timestamp for expire', (it) => it.expire('k', soon), 'Date.now()'],
  ['a timestamp as stale', (it) => it.put('k', 2, { ttl: 1000, stale: soon }), 'Date.now()'],
  ['a timestamp as the default stale', () => node.store({ name: 'other', stale: soon }), 'Date.now()'],
  ['a second name for namespace', (it) => it.namespace('tenant', 'acme'), 'namespace(a).namespace(b)'],
  ['options for namespace', (it) => it.namespace('codes', { ttl: 1 }), 'each write'],
  ['a prefix for findKeys', () => store.findKeys({ prefix: 'tmp:' }), 'no such option'],
  ['a string as the limit of findKeys', () => store.findKeys({ limit: '5' }), 'limit'],
  ['a default ttl of 0', () => node.store({ name: 'other', ttl: 0 }), 'Infinity'],
  ['options for singleton', () => store.singleton('s', start, { gracePeriod: 1 }), '{ gracePeriod }'],
  ['options for service', () => store.service('s', start, { timeout: 1 }), 'to call()'],
  ['options for node.service', () => node.service('s', { timeout: 1 }), 'each call()'],
])('refuses %s, names the fix and changes nothing', async (_, call, fix) => {
  for (const values of [store, store.namespace('inner')]) {
    const version = await values.put('k', 1)
    const error = { code: 'ERR_INVALID_OPTION', message: expect.stringContaining(fix) }
    await expect(async () => call(values)).rejects.toMatchObject(error)
    expect(values.entry('k')).toMatchObject({ value: 1, version })
  }
})

it('refuses the same mistakes in requests from Elixir', async () => {
  const put = (key, ...options) => node.call(store.name, tuple(atom('put'), key, 2, options))
  await store.put('k', 1)
  for (const reply of [
    await put(['k']),
    await put('k', tuple(atom('ttl'), 0)),
    await put('k', tuple(atom('expected'), null)),
    await put('k', tuple(atom('expected'), undefined)),
  ]) {
    expect(reply).toEqual(tuple(atom('error'), tuple(atom('ERR_INVALID_OPTION'), expect.any(String))))
  }
  expect(store.peek('k')).toBe(1)
})

it('accepts the forms that mean what they say', async () => {
  await store.put('k', 1, { ttl: 0, stale: 60_000 })
  expect(['k', 'missing'].map(store.peek, store)).toEqual([1, undefined])
  await store.put('k', 1, { ttl: Number.MAX_SAFE_INTEGER })
  expect(store.entry('k').expiresAt).toBeUndefined()
  expect([await store.expire('k', 0), store.has('k')]).toEqual([true, false])
})
