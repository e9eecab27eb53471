/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { FUNCTION_PREFIX } from '../../../src/store/engine/function-keys.ts'
import { definitionTerm } from '../../../src/store/functions/definition.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { clusterOf } from '../../calls/support.ts'
import { Cluster, errorOf, type Member } from './support.ts'

const everyone = { from: ['a@host', 'b@host'] }

function two(): { cluster: Cluster; a: Member; b: Member } {
  const cluster = new Cluster()
  return { cluster, a: cluster.join('a@host', everyone), b: cluster.join('b@host', everyone) }
}

it('only definitions under their own names are admitted', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  await b.functions.define('f', '() => 1')
  const value = cluster.log[0]
  await expect(a.functions.admitWrite({ kind: 'put', key: `${FUNCTION_PREFIX}f`, value }, 'b@host')).resolves.toBe(
    undefined,
  )
  for (const put of [
    { key: `${FUNCTION_PREFIX}g`, value },
    { key: `${FUNCTION_PREFIX}f`, value: 'f' },
    { key: `${FUNCTION_PREFIX}f`, value: [] },
  ]) {
    expect(await errorOf(() => a.functions.admitWrite({ kind: 'put', ...put }, 'b@host'))).toMatchObject({
      code: 'ERR_FUNCTION_REFUSED',
    })
  }
})

it('an invalid definition removes the function, and is logged', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  await a.functions.define('f', '() => 1')
  await cluster.order(b, `${FUNCTION_PREFIX}f`, 'not a function')
  expect(b.functions.has('f')).toBe(false)
  expect(b.warnings).toEqual(['the function "f", received from a@host, is not a valid definition'])
})

it('changes of other keys are not handled', async () => {
  const { cluster, a } = two()
  await using _ = cluster
  expect(() => a.apply('f', undefined, 'a@host')).toThrow(/does not belong to a function/)
})

it('functions that the engine already has are installed, if their submitter is listed', async () => {
  const { cluster, a } = two()
  await using _ = cluster
  await a.functions.define('f', '() => 1')
  const restarted = new Cluster()
  await using _restarted = restarted
  const [key, entry] = [...a.entries][0]!
  for (const [name, options] of [
    ['b@host', everyone],
    ['c@host', { from: ['b@host'] }],
  ] as const) {
    const member = restarted.join(name, options)
    member.entries.set(key, entry)
    member.functions.attach({ entries: () => member.entries } as never)
  }
  const [trusting, strict] = restarted.members
  expect(await trusting!.functions.run('f', [])).toBe(1)
  expect(await errorOf(() => strict!.functions.run('f', []))).toMatchObject({ code: 'ERR_FUNCTION_REFUSED' })
})

it('the highest of several concurrent versions wins, whichever node defines it', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  const versions = [3, 1, 5, 2, 4]
  const outcomes = await Promise.allSettled(
    versions.map((version, i) => (i % 2 === 0 ? a : b).functions.define('f', { source: `() => ${version}`, version })),
  )
  expect(outcomes[versions.indexOf(5)]?.status).toBe('fulfilled')
  for (const outcome of outcomes) {
    if (outcome.status === 'rejected') expect(outcome.reason).toMatchObject({ code: 'ERR_FUNCTION_REFUSED' })
  }
  for (const { functions } of cluster.members) expect(await functions.run('f', [])).toBe(5)
})

it('a node that lags behind waits for the function that another node has defined', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  const { promise, resolve } = deferred()
  b.lag = promise
  await a.functions.define('f', { source: '() => "of a"', version: 1 })
  const called = b.functions.call('f', [], () => '() => "of b"')
  const defined = b.functions.define('f', { source: '() => 2', version: 2 })
  // By now, the loader has rejected both definitions, because the function exists.
  await new Promise(setImmediate)
  resolve(undefined)
  expect(await called).toBe('of b')
  expect(await defined).toMatchObject({ version: 2 })
  expect(await a.functions.run('f', [])).toBe(2)
})

it('a node that never receives the function rejects after its timeout', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  b.lag = new Promise(() => {})
  await a.functions.define('f', '() => 1')
  const call = errorOf(() => b.functions.call('f', [], () => '() => 2', { timeout: 100 }))
  await expect.poll(() => b.clock.pending).toBe(1)
  b.clock.advance(100)
  expect(await call).toMatchObject({ code: 'ERR_TIMEOUT' })
})

it('a definition that the loader refuses rejects with ERR_FUNCTION_REFUSED', async () => {
  const cluster = new Cluster()
  await using _ = cluster
  cluster.join('a@host', { from: [] })
  const b = cluster.join('b@host', everyone)
  const error = await errorOf(() => b.functions.define('f', '() => 1'))
  expect(error).toMatchObject({ code: 'ERR_FUNCTION_REFUSED', function: 'f', cause: { code: 'ERR_STORE_REFUSED' } })
  expect(definitionTerm({ name: 'f', hash: 'h', source: 's', version: 1, submitter: 'b@host' })).toHaveLength(5)
})

const gross = (net) => net + 21

it.each([
  ['a function', () => (net) => net + 21],
  ['a source', () => '(net) => net + 21'],
  ['a function from elsewhere', async () => gross],
])('a call that passes %s runs that code, and leaves the shared definition alone', async (_title, make) => {
  const { cluster, a, b } = two()
  await using _ = cluster
  const old = () => (net) => net + 19
  await a.functions.call('gross', [100], old)
  for (const { functions } of [a, b]) {
    for (const options of [{}, { isolate: 'worker' }]) {
      expect(await functions.call('gross', [100], make, options)).toBe(121)
      expect(await functions.call('gross', [100], old, options)).toBe(119)
    }
    expect(await functions.run('gross', [100])).toBe(119)
  }
})

it('a wrapper runs the function that each of its callers passes', async () => {
  const { cluster, a } = two()
  await using _ = cluster
  const run = (fn) => a.functions.call('job', [3], () => fn)
  expect([await run((n) => n + 1), await run((n) => n * 2), await run((n) => n + 1)]).toEqual([4, 6, 4])
})

it('a factory that has failed is called again', async () => {
  const { cluster, a } = two()
  await using _ = cluster
  const sources = ['not a function', '() => 1', '() => 1']
  const call = () => a.functions.call('f', [], () => sources.shift())
  await expect(call()).rejects.toMatchObject({ code: 'ERR_FUNCTION_SOURCE' })
  expect([await call(), await call()]).toEqual([1, 1])
})

it('a loader without functions is named in the error', async () => {
  await using cluster = new Cluster()
  cluster.join('web@host', undefined)
  const defined = cluster.join('a@host', everyone).functions.define('f', '() => 1')
  await expect(defined).rejects.toThrow(/off on web@host: open the store with `functions.from`/)
})

it('a definition that an unlisted loader has relayed runs only for a caller with the same code', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  await a.functions.define('f', () => 1)
  for (let i = 0; i < 2; i++) b.apply(`${FUNCTION_PREFIX}f`, b.entries.get(`${FUNCTION_PREFIX}f`), 'script@host')
  expect(b.warnings).toHaveLength(1)
  await expect(b.functions.run('f', [])).rejects.toThrow(/script@host.*relayed it.*`define`/)
  expect(await b.functions.call('f', [], () => () => 1)).toBe(1)
})

it('defining the current version again writes nothing', async () => {
  const { cluster, a, b } = two()
  await using _ = cluster
  for (const { functions } of [a, b, a]) await functions.define('f', { source: '() => 1', version: 1 })
  expect(cluster.log).toHaveLength(1)
})

it('defines a function on its first call without catching up, unless the store is on a server', async () => {
  const [node] = (await clusterOf(1)).nodes
  const store = node.store({ functions: { from: [node.name] } })
  await store.ready()
  using catchUp = vi.spyOn(storeInternals(store).core.engine, 'catchUp')

  expect(await store.functions.call('sum', [1, 2], () => '(a, b) => a + b')).toBe(3)
  expect(catchUp).not.toHaveBeenCalled()
})
