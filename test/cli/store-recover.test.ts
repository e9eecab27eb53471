/** @module-tag long */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Queue } from 'bullmq'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { Actor } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { OsProcess } from '../support/os-process.ts'
import { describeNeeding, hasTool } from '../support/tools.ts'
import { runCommand } from './support.ts'

let cluster: Cluster
let root: string

beforeEach(async () => {
  cluster = await Cluster.create()
  root = mkdtempSync(join(tmpdir(), 'tsunagi-recover-'))
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(root, { recursive: true, force: true })
})

const NAMES = ['a', 'b', 'c', 'd', 'e']

async function start(name: string, peers: readonly string[], folder = name) {
  const connectTo = peers.filter((peer) => peer !== name).map((peer) => `${peer}@127.0.0.1`)
  const node = await cluster.start(name, { connectTo })
  const members = NAMES.map((member) => `${member}@127.0.0.1`)
  return { node, store: node.store({ directory: join(root, folder), members }) }
}

/** Leaves five directories. Only a, b and c have the second write. */
async function writeAndStop() {
  const a = await start('a', NAMES)
  const [b, c, d, e] = await Promise.all(NAMES.slice(1).map((name) => start(name, NAMES)))
  await a.store.ready({ nodes: 4, timeout: 30_000 })
  await a.store.put('first', 1, { durability: 'all', timeout: 30_000 })
  await Promise.all([d.node.close(), e.node.close()])
  await a.store.put('second', 2)
  await Promise.all([a, b, c].map(({ node }) => node.close()))
}

function recover(name: string, ...args: string[]) {
  return runCommand(['store', 'recover', `${name}@127.0.0.1`, '--yes', ...args], cluster)
}

describe('tsunagi store recover', () => {
  it('continues from the latest reachable log, and takes the missing voters back as learners', async () => {
    await writeAndStop()
    const [c, d] = [await start('c', ['d']), await start('d', ['c'])]
    await expect(d.store.put('third', 3)).rejects.toThrow(/without a@.*b@.*e@.*tsunagi store recover/)

    const unconfirmed = await runCommand(['store', 'recover', d.node.name], cluster)
    expect(unconfirmed).toMatchObject({ code: 2, text: expect.stringMatching(/would recover tsunagi_store.*--yes/s) })
    expect(await recover('d')).toMatchObject({
      code: 0,
      text: expect.stringMatching(/^recovered tsunagi_store from the log of c@127.0.0.1, without a@.* may be lost$/),
    })
    // Two of five members cannot take their votes back, so the second must not wait for that.
    await d.store.ready()
    await d.store.put('third', 3)
    expect(await Promise.all(['first', 'second'].map((key) => d.store.get(key)))).toEqual([1, 2])

    const a = await start('a', ['c', 'd'])
    expect(await a.store.get('third', { consistent: true })).toBe(3)
    expect(await recover('a')).toMatchObject({ code: 1, text: expect.stringContaining('there is nothing to recover') })
    expect(await c.store.get('third')).toBe(3)
  }, 90_000)

  it('stops a returning voter that has a write which the recovery lacked, and keeps its files', async () => {
    await writeAndStop()
    const d = await start('d', [])
    expect(await recover('d', '--json')).toMatchObject({ code: 0 })
    await d.store.put('third', 3)

    const a = await start('a', ['d'])
    await expect(a.store.ready()).rejects.toMatchObject({ code: 'ERR_STORE_SPLIT' })
    await expect(a.store.get('second')).rejects.toMatchObject({ code: 'ERR_STORE_SPLIT' })
    expect([await d.store.get('second'), await d.store.get('third')]).toEqual([undefined, 3])
    await a.node.close()

    const file = join(root, 'a.jsonl')
    const exported = await runCommand(['store', 'export', `file:${join(root, 'a')}`, file], cluster)
    expect(exported).toMatchObject({ code: 0, text: expect.stringContaining('exported 2 keys') })
  }, 90_000)

  it('admits a possible loss although a copy with an outdated set of voters has a quorum', async () => {
    const open = async (name: string, connectTo: string[]) => {
      const node = await cluster.start(name, { connectTo: connectTo.map((peer) => `${peer}@127.0.0.1`) })
      return { node, store: node.store({ directory: join(root, name) }) }
    }
    const c = await open('c', [])
    await c.store.ready()
    const [a, b] = [await open('a', ['c']), await open('b', ['a', 'c'])]
    await Promise.all([a, b].map(({ store }) => store.ready({ nodes: 2, timeout: 30_000 })))
    await c.store.put('first', 1, { durability: 'all' })
    await a.node.close()
    await b.node.leave()
    await c.store.put('second', 2)
    await c.node.close()

    const [first] = [await open('a', []), await open('b', ['a'])]
    await expect(first.store.put('third', 3)).rejects.toThrow()
    expect(await recover('a')).toMatchObject({ code: 0, text: expect.stringContaining('may be lost') })
  }, 90_000)

  it('recovers an archive of a directory that two processes have shared', async () => {
    const [live, restored] = [join(root, 'live'), join(root, 'restored')]
    const [a, b] = [await cluster.start('a'), await cluster.start('b', { connectTo: 'a@127.0.0.1' })]
    for (const node of [a, b]) await node.store({ directory: live }).ready({ timeout: 30_000 })
    await a.store().put('first', 1, { durability: 'all' })
    cpSync(live, restored, { recursive: true, filter: (path) => !/^(copy|lock)/.test(basename(path)) })
    await Promise.all([a.close(), b.close()])

    // The node takes over the second folder's data, and empties that folder.
    const store = (await cluster.start('c')).store({ directory: restored })
    await expect.poll(() => cluster.lines('info', 'has taken over the data'), { timeout: 30_000 }).not.toEqual([])
    const { code, text } = await recover('c')
    expect(code, text).toBe(0)
    expect(await store.get('first')).toBe(1)
  }, 90_000)

  it('also recovers the actors and queues of an application that opens them after its first store', async () => {
    class Tally extends Actor {
      state = { count: 0 }
      add() {
        return ++this.state.count
      }
    }
    const open = async (node) => {
      await node.store().ready({ timeout: 60_000 })
      await node.hostActors({ Tally })
      const queue = new Queue('emails', { connection: node }, createTsunagiBackend)
      await queue.add('welcome', {})
      const counts = [await node.actor('Tally', 'x').add(), await queue.getWaitingCount()]
      await queue.close()
      return counts
    }
    const launch = (name) => cluster.start(name, { stores: { directory: join(root, name) } })

    // After a gradual shutdown, only the last node has a vote.
    const [a, b] = [await launch('a'), await launch('b')]
    await b.connect(a.name)
    expect([await open(a), await open(b)]).toEqual([
      [1, 1],
      [2, 2],
    ])
    await a.leave()
    await b.leave()

    const counts = open(await launch('a'))
    const { code, text } = await recover('a')
    expect([code, text.match(/(?<=recovered )\S+/g)], text).toEqual([
      0,
      ['tsunagi_store', 'tsunagi_actor_store', 'bullmq'],
    ])
    expect(await counts).toEqual([3, 3])
  }, 120_000)

  it('founds an empty store if a listed node rejects the cookie', async () => {
    await cluster.start('other', { cookie: 'another' })
    const node = await cluster.start('a', { connectTo: ['other@127.0.0.1'] })
    const store = node.store({ directory: join(root, 'a') })
    const { code, text } = await recover('a', '--json')
    expect([code, JSON.parse(text)]).toMatchObject([0, { store: 'tsunagi_store', node: node.name, isEmpty: true }])
    await store.put('key', 1)
  }, 60_000)

  it('refuses while a voter is running, but has not opened the store', async () => {
    const members = ['a@127.0.0.1', 'b@127.0.0.1']
    const open = (node, name) => node.store({ name, members, directory: join(root, node.name, name) })
    const nodes = await Promise.all(['a', 'b'].map((name) => cluster.start(name, { connectTo: members })))
    const stores = nodes.flatMap((node) => [open(node, 'orders'), open(node, 'prices')])
    await Promise.all(stores.map((store) => store.put('key', 1, { timeout: 30_000 })))
    await Promise.all([stores[0].close(), stores[2].close()])

    const orders = open(nodes[0], 'orders')
    await expect.poll(() => orders.status.missing, { timeout: 30_000 }).toContain('no quorum')
    expect(await recover('a')).toMatchObject({
      code: 1,
      text: expect.stringContaining('the voter b@127.0.0.1 is running, but has not opened it'),
    })
    expect(orders.status.loader).toBeUndefined()
  }, 90_000)

  it('names a store that the node does not have', async () => {
    const node = await cluster.start('a')
    await node.store().ready()
    expect(await recover('a', '--store', 'prices')).toMatchObject({
      code: 1,
      text: expect.stringContaining('has no replicated store named prices'),
    })
  })
})

describeNeeding(
  'tsunagi store recover in a terminal',
  process.platform === 'linux' && hasTool('script') ? [] : ['util-linux'],
  () => {
    it.each([
      ['y', 0],
      ['n', 2],
    ])(
      'exits after the answer %s',
      async (answer, code) => {
        await cluster.start('other', { cookie: 'another' })
        const node = await cluster.start('a', { connectTo: ['other@127.0.0.1'] })
        node.store({ directory: join(root, 'a') })

        const main = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))
        const command = `'${process.execPath}' '${main}' store recover ${node.name}`
        const env = {
          PATH: process.env.PATH,
          HOME: root,
          TSUNAGI_COOKIE: cluster.cookie,
          ERL_EPMD_PORT: `${cluster.epmdPort}`,
        }
        await using terminal = new OsProcess('script', ['-qefc', command, '/dev/null'], { env })
        await terminal.waitForOutput(/This would recover/)
        terminal.writeLine(answer)
        expect(await terminal.waitUntil(() => terminal.exit, 'its exit')).toMatchObject({ code })
      },
      60_000,
    )
  },
)
