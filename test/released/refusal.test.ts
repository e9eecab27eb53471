/** @module-tag long */
// A rolling deploy starts the new version beside the last release of 1.x.
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { version } from '../../src/base/version.ts'
import { staticNodes } from '../../src/cluster/index.ts'
import { publicReason } from '../../src/node/readiness.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { describeServer, FAST_LEASE, POSTGRES, REDIS, sessionOf } from '../engines/database/servers.ts'
import { startNodeProcess } from '../support/child.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased, releasedDirectory } from './build.ts'

const WAIT = { timeout: 30_000 }
/** Longer than a store takes to start alone. */
const STARTUP = { timeout: 2500 }
const SHOP = { cluster: { name: 'shop', apart: false } }
const VERSIONS = new RegExp(`old\\d?@127.0.0.1 runs Tsunagi 1\\.x, which cannot work with Tsunagi ${version}`)

/** Checks that a node says why it is unready, and neither writes nor takes a lock. */
async function expectRefusal(node, store) {
  let hasLocked = false
  await Promise.all([
    expect(store.put('owner', 'new', STARTUP)).rejects.toThrow(VERSIONS),
    expect(store.lock('job', () => (hasLocked = true), STARTUP)).rejects.toThrow(),
  ])
  expect(hasLocked).toBe(false)
  expect(node.unreadyReason()).toMatch(VERSIONS)
  expect(publicReason(node.unreadyReason())).toMatch(/^[\w -]+ is waiting$/)
  expect(node.conditions.list().map(({ kind }) => kind)).toContain('incompatible-version')
}

async function expectWorking(node, store) {
  await store.ready(WAIT)
  await store.lock('job', () => store.put('visits', 1), WAIT)
  expect(await store.get('owner', WAIT)).toBe('old')
  await expect.poll(() => node.unreadyReason(), WAIT).toBeUndefined()
}

function filesIn(directory) {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true }).filter((it) => it.isFile())
  return files.map((it) => join(it.parentPath, it.name)).map((path) => [path, readFileSync(path, 'hex')])
}

describeReleased('a node that meets the last release of 1.x', (released) => {
  it.each([
    ['its cluster name', SHOP, SHOP],
    ['connectTo', {}, { connectTo: 'old@127.0.0.1' }],
    [
      'a topology, as a visible node',
      { visible: true },
      { visible: true, topologies: { app: { strategy: staticNodes(['old@127.0.0.1']) } } },
    ],
  ])('through %s starts no default store until the old node has left', async (_, ofOld, ofNew) => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', ofOld, released.startNode)
    await old.store().put('owner', 'old', WAIT)

    const node = await cluster.start('new', { ...ofNew, store: {} })
    await expectRefusal(node, node.store())
    await expectWorking(old, old.store())
    expect(cluster.lines('error', 'runs Tsunagi 1.x')).toEqual([expect.stringMatching(VERSIONS)])

    await old.leave()
    await node.store().put('owner', 'new', WAIT)
    await expect.poll(() => [node.unreadyReason(), node.conditions.list()], WAIT).toEqual([undefined, []])
  })

  it.each(['cluster', 'connectTo'])('through %s leaves their directory alone, and opens it afterward', async (how) => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const store = { directory: folder.path }
    const old = await cluster.start('old', { ...SHOP, store }, released.startNode)
    await old.store().put('owner', 'old', WAIT)
    const before = readdirSync(folder.path, { recursive: true })

    const found = how === 'cluster' ? SHOP : { connectTo: old.name }
    const node = await cluster.start('new', { ...found, store })
    await expectRefusal(node, node.store())
    expect(readdirSync(folder.path, { recursive: true })).toEqual(before)
    await expectWorking(old, old.store())

    await old.leave()
    await expectWorking(node, node.store())
  })

  it('as a member keeps its files, while the old members keep their quorum', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const names = ['old1', 'old2', 'old3']
    const members = names.map((name) => `${name}@127.0.0.1`)
    const start = (name, startNode?) =>
      cluster.start(name, { connectTo: members, store: { members, directory: join(folder.path, name) } }, startNode)
    const [first, ...others] = await Promise.all(names.map((name) => start(name, released.startNode)))
    await first.store().ready(WAIT)
    await first.store().put('owner', 'old', WAIT)
    await first.leave()
    const before = filesIn(join(folder.path, 'old1'))

    const upgraded = await start('old1')
    await expectRefusal(upgraded, upgraded.store())
    expect(filesIn(join(folder.path, 'old1'))).toEqual(before)
    for (const old of others) await expectWorking(old, old.store())

    await Promise.all(others.map((old) => old.close()))
    await Promise.all(names.slice(1).map((name) => start(name)))
    await expectWorking(upgraded, upgraded.store())
  })

  it('through another new node waits too', async () => {
    using folder = new Folder()
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    const first = await cluster.start('new1', { connectTo: old.name })
    await expect.poll(() => first.unreadyReason(), WAIT).toMatch(VERSIONS)

    const directory = join(folder.path, 'data')
    const second = await cluster.start('new2', { connectTo: first.name, store: { directory } })
    await expectRefusal(second, second.store())
    expect(existsSync(directory)).toBe(false)
  })

  it('in another cluster starts as usual', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', { cluster: { name: 'blog', apart: false } }, released.startNode)
    await old.store().put('owner', 'old', WAIT)
    const node = await cluster.start('new', { ...SHOP, connectTo: old.name })
    await node.store().put('owner', 'new', WAIT)
    await expect.poll(() => node.unreadyReason(), WAIT).toBeUndefined()
    await expectWorking(old, old.store())
    expect(cluster.lines('warn', 'neither can call the other')).toEqual([expect.stringMatching(VERSIONS)])
  })

  it('with tsunagi status names both versions', { tags: ['build'] }, async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', SHOP, released.startNode)
    const flags = ['--cookie', cluster.cookie, '--epmd-port', `${cluster.epmdPort}`]
    const { code, text } = await runCommand(['status', old.name, ...flags])
    expect(text.replace(/\s+/g, ' ')).toMatch(VERSIONS)
    expect(code).not.toBe(0)
  })

  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'on a server', (server) => {
      it.each([true, false])('creates no session until the old node has left (connected: %s)', async (isConnected) => {
        await using cluster = await Cluster.create()
        const options = { stores: server().url, store: { name: `connected-${isConnected}` }, ...(isConnected && SHOP) }
        const old = await cluster.start('old', options, released.startNode)
        const oldStore = old.store(options.store)
        await oldStore.put('owner', 'old', WAIT)
        await oldStore.ready(WAIT)

        const node = await cluster.start('new', options)
        const store = node.store(options.store)
        expect(node.isReady()).toBe(false)
        await expectRefusal(node, store)
        expect([sessionOf(store).ref.joined, oldStore.status.nodes]).toEqual([0, [old.name]])
        await expectWorking(old, oldStore)

        await old.leave()
        await expectWorking(node, store)
        expect(node.conditions.list()).toEqual([])
      })

      it('continues after the old node has crashed, and only reports one that starts later', async () => {
        await using cluster = await Cluster.create()
        const options = { stores: server().url, store: { name: 'crashed', ...FAST_LEASE, lease: 3000 } }
        const script = `
          const { startNode } = require('node:module').createRequire(${JSON.stringify(join(releasedDirectory, 'package.json'))})('tsunagi')
          startNode({ name: 'old@127.0.0.1', cookie: 'unused', listen: false, epmd: false, ...${JSON.stringify(options)} }).then(async (node) => {
            await node.store('crashed').put('owner', 'old')
            await node.store('crashed').ready()
            console.log('ready')
            setTimeout(() => {}, 60_000)
          })`
        await using child = startNodeProcess(['--eval', script])
        await expect.poll(() => child.output.join(), WAIT).toContain('ready')

        const node = await cluster.start('new', options)
        await expect.poll(() => node.unreadyReason(), WAIT).toMatch(VERSIONS)
        child.kill('SIGKILL')
        await expectWorking(node, node.store(options.store))

        await cluster.start('old2', options, released.startNode)
        await expect
          .poll(
            () =>
              node.conditions
                .list()
                .map(({ message }) => message)
                .join(),
            WAIT,
          )
          .toMatch(VERSIONS)
        await expectWorking(node, node.store(options.store))
      })
    })
  }
})
