/** @module-tag long */
// Opens the directories that `record-directories.ts` has recorded.
import { cpSync, readdirSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { runHere } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { filesOf, restoreScenario, startWorkers, valuesOf, WAIT } from '../engines/embedded/disk/workers.ts'

const members = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)

let root: string
let shared: string

beforeEach(() => {
  const folder = new Folder()
  root = folder.path
  shared = join(root, 'shared')
  return () => folder[Symbol.dispose]()
})

const machines = (...names: string[]): string[] => names.map((name) => join(root, name))

/** Checks the values on every node, and that they outlive a write and a restart. */
async function expectOpensWhole(directories: string[], expected: object | undefined, options = {}): Promise<void> {
  for (const added of [{}, { added: 1 }]) {
    await using workers = await startWorkers(directories, options)
    for (const store of workers.stores) expect(await valuesOf(store)).toEqual({ ...expected, ...added })
    await workers.stores[0].put('added', 1, WAIT)
    expect(workers.cluster.lines('error', '')).toEqual([])
  }
}

/** Exports a directory, imports the file into a new one, and returns its values. */
async function exported(url: string): Promise<Record<string, unknown>> {
  using target = new Folder()
  const file = join(target.path, 'backup.jsonl')
  for (const args of [
    ['export', url],
    ['import', `file:${target.path}/data`],
  ]) {
    const { code, error } = await runHere(['store', ...args, file])
    expect(code, error).toBe(0)
  }
  await using workers = await startWorkers([join(target.path, 'data/tsunagi_store')])
  return await valuesOf(workers.stores[0])
}

async function splitError(directories: string[]): Promise<string> {
  await using workers = await startWorkers(directories)
  let message = ''
  for (const store of workers.stores) {
    const error = await store.put('k', 1, WAIT).catch((error) => error)
    expect(error).toMatchObject({ code: 'ERR_STORE_SPLIT' })
    await expect(store.get('both')).rejects.toMatchObject({ code: 'ERR_STORE_SPLIT' })
    message = error.message
  }
  return message
}

describe.each(['closed', 'killed'])('a cluster of 1.1.0 that was %s', { timeout: 120_000 }, (how) => {
  it.each([1, 2, 4])('opens whole from a shared directory, with %i processes', async (count) => {
    const { cluster } = restoreScenario(`shared-${how}`, root)
    await expectOpensWhole(new Array(count).fill(shared), cluster)
  })

  it('opens whole on separate machines', async () => {
    const { cluster } = restoreScenario(`machines-${how}`, root)
    await expectOpensWhole(machines('a', 'b', 'c'), cluster)
  })

  it('opens whole with members', async () => {
    const { cluster } = restoreScenario(`members-${how}`, root)
    await expectOpensWhole(machines('a', 'b', 'c'), cluster, { members })
  })

  it('opens whole with a majority of its members', async () => {
    const { cluster } = restoreScenario(`members-${how}`, root)
    await expectOpensWhole(machines('a', 'b'), cluster, { members })
  })

  it.each([
    ['shared', 'shared'],
    ['members', 'b'],
  ])('exports whole and unchanged: %s', async (layout, folder) => {
    const { cluster } = restoreScenario(`${layout}-${how}`, root)
    const before = filesOf(root)
    expect(await exported(`file:${join(root, folder)}`)).toEqual(cluster)
    expect(filesOf(root)).toEqual(before)
  })
})

describe('the directories of 1.1.0', { timeout: 120_000 }, () => {
  it('open whole after a merge', async () => {
    const { cluster } = restoreScenario('shared-merged', root)
    await expectOpensWhole([shared], cluster)
  })

  it('lose their stale copies, which a later repair could revive', async () => {
    restoreScenario('shared-killed', root)
    await using workers = await startWorkers([shared])
    await workers.stores[0].ready(WAIT)
    const foldersWithLogs = () => Object.keys(filesOf(shared)).filter((name) => name.endsWith('.log'))
    await expect.poll(foldersWithLogs, WAIT).toHaveLength(1)
  })

  it('are split if they have diverged in one directory, and each exports as the error says', async () => {
    const { a, b } = restoreScenario('shared-diverged', root)
    const before = filesOf(root)

    const message = await splitError([shared, shared])
    const whole = await runHere(['store', 'export', `file:${shared}`, join(root, 'backup.jsonl')])
    expect(whole).toMatchObject({ code: 1, error: expect.stringContaining('have diverged') })

    const urls = [...message.matchAll(/store export (\S+) FILE/g)].map(([, url]) => url as string).sort()
    expect([await exported(urls[0] as string), await exported(urls[1] as string)]).toEqual([a, b])
    expect(filesOf(root)).toEqual(before)
  })

  it('are split if they have diverged on separate machines', async () => {
    const { a, b } = restoreScenario('machines-diverged', root)
    const before = filesOf(root)

    expect(await splitError(machines('a', 'b'))).toContain('tsunagi store export')

    expect([await exported(`file:${root}/a`), await exported(`file:${root}/b`)]).toEqual([a, b])
    expect(filesOf(root)).toEqual(before)
  })

  it('are split if a merge is unfinished', async () => {
    const { a } = restoreScenario('machines-merging', root)
    const before = filesOf(root)

    expect(await splitError(machines('a'))).toContain('unfinished merge')

    expect(await exported(`file:${root}/a`)).toEqual(a)
    expect(filesOf(root)).toEqual(before)
  })

  it('report a diverged folder that turns up after the migration, and keep it', async () => {
    const { a } = restoreScenario('machines-diverged', root)
    await expectOpensWhole(machines('a'), a)
    const late = join(root, 'a/process-2')
    renameSync(join(root, 'b'), late)
    const before = filesOf(late)

    await using workers = await startWorkers(machines('a'))

    expect(await valuesOf(workers.stores[0])).toEqual({ ...a, added: 1 })
    await expect.poll(() => workers.cluster.lines('error', `export file:${late}`), WAIT).toHaveLength(1)
    expect(filesOf(late)).toEqual(before)
  })

  it('of a member open whole beside the folders that it left before it became one', async () => {
    const { cluster } = restoreScenario('members-killed', root)
    using other = new Folder()
    restoreScenario('machines-diverged', other.path)
    cpSync(join(other.path, 'b'), join(root, 'b/process-2'), { recursive: true })

    await using workers = await startWorkers(machines('a', 'b'), { members })

    expect(await valuesOf(workers.stores[0])).toEqual(cluster)
    expect(readdirSync(join(root, 'b/process-2'))).toContain('1.log')
  })
})
