/** @module-tag long */
import { existsSync, readdirSync, readFileSync, rmSync, truncateSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { folderPaths, inspectFolder } from '../../../../src/engines/embedded/disk/folders.ts'
import { runHere } from '../../../cli/support.ts'
import { Folder } from '../../../config/folder.ts'
import { Cluster } from '../../../support/cluster.ts'
import { freePort } from '../../../support/otp.ts'
import { copyAsKilled, filesOf, startWorkers, valuesOf, WAIT } from './workers.ts'

const BRIEFLY = { timeout: 1500 }

let root: string
let directory: string

beforeEach(() => {
  const folder = new Folder()
  root = folder.path
  directory = join(root, 'data')
  return () => folder[Symbol.dispose]()
})

async function writeAlone(): Promise<void> {
  await using workers = await startWorkers([directory])
  await workers.stores[0].put('k', 1, WAIT)
}

/** Leaves the files of three voters that were killed together. */
async function killThree(folders = ['', '', '']): Promise<void> {
  const live = join(root, 'live')
  await using workers = await startWorkers(folders.map((name) => join(live, name)))
  for (const store of workers.stores) await store.ready({ ...WAIT, nodes: 2 })
  await workers.stores[0].put('k', 1, { ...WAIT, durability: 'all' })
  copyAsKilled(live, directory)
}

const pathsOf = (pattern: RegExp): string[] =>
  readdirSync(directory).flatMap((name) => (pattern.test(name) ? [join(directory, name)] : []))
function remove(pattern: RegExp): void {
  for (const path of pathsOf(pattern)) rmSync(path)
}
const lastLog = (): string =>
  pathsOf(/\.log$/)
    .sort()
    .at(-1) as string

describe('a copy', { timeout: 60_000 }, () => {
  it.each<[string, () => void]>([
    ['its `copy` file is missing', () => remove(/^copy$/)],
    ['its `copy` file has another id', () => writeFileSync(join(directory, 'copy'), '\n{"id":"other"}', { flag: 'a' })],
    ['its log is damaged', () => writeFileSync(lastLog(), 'damage', { flag: 'r+' })],
    ['all tables and logs are gone', () => remove(/\.(log|table)$/)],
  ])('neither votes nor founds another store if %s', async (_title, damage) => {
    await writeAlone()
    damage()

    for (let restart = 0; restart < 2; restart++) {
      await using workers = await startWorkers([directory])
      await expect(workers.stores[0].put('k', 2, BRIEFLY)).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
    }
  })

  it.each([true, false])('keeps its vote after a torn last record (sync: %s)', async (sync) => {
    await writeAlone()
    truncateSync(lastLog(), readFileSync(lastLog()).length - 1)

    await using workers = await startWorkers([directory], { sync })

    expect(await workers.stores[0].increment('k', 1, WAIT)).toBe(2)
  })

  it('shortens a `copy` file that many restarts have made long', async () => {
    await writeAlone()
    const path = join(directory, 'copy')
    writeFileSync(path, '\n{"client":"earlier"}'.repeat(40), { flag: 'a' })
    await writeAlone()

    expect(readFileSync(path, 'utf8')).not.toContain('earlier')
    await writeAlone()
  })

  it('restores a `copy` file that is deleted while it runs', async () => {
    {
      await using workers = await startWorkers([directory])
      await workers.stores[0].put('k', 1, WAIT)
      remove(/^copy$/)
    }
    await using workers = await startWorkers([directory])
    expect(await workers.stores[0].increment('k', 1, WAIT)).toBe(2)
  })

  it('logs where it has founded its store, and only then', async () => {
    for (const count of [1, 0]) {
      await using workers = await startWorkers([directory])
      await workers.stores[0].put('k', 1, WAIT)
      expect(workers.cluster.lines('info', `founded in ${directory}`)).toHaveLength(count)
    }
  })

  it('leaves no files until it may vote', async () => {
    await using workers = await startWorkers([join(root, 'a'), directory], { members: ['a@127.0.0.1'] })
    await workers.stores[0].ready({ ...WAIT, nodes: 1 })
    await workers.stores[0].put('k', 1, { ...WAIT, durability: 'all' })
    expect(existsSync(directory) ? filesOf(directory) : {}).toEqual({})
  })

  it('takes a new id to another folder when its lock is gone, and inherits the old one once that is free', async () => {
    await using workers = await startWorkers([directory])
    const [store] = workers.stores
    await store.put('k', 1, WAIT)
    const { id } = inspectFolder(directory)
    remove(/^lock$/)

    await vi.waitFor(() => store.put('next', 1, WAIT), WAIT)

    expect(await valuesOf(store)).toEqual({ k: 1, next: 1 })
    expect(inspectFolder(join(directory, 'process-2'))).toMatchObject({ id: expect.not.stringContaining(id as string) })
  })

  it('exports whole and unchanged without a quorum', async () => {
    await killThree(['a', 'b', 'c'])
    const before = filesOf(directory)
    const { error, text } = await runHere(['store', 'export', `file:${directory}/b`, join(root, 'backup.jsonl')])
    expect(text, error).toContain('exported 1 key')
    expect(filesOf(directory)).toEqual(before)
  })
})

describe('processes that share a directory', { timeout: 120_000 }, () => {
  it.each([1, 2, 3, 5])('write again when %i return after all were killed', async (count) => {
    await killThree()

    await using workers = await startWorkers(new Array(count).fill(directory))

    for (const [i, store] of workers.stores.entries()) expect(await store.increment('k', 1, WAIT)).toBe(2 + i)
    expect(folderPaths(directory)).toHaveLength(Math.max(3, count))
  })

  it.each([1, 2])('free the locks of three voters and a learner at once when only %i return', async (count) => {
    const live = join(root, 'live')
    {
      await using earlier = await startWorkers([live, live, live])
      for (const store of earlier.stores) await store.ready({ ...WAIT, nodes: 2 })
      await vi.waitFor(() => expect(earlier.stores[0].status.voters).toHaveLength(3), WAIT)
      const learner = await earlier.cluster.start('d')
      await learner.connect(earlier.stores[0].status.nodes)
      const stores = [...earlier.stores, learner.store({ directory: live })]
      const held = await Promise.all(stores.map((store, i) => store.lock(`job ${i}`, WAIT)))
      await vi.waitFor(() => expect(inspectFolder(join(live, 'process-4')).storeId).toBeDefined(), WAIT)
      await earlier.stores[0].put('k', 1, { ...WAIT, durability: 'all' })
      copyAsKilled(live, directory)
      for (const lock of held) await lock.release()
    }

    await using workers = await startWorkers(new Array(count).fill(directory))
    const [store] = workers.stores
    await store.ready(WAIT)

    // Without a proof that its holder has ended, a lock passes on after 9 seconds.
    const jobs = [0, 1, 2, 3].map((i) => store.lock(`job ${i}`, () => i, { timeout: 6000 }))
    expect(await Promise.all(jobs)).toEqual([0, 1, 2, 3])
  })

  it('reuse the folders that were inherited', async () => {
    await killThree()
    await writeAlone()
    await using workers = await startWorkers([directory, directory, directory])
    for (const store of workers.stores) expect(await valuesOf(store)).toEqual({ k: 1 })
    expect(folderPaths(directory)).toHaveLength(3)
  })

  it('found no second store while an unconnected process has the data, and continue it afterward', async () => {
    await using first = await startWorkers([directory])
    await first.stores[0].put('k', 1, WAIT)

    await using second = await startWorkers([directory])
    const locked = { code: 'ERR_STORE_LOCKED', message: expect.stringContaining(`${directory} is in use by process`) }
    await expect(second.stores[0].put('k', 5, BRIEFLY)).rejects.toMatchObject(locked)
    await expect(second.stores[0].ready(BRIEFLY)).rejects.toMatchObject(locked)

    await first.stores[0].close()
    expect(await valuesOf(second.stores[0])).toEqual({ k: 1 })
  })

  it("leave a connected peer's folder alone, even if its lock looks expired", async () => {
    await killThree(['', 'gone', 'lost'])
    await using workers = await startWorkers([directory, directory])
    await expect.poll(() => workers.stores[0].status.nodes, WAIT).toHaveLength(2)
    const path = join(directory, 'lock')
    const lock = { ...JSON.parse(readFileSync(path, 'utf8')), host: 'elsewhere' }
    writeFileSync(path, JSON.stringify(lock))
    utimesSync(path, 0, 0)
    await workers.stores[1]?.put('k', 2, BRIEFLY).catch(() => {})
    expect(JSON.parse(readFileSync(path, 'utf8')).token).toBe(lock.token)
  })
})

describe('a default directory', { timeout: 120_000 }, () => {
  /** It is part of the directory's name. */
  let epmdPort: number

  beforeEach(async () => {
    epmdPort = await freePort()
    for (const name of ['VITEST', 'NODE_ENV', 'TSUNAGI_STORE']) vi.stubEnv(name, undefined)
    vi.stubEnv('XDG_STATE_HOME', root)
    return () => void vi.unstubAllEnvs()
  })

  async function open(cluster: Cluster, name: string, options = {}) {
    const node = await cluster.join(name, options)
    return { node, store: node.store() }
  }

  it("lets a node start alone after another name's node has left last", async () => {
    {
      await using cluster = await Cluster.create(epmdPort)
      const [a, b] = [await open(cluster, 'a'), await open(cluster, 'b')]
      await b.store.ready({ ...WAIT, nodes: 1 })
      await a.node.leave()
      await b.store.put('k', 1, WAIT)
    }
    for (const [i, name] of ['a', 'b'].entries()) {
      await using cluster = await Cluster.create(epmdPort)
      expect(await (await open(cluster, name)).store.increment('k', 1, WAIT)).toBe(2 + i)
    }
  })

  it('refuses another cookie until setCookie has recorded it', async () => {
    async function run(cookie: string, use: (opened: Awaited<ReturnType<typeof open>>) => Promise<unknown>) {
      await using cluster = await Cluster.create(epmdPort)
      await use(await open(cluster, 'a', { cookie }))
    }
    await run('staging-secret', ({ store }) => store.put('k', 1, WAIT))
    const before = filesOf(root)
    expect(JSON.stringify(before)).not.toContain('staging-secret')

    await run('production', async ({ store }) => {
      const refused = { code: 'ERR_STORE_LOCKED', message: expect.stringContaining('another cookie') }
      await expect(store.put('k', 5, BRIEFLY)).rejects.toMatchObject(refused)
      await expect(store.get('k', BRIEFLY)).rejects.toMatchObject(refused)
    })
    expect(filesOf(root)).toEqual(before)

    await run('staging-secret', ({ node, store }) => store.ready(WAIT).then(() => node.setCookie(node.name, 'rotated')))
    await run('rotated', async ({ store }) => expect(await valuesOf(store)).toEqual({ k: 1 }))
  })

  it('accepts another cookie once a peer has the same store', async () => {
    {
      await using cluster = await Cluster.create(epmdPort)
      const a = await open(cluster, 'a', { cookie: 'old' })
      await a.store.put('k', 1, WAIT)
      const b = await open(cluster, 'b', { cookie: 'old' })
      await b.store.ready({ ...WAIT, nodes: 1 })
      await a.node.leave()
      b.node.setCookie(b.node.name, 'new')

      const again = await open(cluster, 'a', { cookie: 'new', connectTo: [b.node.name] })
      expect(await again.store.increment('k', 1, WAIT)).toBe(2)
      await again.store.ready({ ...WAIT, nodes: 1 })
      await b.node.leave()
    }
    await using cluster = await Cluster.create(epmdPort)
    expect(await valuesOf((await open(cluster, 'a', { cookie: 'new' })).store)).toEqual({ k: 2 })
  })
})
