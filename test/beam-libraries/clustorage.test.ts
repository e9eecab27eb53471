/** @module-tag long */
import { expect, it } from 'vitest'
import { atom } from '../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'

// Clustorage's README: three nodes, of which `app1` is the loader.
const names = ['app1@127.0.0.1', 'app2@127.0.0.1', 'app3@127.0.0.1']

function storeOf(node: TsunagiNode) {
  return node.store({ loader: 'app1@127.0.0.1', functions: { from: names } })
}

async function demo(cluster: Cluster) {
  const nodes: TsunagiNode[] = []
  for (const alive of ['app1', 'app2', 'app3']) nodes.push(await cluster.start(alive, { connectTo: names }))
  const stores = nodes.map(storeOf)
  await Promise.all(stores.map((store) => store.ready({ nodes: 2, timeout: 30_000 })))
  return { nodes, stores: stores as [(typeof stores)[0], (typeof stores)[0], (typeof stores)[0]] }
}

it('simple key and value data', async () => {
  await using cluster = await Cluster.create()
  const { stores } = await demo(cluster)
  const [app1, app2, app3] = stores
  // Clustorage.get(:hello, fn -> :world end)
  expect(await app2.get('hello', () => atom('world'))).toBe(atom('world'))
  // From then on every node has it, and nobody computes it again. `:"Elixir.Clustorage:hello".get()`
  for (const store of [app1, app3]) {
    expect(await store.get(atom('hello'), () => expect.unreachable())).toBe(atom('world'))
    expect(store.peek('hello')).toBe(atom('world'))
  }
})

it('a loader that omits `loader`, as Clustorage allows, is told to set it', async () => {
  await using cluster = await Cluster.create()
  const app1 = await cluster.start('app1')
  app1.store({ functions: { from: names } })
  storeOf(await cluster.join('app2'))

  const fix = 'Set the same `loader` on every node, including the loader itself'
  await expect
    .poll(() => cluster.lines('warn', 'cannot share this store'), { timeout: 30_000 })
    .toContainEqual(
      expect.stringContaining(`it sets \`loader\` to app1@127.0.0.1, and this node does not set \`loader\`. ${fix}`),
    )
})

it('distributed functions', async () => {
  await using cluster = await Cluster.create()
  const { stores } = await demo(cluster)
  const [app1, app2, app3] = stores
  // Clustorage.call(:sum, [1, 4], fn -> quote do fn(a, b) -> a + b end end end)
  expect(await app3.call('sum', [1, 4], () => (a: number, b: number) => a + b)).toBe(5)
  // `:"Elixir.Clustorage:sum".call([31, 82])`
  for (const store of [app1, app2]) {
    await store.catchUp()
    expect(await store.run('sum', [31, 82])).toBe(113)
    expect(await store.call('sum', [31, 82], () => (a: number, b: number) => a + b)).toBe(113)
  }

  // As in Clustorage, the first definition stays. Unlike there, `call` runs the function that the caller wrote.
  expect(await app2.call('sum', [31, 82], () => (a: number, b: number) => a - b)).toBe(-51)
  for (const store of stores) expect(await store.run('sum', [31, 82])).toBe(113)
})

it('a node that joins later gets the existing values', async () => {
  await using cluster = await Cluster.create()
  const { stores } = await demo(cluster)
  await stores[0].put('hello', 'world')
  await stores[0].define('sum', (a: number, b: number) => a + b)
  const late = storeOf(await cluster.start('app4', { connectTo: names }))
  await late.ready({ nodes: 3, timeout: 30_000 })
  expect(late.peek('hello')).toBe('world')
  expect(await late.run('sum', [1, 4])).toBe(5)
})

it('while the loader is down values are read, and writes are refused instead of lost', async () => {
  await using cluster = await Cluster.create()
  const { nodes, stores } = await demo(cluster)
  const [, app2, app3] = stores
  await app2.put('hello', 'world')
  const gone = new Promise<void>((resolve) => {
    app3.on('loader', (name) => name === undefined && resolve())
  })
  await nodes[0]?.close()
  await gone
  expect(app3.peek('hello')).toBe('world')
  expect(await app3.get('hello', () => expect.unreachable())).toBe('world')
  await expect(app3.put('more', 1, { timeout: 1000 })).rejects.toMatchObject({ code: 'ERR_NO_LOADER' })
  const again = storeOf(await cluster.start('app1', { connectTo: names }))
  await again.ready({ nodes: 2, timeout: 30_000 })
  expect(again.peek('hello')).toBe('world')
  await app3.put('more', 1, { timeout: 30_000 })
  await expect.poll(() => again.peek('more')).toBe(1)
})

it('nil is a value', async () => {
  await using cluster = await Cluster.create()
  const { stores } = await demo(cluster)
  const [app1, app2] = stores
  expect(await app1.get('nothing', () => null)).toBeNull()
  expect(await app2.get('nothing', () => expect.unreachable())).toBeNull()
})
