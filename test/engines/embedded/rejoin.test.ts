import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Store } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'

const VALUE = 'x'.repeat(10_000)
const WAIT = { timeout: 30_000 }
const options = { heartbeat: 100, lease: 5000 }

async function fill(store: Store, count: number): Promise<void> {
  await store.putMany(
    Array.from({ length: count }, (_, i) => [`k${i}`, VALUE]),
    { ...WAIT, durability: 'all' },
  )
}

function trafficOf(node: TsunagiNode): number {
  return node.links().reduce((sum, { bytesIn, bytesOut }) => sum + bytesIn + bytesOut, 0)
}

it('a node that merges after a partition exchanges only the differences, and its directory has the result', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-rejoin-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.join('a'), await cluster.join('b')]
  const loader = [a.name, b.name]
  const [first, second] = [a.store({ ...options, loader }), b.store({ ...options, loader, directory, sync: false })]
  await Promise.all([first.ready({ ...WAIT, nodes: 1 }), second.ready({ ...WAIT, nodes: 1 })])
  await fill(first, 100)
  const conflicts: string[] = []
  second.on('conflict', ({ key }) => conflicts.push(key))

  await b.disconnect(a.name)
  await vi.waitFor(() => expect(second.status.loader).toBe(b.name), WAIT)
  await Promise.all([first.put('k0', 'a'), first.delete('k1'), second.put('k0', 'b'), second.delete('k2')])
  await b.connect(a.name)
  await vi.waitFor(() => expect(conflicts).toEqual(['k0']), WAIT)

  expect(trafficOf(b)).toBeLessThan(5 * VALUE.length)
  await second.put('k3', 'later', { ...WAIT, durability: 'all' })
  await b.close()
  const reopened = (await cluster.start('c')).store({ ...options, directory })
  await reopened.ready(WAIT)
  for (const store of [first, reopened]) {
    expect(['k0', 'k1', 'k2', 'k3', 'k4'].map((key) => store.peek(key))).toEqual([
      'a',
      undefined,
      undefined,
      'later',
      VALUE,
    ])
  }
})

it('the loader logs why it transfers all of a large store', async () => {
  // A join is repeated after a heartbeat without a reply, and each one is logged, so this keeps the default heartbeat.
  const large = { name: 'large' }
  await using cluster = await Cluster.create()
  const first = (await cluster.join('a')).store(large)
  await fill(first, 1000)

  await (await cluster.join('b')).store(large).ready(WAIT)

  expect(cluster.lines('info', 'sends all')).toEqual([
    'store large sends all of its 10 MiB to b@127.0.0.1, because that node has no data',
  ])
})
