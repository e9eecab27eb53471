/** @module-tag long */
import { expect, it } from 'vitest'
import { StoreNodes, type StoreScene } from './store-nodes.ts'

const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']

/** Performs every kind of write, each with its default timeout. */
async function write({ store }: StoreScene): Promise<unknown[]> {
  return Promise.all([
    store.put('put', 1).then(() => 'put'),
    store.delete('deleted'),
    store.increment('incremented'),
    store.update<number>('updated', (n = 0) => n + 1).then(({ value }) => value),
    store.get('computed', () => 'computed'),
    store.lock('lock', () => 'locked'),
    store.lock('free', () => 'asked once', { timeout: 0 }),
    store.define('sum', '(a, b) => a + b').then(({ name }) => name),
    store.ready().then(() => 'ready'),
  ])
}

it.each([
  ['with members', { members: names }],
  ['with automatic voters', {}],
])('writes issued while the loader is hung wait for the next loader, %s', async (_title, options) => {
  const functions = { from: names }
  await using nodes = await StoreNodes.start(
    names.map((name) => ({ name })),
    { ...options, functions, heartbeat: 200, lease: 2000 },
  )
  const loader = await nodes.all[0]?.run(({ store }) => store.status.loader)
  const [writer] = nodes.all.filter(({ name }) => name !== loader)
  await writer?.run(async ({ store }) => void (await store.put('deleted', 1)))
  nodes.all.find(({ name }) => name === loader)?.process.kill('SIGSTOP')
  expect(await writer?.run(write)).toEqual([...['put', true, 1, 1, 'computed', 'locked', 'asked once', 'sum', 'ready']])
})
