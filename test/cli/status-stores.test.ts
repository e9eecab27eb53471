/** @module-tag long */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { openObservatory } from '../../src/observe/index.ts'
import { Cluster } from '../support/cluster.ts'
import { runCommand } from './support.ts'

let cluster: Cluster
let root: string

beforeEach(async () => {
  cluster = await Cluster.create()
  root = mkdtempSync(join(tmpdir(), 'tsunagi-status-'))
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(root, { recursive: true, force: true })
})

async function start(name, ...peers) {
  const node = await cluster.start(name, { connectTo: peers.map((peer) => `${peer}@127.0.0.1`) })
  return { node, store: node.store({ directory: join(root, name) }) }
}

const status = (node, ...args) => runCommand(['status', node.name, '--timeout', '30000', ...args], cluster)

/** Checks that the dashboard and the command have the problem, and returns it. */
async function expectProblem(node, expected) {
  const observatory = openObservatory(node)
  const stop = observatory.follow(() => {}, ['overview'])
  const problem = expect.objectContaining({ level: 'alarm', item: 'tsunagi_store', ...expected })
  await expect.poll(() => observatory.section('overview').verdict.problems, { timeout: 40_000 }).toContainEqual(problem)
  stop()

  const { code, text } = await status(node, '--json')
  const { problems } = JSON.parse(text)
  expect([code, problems]).toEqual([1, expect.arrayContaining([problem])])
  return problems.find(({ kind }) => kind === expected.kind)
}

it('names the missing voter of a store without a quorum, and a command that recovers it', async () => {
  const a = await start('a')
  await a.store.put('key', 1)
  const b = await start('b', 'a')
  await b.store.ready()
  await a.node.leave()
  await b.node.leave()

  const { node, store } = await start('a')
  const { command } = await expectProblem(node, {
    kind: 'store',
    text: 'store tsunagi_store is not accepting writes: there is no quorum without b@127.0.0.1',
    advice: 'Start them with their directories. If they are gone for good, run `tsunagi store recover NODE`.',
    command: 'tsunagi store recover a@127.0.0.1',
  })

  const { code, text } = await runCommand([...command.split(' ').slice(1), '--yes'], cluster)
  expect(code, text).toBe(0)
  expect(await store.get('key', { consistent: true })).toBe(1)
  expect(await status(node)).toMatchObject({ code: 0 })
}, 120_000)

it('does not take the holder of a service from a store without a quorum', async () => {
  const a = await start('a')
  a.store.service('stock', () => ({ handleCall: () => 1 }))
  await a.node.service('stock').call({})
  const b = await start('b', 'a')
  await b.store.ready()
  await a.store.put('key', 1, { durability: 'all' })
  // The copy is what a crash would leave.
  cpSync(join(root, 'a'), join(root, 'restarted'), { recursive: true, filter: (path) => !path.includes('lock') })
  await Promise.all([a.node.close(), b.node.close()])

  const { node } = await start('restarted')
  const { problems, services } = JSON.parse((await status(node, '--json')).text)
  expect([problems[0]?.kind, services]).toEqual(['store', []])
}, 120_000)

it('names the node that keeps a store from being founded', async () => {
  await cluster.start('other', { cookie: 'another' })
  const { node } = await start('a', 'other')
  await expectProblem(node, {
    kind: 'store',
    reason: expect.stringMatching(/^it cannot be created, because another node may have it: .*other@127.0.0.1/),
    advice: expect.stringMatching(/repair the connection.*gone for good, run `tsunagi store recover NODE` once\.$/),
  })
}, 120_000)

it('names a split copy and its directory, and does not blame the store of the other node', async () => {
  const a = await start('a')
  await a.store.put('first', 1)
  const b = await start('b')
  await b.store.put('second', 2)
  await b.node.connect(a.node.name)

  const { advice } = await expectProblem(a.node, {
    kind: 'split-copy',
    what: 'store tsunagi_store on b is split',
    reason: expect.stringContaining('a@127.0.0.1'),
    nodes: [b.node.name],
    advice: expect.stringMatching(/tsunagi store export file:.*tsunagi store import file:.* FILE`/),
  })
  expect(advice).toContain(`move ${join(root, 'b')}`)

  const { text } = await status(b.node)
  expect(text).toContain(advice)
  expect(text).not.toContain('is not accepting writes')
}, 120_000)

it('lists the voters, and leads with a lost quorum, which one command repairs in every store', async () => {
  const members = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)
  const nodes = await Promise.all(['a', 'b', 'c'].map((name) => cluster.start(name, { connectTo: members })))
  const names = ['bullmq', 'tsunagi_store']
  const stores = nodes.flatMap((node) =>
    names.map((name) => node.store({ name, members, directory: join(root, node.name, name) })),
  )
  await Promise.all(stores.map((store) => store.put('key', 1, { durability: 'all', timeout: 30_000 })))

  const [a, b, c] = nodes
  stores[0].service('stock', (state) => ({ handleCall: () => void state.set('tea', 1) }))
  await a.service('stock').call({})
  expect((await status(a)).text).toContain(
    `bullmq, tsunagi_store: 3 voters on 1 machine, does not survive losing one machine\n    ${members.join(', ')}`,
  )

  await Promise.all([b.close(), c.close()])
  const { problems, quorums, text } = JSON.parse((await status(a, '--json')).text)
  expect(text).toMatch(/^2 stores are not accepting writes: bullmq, tsunagi_store \(there is no quorum without b@.*c@/)
  expect(quorums[0].voters.map(({ isConnected }) => isConnected)).toEqual([true, false, false])
  expect((await runCommand(['store', 'list', a.name], cluster)).text).toMatch(
    /^bullmq +1 key, and [1-9]\d* in services .* may be outdated: there is no quorum without b@/,
  )

  const recovered = await runCommand([...problems[0].command.split(' ').slice(1), '--yes'], cluster)
  expect(recovered).toMatchObject({
    code: 0,
    text: expect.stringMatching(/recovered bullmq.*recovered tsunagi_store/s),
  })
  await Promise.all(stores.slice(0, 2).map((store) => store.put('key', 2)))
}, 120_000)
