/** @module-tag slow */
import { randomUUID } from 'node:crypto'
import { describe, expect, it, vi } from 'vitest'
import { StorageActor, type StorageListOptions, type TsunagiNode } from '../../../src/index.ts'
import { startExport } from '../../../src/store/backup/store-export.ts'
import { StoreImport } from '../../../src/store/backup/store-import.ts'
import { RECORD_PREFIX, STORAGE_PREFIX, TRASH_PREFIX } from '../../../src/store/engine/actor-keys.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster, type TestClusterOptions } from '../../../src/testing/cluster.ts'
import { describeServer, POSTGRES, REDIS } from '../../engines/database/servers.ts'
import { EVENTUALLY, range, startHosts } from '../hosts.ts'
import { collect } from '../observed-host.ts'

class Shelf extends StorageActor {
  override state = { version: 0 }

  write(values: Record<string, unknown>, fails = false): void {
    for (const [key, value] of Object.entries(values)) {
      if (value === undefined) this.storage.delete(key)
      else this.storage.put(key, value)
    }
    if (fails) throw new Error('failed')
  }

  get(key: string): Promise<unknown> {
    return this.storage.get(key)
  }

  async keys(options?: StorageListOptions, writes = {}): Promise<string[]> {
    this.write(writes)
    return [...(await this.storage.list(options)).keys()]
  }

  async firstSize(options: StorageListOptions): Promise<number> {
    const [first] = (await this.storage.list(options)).values()
    return (first as Buffer).length
  }

  /** Replaces the first and the last key, which a scan reads at different times. */
  advance(): void {
    const old = this.state.version++
    this.write({ [`a${old}`]: undefined, [`z${old}`]: undefined, [`a${old + 1}`]: 0, [`z${old + 1}`]: 0 })
  }

  version(): number {
    return this.state.version
  }

  async *writeInStream(): AsyncGenerator<void> {
    yield this.write({ a: 1 })
  }
}

const MANY = range(1100).map((i) => `m${1000 + i}`)
const withKeys = (keys: readonly string[]) => Object.fromEntries(keys.map((key) => [key, key]))
const coreOf = (node: TsunagiNode) => storeInternals(node.stores()[0] as Store).core
const countKeys = async (node: TsunagiNode, prefix: string) => (await collect(coreOf(node).scan(prefix, false))).length

async function start(node: TestClusterOptions = {}) {
  const started = await startHosts({ Shelf }, { node, store: { name: `actors_${randomUUID().slice(0, 8)}` } })
  return { ...started, shelf: started.caller.actor<Shelf>('Shelf', 'a') }
}

function testEngine(options: () => TestClusterOptions): void {
  it('gives each of many concurrent lists its own keys', async () => {
    const { caller } = await start(options())
    const shelves = range(12).map((i) => ({
      shelf: caller.actor<Shelf>('Shelf', `${i}`),
      keys: range(i % 5).map((key) => `${i}-${key}`),
      listing: { reverse: i % 2 === 1, limit: i < 8 ? 10 : 2 },
    }))
    await Promise.all(shelves.map(({ keys, shelf }) => shelf.write({ ...withKeys(keys), other: 1 })))

    const lists = await Promise.all(shelves.map(({ listing, shelf }, i) => shelf.keys({ ...listing, prefix: `${i}` })))

    expect(lists).toEqual(
      shelves.map(({ keys, listing }) => (listing.reverse ? keys.toReversed() : keys).slice(0, listing.limit)),
    )
  })

  it('completes concurrent lists that exceed their share of a request, in keys or in bytes', async () => {
    const { caller } = await start(options())
    const shelves = range(100).map((i) => caller.actor<Shelf>('Shelf', `${i}`))
    const keys = range(60).map((key) => `${100 + key}`)
    await Promise.all(shelves.map((shelf) => shelf.write({ ...withKeys(keys), 110: Buffer.alloc(100_000) })))

    expect(await Promise.all(shelves.map((shelf) => shelf.keys()))).toEqual(shelves.map(() => keys))
    const sizes = await Promise.all(shelves.map((shelf) => shelf.firstSize({ start: '110' })))
    expect(sizes).toEqual(shelves.map(() => 100_000))
  })

  it('keeps the writes of methods that succeed, with their types, for each actor', async () => {
    const { caller, shelf } = await start(options())
    const values = { bytes: Buffer.from('a'), count: 1, big: 1n, '': new Set([new Date(0)]), ['😀'.repeat(250)]: null }

    await shelf.write({ ...values, gone: 1 })
    await shelf.write({ gone: undefined })
    await expect(shelf.write({ count: 2, big: undefined, gone: 2 }, true)).rejects.toThrow('failed')
    await caller.stopActor('Shelf', 'a')

    for (const [key, value] of Object.entries(values)) expect(await shelf.get(key)).toStrictEqual(value)
    expect(await shelf.get('gone')).toBeUndefined()
    expect(await caller.actor<Shelf>('Shelf', 'b').keys()).toEqual([])
  })

  it('lists ranges in order, across pages and with uncommitted writes', async () => {
    const { shelf } = await start(options())
    const keys = ['a', 'a\0', 'ab', 'b', ...MANY, '\uff5e', '😀']
    await shelf.write(withKeys(keys.toReversed()))

    expect(await shelf.keys()).toEqual(keys)
    expect(await shelf.keys({ reverse: true, limit: 1050 })).toEqual(keys.toReversed().slice(0, 1050))
    expect(await shelf.keys({ prefix: 'a' })).toEqual(['a', 'a\0', 'ab'])
    expect(await shelf.keys({ start: 'ab', end: 'm1001' })).toEqual(['ab', 'b', 'm1000'])
    expect(await shelf.keys({ prefix: 'm', end: 'm1005', reverse: true, limit: 2 })).toEqual(['m1004', 'm1003'])
    expect(await shelf.keys({ prefix: 'a', start: 'b' })).toEqual([])
    expect(await shelf.keys({ limit: 3 }, { a: undefined, ab: undefined, aa: 1 })).toEqual(['a\0', 'aa', 'b'])
    expect(await shelf.keys({ limit: 3 })).toEqual(['a\0', 'aa', 'b'])
  })

  it('deletes all keys at once, and cleans up without touching the next instance', async () => {
    const { caller, host, shelf } = await start(options())
    await shelf.write(withKeys(MANY))

    await caller.deleteActor('Shelf', 'a')

    expect(await collect(caller.listActors('Shelf'))).toEqual([])
    expect(await shelf.keys({}, { m1000: 'new' })).toEqual(['m1000'])
    await expect.poll(() => countKeys(host, TRASH_PREFIX), EVENTUALLY).toBe(0)
    expect(await countKeys(host, STORAGE_PREFIX)).toBe(1)
    expect(await shelf.get('m1000')).toBe('new')
  })

  it('is backed up together with the state while the actor is busy', async () => {
    const [{ host, shelf }, target] = [await start(options()), await start()]
    await shelf.write(withKeys(MANY))
    await shelf.advance()
    // A host on a server keeps no values, so the export loads them, as the command does.
    await using others = await startCluster(1, options())
    const { name } = coreOf(host).options
    const source =
      coreOf(host).remote === undefined ? coreOf(host) : storeInternals(others.nodes[0].store({ name })).core

    let isExporting = true
    const busy = (async () => {
      while (isExporting) await shelf.advance()
    })()
    const { info, pages } = await startExport(source)
    const entries = (await collect(pages)).flat()
    isExporting = false
    await busy

    const core = coreOf(target.host)
    const plan = { checksum: '', fence: info.fence, heads: [], functions: [], restart: false }
    const restore = new StoreImport(core, { raiseFence: async () => {} }, plan)
    await restore.write(entries)
    await restore.finish()
    const version = await target.shelf.version()
    expect(await target.shelf.keys()).toEqual([`a${version}`, ...MANY, `z${version}`])
  })
}

describe("an actor's storage", () => {
  testEngine(() => ({}))

  it('rejects invalid keys, writes outside a turn, and too many writes in one turn', async () => {
    const { shelf } = await start({ limits: { actorWriteBytes: 2000 } })

    await expect(shelf.write({ ['😀'.repeat(251)]: 1 })).rejects.toThrow('at most 1000 bytes')
    await expect(shelf.keys('a' as never)).rejects.toThrow('{ prefix }')
    await expect(collect(shelf.writeInStream())).rejects.toThrow('runExclusive')
    await expect(shelf.write(withKeys(MANY))).rejects.toThrow('limits.actorWriteBytes')
    expect(await shelf.keys()).toEqual([])
  })

  it('delays a burst of calls instead of building one huge commit', async () => {
    const { host } = await start()
    const submit = vi.spyOn(coreOf(host).engine, 'submit')

    await Promise.all(range(12).map((key) => host.actor<Shelf>('Shelf', 'a').write({ [key]: Buffer.alloc(400_000) })))

    expect(Math.max(...submit.mock.calls.map(([command]) => ('writes' in command ? command.writes.length : 0)))).toBe(4)
  })

  it('leaves nothing behind once its last key is deleted', async () => {
    const { caller, shelf } = await start()
    for (const value of [1, undefined]) {
      await shelf.write({ a: value })
      await caller.stopActor('Shelf', 'a')
      expect(await collect(caller.listActors('Shelf'))).toHaveLength(value ?? 0)
    }
  })

  it('is not created by deleting a key, so the empty actor still expires', async () => {
    const { host, shelf } = await start()
    const readExpiry = async () => (await coreOf(host).read(`${RECORD_PREFIX}Shelf:a`))!.expiresAt

    await shelf.write({ a: undefined })
    expect(await readExpiry()).toBeDefined()

    await shelf.write({ a: undefined, b: 1 })
    expect(await readExpiry()).toBeUndefined()
  })

  it('works without a host', async () => {
    expect(await new Shelf().keys({ reverse: true }, { a: 1, b: 2, c: undefined })).toEqual(['b', 'a'])
  })
})

describe('on a server', { tags: ['long'] }, () => {
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, "an actor's storage", (server) =>
      testEngine(() => ({ stores: { engine: kind.engine(server().url) } })),
    )
  }
})

it('rejects a storage key that is not a string, or that would sort after every range', async () => {
  const { shelf } = await start()
  for (const key of [1 as never, 'a\u{10ffff}']) await expect(shelf.get(key)).rejects.toThrow('a well-formed string')
})
