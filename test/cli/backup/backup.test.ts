/** @module-tag long */
import { cpSync, readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { BackupFile } from '../../../src/cli/backup/backup-file.ts'
import { atom, Float, tuple } from '../../../src/erlang/term/index.ts'
import { type BackupEntry, isHeadKey } from '../../../src/store/backup/backup-entry.ts'
import { StoreImport } from '../../../src/store/backup/store-import.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import type { StoreOptions } from '../../../src/store/store-options.ts'
import { Cluster } from '../../support/cluster.ts'
import { Home, runCommand, runHere } from '../support.ts'

const OLD = 'old@127.0.0.1'
const NEW = 'new@127.0.0.1'
const wait = { timeout: 30_000 }

let cluster: Cluster
let home: Home
let file: string

beforeEach(async () => {
  cluster = await Cluster.create()
  home = new Home()
  file = join(home.path, 'backup.jsonl')
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
  home[Symbol.dispose]()
})

function run(command: 'export' | 'import', target: string, ...flags: string[]) {
  const connection = ['--cookie', cluster.cookie, '--epmd-port', String(cluster.epmdPort)]
  return runHere(['store', command, target, file, ...connection, ...flags])
}

async function succeed(...args: Parameters<typeof run>): Promise<string> {
  const { code, text } = await run(...args)
  expect(code, text).toBe(0)
  return text
}

async function fail(...args: Parameters<typeof run>): Promise<string> {
  const { code, error } = await run(...args)
  expect(code, error).toBe(1)
  return error
}

/** Opens a store on a node that is not connected to the others. */
async function open(alive: string, options: StoreOptions = {}): Promise<Store> {
  const store = (await cluster.start(alive)).store(options)
  await store.ready(wait)
  return store
}

async function startCounter(alive: string) {
  const node = await cluster.start(alive)
  const store = node.store()
  const service = store.service('counter', (state) => ({
    handleCall(by) {
      const sum = Number(state.get('sum') ?? 0) + Number(by)
      state.set('sum', sum)
      return sum
    },
  }))
  await vi.waitFor(() => expect(service.isRunning).toBe(true), wait)
  return { store, service, add: (by: number) => node.service('counter').call(by, wait) }
}

const nextFence = (store: Store): Promise<number> => store.lock('invoices', ({ fence }) => fence)

describe('exporting and importing through nodes', () => {
  it('copies values byte for byte, whatever conversion options the stores have', async () => {
    const source = await open('old')
    const values = {
      terms: tuple(atom('ok'), new Float(1), 2n ** 70n, new Map([[1, 'one']])),
      object: { name: 'Ada', tags: ['a'] },
      bytes: new Uint8Array([104, 105]),
      large: 'x'.repeat(3_000_000),
    }
    await source.putMany(Object.entries(values))
    await source.namespace('carts').put('ada', [1, 2])
    const target = await open('new', { values: 'json', keys: 'strings', atoms: 'strings', ttl: 1 })

    expect(await succeed('export', OLD)).toBe(`exported 5 keys of tsunagi_store from ${OLD} to ${file}\n`)
    expect(await succeed('import', NEW)).toBe(`imported 5 keys into tsunagi_store at ${NEW}\n`)

    const stored = (store: Store) =>
      Array.from(storeInternals(store).core.table.entries(), ([key, { bytes, expiresAt }]) => {
        return [key, Buffer.from(bytes).toString('base64'), expiresAt]
      })
    expect(stored(target)).toEqual(stored(source))
  })

  it('keeps the time of expiry and the stale period, and skips what has expired since the export', async () => {
    const source = await open('old')
    await source.put('fresh', 1, { ttl: 600_000, stale: 60_000 })
    await source.put('stale', 2, { ttl: 0, stale: 600_000 })
    await source.put('brief', 3, { ttl: 3000 })
    await succeed('export', OLD)
    await vi.waitFor(() => expect(source.has('brief')).toBe(false), wait)

    const target = await open('new')
    await succeed('import', NEW)
    expect([...target.keys()].sort()).toEqual(['fresh', 'stale'])
    const driftMs = (key: string, field: 'staleAt' | 'expiresAt'): number =>
      Math.abs(Number(target.entry(key)?.[field]) - Number(source.entry(key)?.[field]))
    expect(Math.max(driftMs('fresh', 'staleAt'), driftMs('fresh', 'expiresAt'))).toBeLessThan(2000)
    expect(driftMs('stale', 'expiresAt')).toBeLessThan(2000)
    expect(target.entry('stale')?.staleAt).toBeLessThanOrEqual(Date.now() + 1)
  })

  it('skips locks and ephemeral keys', async () => {
    const source = await open('old')
    await source.put('online', true, { ephemeral: true })
    await source.put('kept', true)
    await source.lock('invoices', () => succeed('export', OLD))

    const target = await open('new')
    await succeed('import', NEW)
    expect([[...target.keys()], target.roles]).toEqual([['kept'], []])
  })

  it('exports a snapshot of a store that is being written', async () => {
    const source = await open('old')
    const keys = Array.from({ length: 2500 }, (_, i) => `key ${i}`)
    await source.putMany(keys.map((key) => [key, 0]))
    let isExporting = true
    const writing = (async () => {
      for (let round = 1; isExporting; round++) await source.putMany(keys.map((key) => [key, round]))
    })()
    await succeed('export', OLD).finally(() => (isExporting = false))
    await writing

    const target = await open('new')
    await succeed('import', NEW)
    expect([target.status.size, new Set(keys.map((key) => target.peek(key))).size]).toEqual([2500, 1])
  })

  it('gives a running service its imported state', async () => {
    await (await startCounter('old')).add(40)
    await succeed('export', OLD)

    const target = await startCounter('new')
    await succeed('import', NEW)
    expect(await target.add(2)).toBe(42)
  })

  it('refuses a store that is not empty, and changes nothing', async () => {
    await (await open('old')).put('price', 1)
    await succeed('export', OLD)
    const target = await open('new')
    await target.namespace('carts').put('ada', 2)
    const { sequence } = target.status

    expect(await fail('import', NEW)).toContain('the store tsunagi_store is not empty')
    expect(await fail('import', NEW, '--restart')).toContain('is not empty')
    expect(target.status.sequence).toBe(sequence)
  })

  it('does not replace a backup with an empty one', async () => {
    const store = await open('old', {})
    await store.put('cart', 3)
    await succeed('export', OLD)
    const before = readFileSync(file, 'utf8')
    await store.clear()

    expect(await fail('export', OLD)).toContain('is empty, so')
    expect(readFileSync(file, 'utf8')).toBe(before)
  })

  it('respects the access option', async () => {
    await open('old', { access: 'read' })
    expect(await succeed('export', OLD)).toContain('The store is empty. Its name (--store) may be wrong.')
    expect(await fail('import', OLD)).toContain("has access: 'read'")
  })

  it('imports under the name in the file, or under the name that is given', async () => {
    await (await open('old', { name: 'prices' })).put('tea', 3)
    await succeed('export', OLD, '--store', 'prices')
    const node = await cluster.start('new')
    const [same, renamed] = [node.store({ name: 'prices' }), node.store({ name: 'archive' })]

    await succeed('import', NEW)
    await succeed('import', NEW, '--store', 'archive')
    expect([same.peek('tea'), renamed.peek('tea')]).toEqual([3, 3])
  })

  it('leaves no process behind on the node', async () => {
    const node = await cluster.start('old')
    await node.store().put('tea', 3)
    const { processes } = node.counts
    await succeed('export', OLD)
    await vi.waitFor(() => expect(node.counts.processes).toBe(processes), wait)
  })
})

describe('fencing tokens after an import', () => {
  const members = ['a', 'b', 'c'].map((alive) => `${alive}@127.0.0.1`)

  it.each([
    ['without members', {}],
    ['with members', { members }],
  ])('are higher than those of the old store, when a follower %s imports', async (_title, options) => {
    const source = await open('old')
    // Tokens from PostgreSQL and Redis are this large.
    await storeInternals(source).core.engine.raiseFence?.(2e15)
    await succeed('export', OLD)
    const oldFence = await nextFence(source)
    expect(oldFence).toBeGreaterThan(2e15)

    const stores: Store[] = []
    for (const alive of ['a', 'b', 'c']) stores.push((await cluster.join(alive, { connectTo: members })).store(options))
    await Promise.all(stores.map((store) => store.ready({ nodes: 2, ...wait })))
    await succeed('import', members.find((name) => name !== stores[0]?.status.loader) as string)

    for (const store of stores) expect(await nextFence(store)).toBeGreaterThan(oldFence)
  })
})

describe('distributed functions', () => {
  beforeEach(async () => {
    const source = await open('old', { functions: { from: [] } })
    await source.define('sum', 'function (a, b) { return a + b }')
    await succeed('export', OLD)
  })

  it('are skipped without --functions', async () => {
    const target = await open('new', { functions: { from: [OLD] } })
    expect(await succeed('import', NEW)).toContain('skipped 1 function, because --functions was not given')
    expect(target.functions.has('sum')).toBe(false)
  })

  it('are accepted by a node only from a name that it trusts', async () => {
    const target = await open('new', { functions: { from: ['admin@127.0.0.1'] } })
    expect(await fail('import', NEW, '--functions')).toContain('does not accept functions from')

    await succeed('import', NEW, '--functions', '--as', 'admin@127.0.0.1')
    expect(await target.run('sum', [1, 4])).toBe(5)
  })

  it('keep their submitter in a directory', async () => {
    await succeed('import', `file:${home.path}/data`, '--functions')
    const target = await open('new', { directory: `${home.path}/data/tsunagi_store`, functions: { from: [OLD] } })
    expect([await target.run('sum', [1, 4]), target.functions.list()[0]?.submitter]).toEqual([5, OLD])
  })
})

describe('an interrupted import', () => {
  /** Starts to import the file, and abandons the import after a few entries. */
  async function interrupt(store: Store): Promise<void> {
    const backup = await BackupFile.open(file)
    onTestFinished(() => backup.close())
    const entries: BackupEntry[] = []
    for await (const entry of backup.entries()) entries.push(entry)

    const { core } = storeInternals(store)
    const heads = entries.filter(({ key }) => isHeadKey(key))
    const plan = { checksum: backup.checksum, fence: backup.header.fence, heads, functions: [], restart: false }
    const importing = new StoreImport(core, { raiseFence: async (floor) => core.engine.raiseFence?.(floor) }, plan)
    await importing.start()
    await importing.write(entries.slice(0, 2))
  }

  let source: Awaited<ReturnType<typeof startCounter>>

  beforeEach(async () => {
    source = await startCounter('old')
    await source.store.putMany(Object.entries({ a: 1, b: 2, c: 3 }))
    await source.add(40)
    await succeed('export', OLD)
  })

  it('pauses the services, refuses writes, and resumes', async () => {
    const target = await startCounter('new')
    await interrupt(target.store)
    await vi.waitFor(() => expect(target.service.isRunning).toBe(false), wait)
    await expect(target.store.put('a', 'newer')).rejects.toMatchObject({ code: 'ERR_BACKUP' })

    expect(await succeed('import', NEW)).toContain('resumed an interrupted import after 2 keys')
    expect(['a', 'b', 'c'].map((key) => target.store.peek(key))).toEqual([1, 2, 3])
    expect(await target.add(2)).toBe(42)
  })

  it('cannot be exported, and is replaced by another file only with --restart', async () => {
    const target = await open('new')
    await interrupt(target)
    expect(await fail('export', NEW)).toContain('is incomplete')

    await source.store.delete('a')
    await succeed('export', OLD)
    expect(await fail('import', NEW)).toContain('incomplete import of another file')
    await succeed('import', NEW, '--restart')
    expect([...target.keys()].sort()).toEqual(['b', 'c'])
  })
})

describe('a file: URL', () => {
  const contents = (directory: string) =>
    readdirSync(directory, { withFileTypes: true })
      .filter(({ name }) => !name.includes('lock'))
      .map((entry) => [entry.name, entry.isFile() && readFileSync(join(directory, entry.name), 'base64')])

  it("exports a running member's directory without changing it", async () => {
    const directory = join(home.path, 'member')
    await (await open('old', { directory, members: [OLD] })).put('tea', 3)
    const before = contents(directory)

    expect(await succeed('export', `file:${directory}`)).toContain('exported 1 key')
    expect(contents(directory)).toEqual(before)
    expect(readdirSync(home.path).sort()).toEqual(['backup.jsonl', 'member'])
  })

  it('exports the folders of two stores that shared the path only one at a time', async () => {
    for (const alive of ['first', 'second']) {
      const store = await open(alive, { directory: join(home.path, alive) })
      await store.put(alive, true)
      await store.close()
    }
    cpSync(join(home.path, 'second'), join(home.path, 'first', 'process-2'), { recursive: true })
    expect(await fail('export', `file:${home.path}/first`)).toContain(`file:${home.path}/first/process-1`)
    for (const folder of ['process-1', 'process-2']) {
      expect(await succeed('export', `file:${home.path}/first/${folder}`)).toContain('exported 1 key')
    }
  })

  it.each([0, 1])(
    'exports the latest writes through either folder of a shared directory (%i stops first)',
    async (n) => {
      const directory = join(home.path, 'shared')
      const stores = [await open('first', { directory }), (await cluster.join('second')).store({ directory })]
      const [early, late] = n === 0 ? stores : stores.toReversed()
      await stores[1].ready(wait)
      await early.put('first', 1, { durability: 'all', ...wait })
      await early.close()
      await late.put('second', 2, wait)
      await late.close()

      for (const folder of ['process-1', 'process-2']) {
        expect(await succeed('export', `file:${directory}/${folder}`)).toContain('exported 2 keys')
      }
    },
  )

  it('exports a split copy, although another folder has the store that replaced it', async () => {
    const directory = join(home.path, 'shared')
    const away = join(home.path, 'away')
    const before = await open('before', { directory })
    await before.put('both', 1)
    await before.close()
    cpSync(directory, away, { recursive: true, filter: (path) => basename(path) !== 'copy' })
    const split = await open('left', { directory })
    await split.put('split', 1)
    await split.close()

    const recovered = (await cluster.start('new')).store({ directory: away })
    await expect.poll(() => recovered.status.missing, wait).toContain('tsunagi store recover')
    expect(await runCommand(['store', 'recover', NEW, '--yes', '--store', 'tsunagi_store'], cluster)).toMatchObject({
      code: 0,
    })
    await recovered.put('recovered', 1, wait)
    await recovered.close()
    cpSync(away, join(directory, 'process-2'), { recursive: true })

    const { code, error } = await run('export', `file:${directory}/process-1`)
    expect([code, error]).toEqual([0, expect.stringContaining(`file:${directory}/process-2 has later data`)])
    expect(
      readFileSync(file, 'utf8')
        .match(/(?<="key":")\w+/g)
        .sort(),
    ).toEqual(['both', 'split'])
  })

  it("refuses to guess whether a new directory with the store's name is the store's own", async () => {
    await (await open('old')).put('tea', 3)
    await succeed('export', OLD)

    const path = join(home.path, 'tsunagi_store')
    const error = await fail('import', `file:${path}`)
    expect(readdirSync(home.path)).toEqual(['backup.jsonl'])

    const [own, parent] = error.match(/file:\S+process-1/g)
    expect(await succeed('import', own)).toContain(`at ${path}\n`)
    expect(await succeed('import', parent)).toContain(`at ${join(path, 'tsunagi_store')}\n`)
    expect(await (await open('new', { directory: path })).get('tea')).toBe(3)
  })

  it('keeps a store from starting empty above the data that was imported for it', async () => {
    await (await open('old')).put('tea', 3)
    await succeed('export', OLD)
    const directory = join(home.path, 'own')
    await succeed('import', `file:${directory}`)

    const store = (await cluster.start('new')).store({ directory })
    await expect(store.ready({ timeout: 4000 })).rejects.toThrow(`${join(directory, 'tsunagi_store')} has data`)
    await store.close()
  })

  it('does not export an empty backup from a wrong path', async () => {
    expect(await fail('export', `file:${home.path}/missing`)).toContain('there is no store in')
    expect(readdirSync(home.path)).toEqual([])
  })

  it('is suggested for a plain path', async () => {
    expect(await run('export', home.path)).toMatchObject({
      code: 2,
      error: expect.stringContaining(`file:${home.path}`),
    })
  })

  it('does not import into a directory that is in use', async () => {
    await open('old', { directory: join(home.path, 'data', 'tsunagi_store') })
    await succeed('export', OLD)
    expect(await fail('import', `file:${home.path}/data`)).toContain('is in use by')
  })
})
