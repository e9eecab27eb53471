/** @module-tag long */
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
    WAIT,
  )
}

function trafficOf(node: TsunagiNode): number {
  return node.links().reduce((sum, { bytesIn, bytesOut }) => sum + bytesIn + bytesOut, 0)
}

it('a node that has missed more than the log keeps receives only the differences, and its directory has the result', async () => {
  const root = mkdtempSync(join(tmpdir(), 'tsunagi-rejoin-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.join('a'), await cluster.join('b')]
  const open = (node: TsunagiNode) =>
    node.store({ ...options, members: [a.name], directory: join(root, node.name), sync: false })
  const [first, second] = [open(a), open(b)]
  await Promise.all([first.ready({ ...WAIT, nodes: 1 }), second.ready({ ...WAIT, nodes: 1 })])
  await fill(first, 100)
  await vi.waitFor(() => expect(second.status.size).toBe(100), WAIT)

  await b.disconnect(a.name)
  await Promise.all(Array.from({ length: 5000 }, (_, i) => first.put('k0', i, WAIT)))
  // This request also lets the session drop 5,000 outcomes, which a snapshot would carry.
  await first.delete('k1')
  await b.connect(a.name)
  await second.ready(WAIT)
  await second.put('k2', 'later', WAIT)
  expect(trafficOf(b)).toBeLessThan(5 * VALUE.length)

  await b.close()
  const again = await cluster.join('b', { connectTo: a.name })
  const reopened = open(again)
  await reopened.ready(WAIT)
  expect(['k0', 'k1', 'k2', 'k3'].map((key) => reopened.peek(key))).toEqual([4999, undefined, 'later', VALUE])
})
