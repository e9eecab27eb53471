/** @module-tag slow */
import { describe, expect, it, onTestFinished } from 'vitest'
import { createLogger, silentLogger } from '../../../src/base/logger.ts'
import type { Process } from '../../../src/erlang/process/process.ts'
import { encode, type Term } from '../../../src/erlang/term/index.ts'
import type { BackupEntry } from '../../../src/store/backup/backup-entry.ts'
import { remoteSteps } from '../../../src/store/backup/backup-server.ts'
import type { BackupSteps } from '../../../src/store/backup/backup-steps.ts'
import type { ImportPlan } from '../../../src/store/backup/store-import.ts'
import { HEAD, SET_ASIDE_PREFIX, statePrefix } from '../../../src/store/engine/service-keys.ts'
import type { StoreOptions } from '../../../src/store/store-options.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { idle } from '../../erlang/process/observe.ts'

const PLAN: ImportPlan = { checksum: 'first', fence: 5, heads: [], functions: [], restart: false }

function entry(key: string, value: Term, lifetime = {}): BackupEntry {
  return { key, value: encode(value).toString('base64'), ...lifetime }
}

function refusal(message: string) {
  return { code: 'ERR_BACKUP', message: expect.stringContaining(message) }
}

/** Opens a store. Each call of `connect` gets new steps from its server, as each run of the command does. */
async function open(options: StoreOptions = {}, logger = silentLogger) {
  const cluster = await startCluster(1, { logger })
  onTestFinished(() => cluster.close())
  const node = cluster.nodes[0]!
  const store = node.store({ name: 'shop', ...options })
  await store.ready()

  const caller = await new Promise<Process>((resolve) => {
    node.spawn((self) => {
      resolve(self)
      return idle(self)
    })
  })
  return { node, store, connect: () => remoteSteps(caller, node.name, 'shop', 30_000) }
}

async function readPages(steps: BackupSteps): Promise<(readonly BackupEntry[])[]> {
  const page = await steps.readPage()
  return page.length === 0 ? [] : [page, ...(await readPages(steps))]
}

describe('an export', () => {
  it('has the values from its start, in pages, and no locks', async () => {
    const { store, connect } = await open()
    await store.putMany(Array.from({ length: 1001 }, (_, i): [string, number] => [`k${i}`, i]))
    const steps = await connect()
    const [info, fence] = await store.lock('job', async ({ fence }) => [await steps.startExport(), fence] as const)
    await store.put('k0', 'later')

    const pages = await readPages(steps)
    expect(pages.map(({ length }) => length)).toEqual([1000, 1])
    expect(pages[0]).toContainEqual(entry('k0', 0))
    expect(info.total).toBe(1001)
    expect(info.fence).toBeGreaterThanOrEqual(fence)
  })

  it('is refused until an import has finished', async () => {
    const { connect } = await open()
    const [importing, exporting] = [await connect(), await connect()]
    await importing.startImport(PLAN)
    await expect(exporting.startExport()).rejects.toMatchObject(refusal('is incomplete'))
    await importing.finishImport()
    expect(await exporting.startExport()).toMatchObject({ total: 0 })
  })
})

it('the records of a merge that 1.x had not finished are kept and exported, and their service starts', async () => {
  const lines: string[] = []
  const { node, store, connect } = await open(
    {},
    createLogger((_level, _data, message) => void lines.push(message)),
  )
  const head = entry(statePrefix('stock') + HEAD, [0, 0])
  const entries = [entry(`${statePrefix('stock')}tea`, 3), entry(`${SET_ASIDE_PREFIX}stock\0set\0tea`, 'change')]
  const steps = await connect()
  await steps.startImport({ ...PLAN, heads: [head] })
  await steps.writePage(entries)
  await steps.finishImport()

  await steps.startExport()
  expect(new Set((await readPages(steps)).flat())).toEqual(new Set([head, ...entries]))
  store.service('stock', (state) => ({ handleCall: () => [...state] }))
  expect(await node.service('stock').call(null)).toEqual([['tea', 3]])
  expect([...store.keys()]).toEqual([])
  for (const text of ['never applied', 'interrupted in a merge'])
    expect(lines).toContainEqual(expect.stringContaining(text))
})

describe('an import', () => {
  it('keeps a service from starting on part of its state', async () => {
    const { node, store, connect } = await open()
    const steps = await connect()
    await steps.startImport({ ...PLAN, heads: [entry(statePrefix('stock') + HEAD, [1, 1, 1])] })
    store.service('stock', (state) => ({ handleCall: () => state.get('tea') }))
    await expect(node.service('stock').call(null, { timeout: 500 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })

    await steps.writePage([entry(`${statePrefix('stock')}tea`, 3)])
    await steps.finishImport()
    expect(await node.service('stock').call(null)).toBe(3)
  })

  it('keeps lifetimes, skips expired values, and stays ahead of the failovers of the exported store', async () => {
    const { store, connect } = await open()
    const [steps, now] = [await connect(), Date.now()]
    const [past, future] = [now - 3_600_000, now + 3_600_000]
    await steps.startImport(PLAN)
    const entries = [
      entry('fresh', 1, { staleAt: future, expiresAt: future + 3_600_000 }),
      entry('stale', 2, { staleAt: past, expiresAt: future }),
      entry('expired', 3, { staleAt: past, expiresAt: past }),
    ]
    expect(await steps.writePage(entries)).toBe(1)
    await steps.finishImport()

    const hoursLeft = (key: string) => Math.round((store.entry(key)!.expiresAt! - now) / 3_600_000)
    expect([hoursLeft('fresh'), hoursLeft('stale'), store.has('expired')]).toEqual([2, 1, false])
    expect(await store.lock('job', ({ fence }) => fence)).toBeGreaterThan(1000 * 2 ** 32)
  })

  it('is resumed only by the same file, unless it is restarted', async () => {
    const { store, connect } = await open()
    const [first, second] = [await connect(), await connect()]
    await first.startImport(PLAN)
    await first.writePage([entry('a', 1), entry('expired', 2, { staleAt: 1, expiresAt: 1 })])
    expect(await second.startImport(PLAN)).toBe(2)
    await expect(first.finishImport()).rejects.toMatchObject(refusal('another import wrote'))

    const other = { ...PLAN, checksum: 'second' }
    await expect(second.startImport(other)).rejects.toMatchObject(refusal('another file'))
    expect(await second.startImport({ ...other, restart: true })).toBe(0)
    await second.finishImport()
    expect([...store.keys()]).toEqual([])
  })

  it('is refused by a store that has data', async () => {
    const { store, connect } = await open()
    await store.put('a', 1)
    const steps = await connect()
    await expect(steps.startImport({ ...PLAN, restart: true })).rejects.toMatchObject(refusal('is not empty'))
    await expect(steps.writePage([entry('a', 2)])).rejects.toMatchObject(refusal('was not started'))
  })

  it("is refused with access: 'read', which allows an export", async () => {
    const steps = await (await open({ access: 'read' })).connect()
    await expect(steps.startImport(PLAN)).rejects.toMatchObject(refusal("access: 'read'"))
    await steps.startExport()
    expect(await steps.readPage()).toEqual([])
  })

  it.for([
    ['key', entry('', 1)],
    ['expiry', entry('b', 1, { staleAt: 2, expiresAt: 1 })],
    ['value', { key: 'b', value: 'AQ==' }],
  ] as const)('writes nothing of a page with an invalid %s', async ([part, invalid]) => {
    const { store, connect } = await open()
    const steps = await connect()
    await steps.startImport(PLAN)
    await expect(steps.writePage([entry('a', 1), invalid])).rejects.toMatchObject(refusal(`the ${part} is invalid`))
    await steps.finishImport()
    expect(store.has('a')).toBe(false)
  })
})
