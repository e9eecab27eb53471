/** @module-tag long */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logger.ts'
import { mesh } from '../../../../src/store/index.ts'
import { startCluster } from '../../../../src/testing/cluster.ts'
import { openFounder } from './founder.ts'

const SLOW = { timeout: 10_000 }
const QUIET = { logger: silentLogger }
const founds = (founder) => expect.poll(() => founder.hasFounded, SLOW).toBe(true)

async function isBlocked(founder, cause) {
  await expect.poll(() => founder.problem ?? '', SLOW).toMatch(cause)
  expect(founder.problem).toContain('`tsunagi store recover NODE`')
  expect(founder.hasFounded).toBe(false)
}

function directoryWithData() {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-founding-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  mkdirSync(join(directory, 'orders/process-2'), { recursive: true })
  writeFileSync(join(directory, 'orders/process-2/1.log'), 'data')
  return directory
}

const server = { ...mesh(), name: 'redis', isEmbedded: false }

describe('founding', () => {
  test('a lone node founds in its first update', async () => {
    await using cluster = await startCluster(1, QUIET)
    expect(openFounder(cluster.nodes[0]).hasFounded).toBe(true)
  })

  test('only one of several nodes founds, and the others wait for it', async () => {
    await using cluster = await startCluster(4, QUIET)
    const founders = cluster.nodes.slice(1).map((node) => openFounder(node))
    expect(founders.map(({ problem }) => problem)).toEqual([undefined, undefined, undefined])
    await founds(founders[0])
    await expect.poll(() => founders[2].problem ?? '', SLOW).toContain('node2@127.0.0.1')
    expect(founders[2].problem).not.toContain('recover')
    expect(founders[1].hasFounded).toBe(false)

    founders[0].close()
    await expect.poll(() => founders.slice(1).filter((it) => it.hasFounded).length, SLOW).toBe(1)
  })

  test('a node that has joined the store backs nobody', async () => {
    await using cluster = await startCluster(2, QUIET)
    openFounder(cluster.nodes[0], { state: 'founded' })
    await isBlocked(openFounder(cluster.nodes[1]), /node1@127.0.0.1 already has the store/)
  })

  test('a node with an obstacle backs nobody, and does not found', async () => {
    await using cluster = await startCluster(2, QUIET)
    const first = openFounder(cluster.nodes[0], { obstacle: 'process-2 has data' })
    await isBlocked(openFounder(cluster.nodes[1]), /node1@127.0.0.1 may have the store's data: process-2 has data/)
    await expect.poll(() => first.problem, SLOW).toBe('it cannot be created: process-2 has data')
    expect(first.hasFounded).toBe(false)
  })

  test('a frozen peer blocks founding until it resumes', async () => {
    await using cluster = await startCluster(2, QUIET)
    cluster.pause(cluster.nodes[0])
    const founder = openFounder(cluster.nodes[1])
    await isBlocked(founder, /node1@127.0.0.1 has not answered/)
    cluster.resume(cluster.nodes[0])
    await founds(founder)
    expect(founder.problem).toBeUndefined()
  })

  test('a partition does not release a backer, but the end of the founder does', async () => {
    await using cluster = await startCluster(3, QUIET)
    const [a, , c] = cluster.nodes
    await founds(openFounder(a))
    cluster.partition([a])
    const second = openFounder(c)
    await isBlocked(second, /node1@127.0.0.1/)
    await cluster.stop(a)
    await founds(second)
  })

  test('a backer learns after a partition that the founder has closed the store', async () => {
    await using cluster = await startCluster(2, QUIET)
    const [a, b] = cluster.nodes
    const first = openFounder(a)
    await founds(first)
    cluster.partition([a])
    await expect.poll(() => a.nodes()).toEqual([])
    first.close()
    await cluster.heal()
    await founds(openFounder(b))
  })

  test('all members must be connected', async () => {
    await using cluster = await startCluster(2, QUIET)
    const founder = openFounder(cluster.nodes[0], { members: [1, 2, 3].map((i) => `node${i}@127.0.0.1`) })
    await isBlocked(founder, /not connected to node3@127.0.0.1/)
    await cluster.add()
    await founds(founder)
  })

  test('a node whose stores default to a server does not back a node that lacks the setting', async () => {
    await using cluster = await startCluster(1, QUIET)
    await cluster.add({ stores: { engine: server } })
    await isBlocked(openFounder(cluster.nodes[0]), /node2@127.0.0.1 keeps the store on the redis engine.*TSUNAGI_STORE/)
  })

  test('a node does not back a store whose data it has not opened', async () => {
    await using cluster = await startCluster(1, QUIET)
    const directory = directoryWithData()
    await cluster.add({ stores: { directory } })
    await isBlocked(openFounder(cluster.nodes[0]), /node2@127.0.0.1 has the store's data in .*orders/)
    await founds(openFounder(cluster.nodes[0], { name: 'other' }))
  })

  test('a node backs a candidate that sees the same data', async () => {
    await using cluster = await startCluster(2, { ...QUIET, stores: { directory: directoryWithData() } })
    await founds(openFounder(cluster.nodes[0]))
  })
})
