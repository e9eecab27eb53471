/**
 * Interrupts every file operation of a first start, an inheritance and a migration in turn, with a crash and with an error.
 * Of the errors in reads and locks, the seed selects every 41st. Set `TSUNAGI_DISK_STRIDE=1` to run them all.
 *
 * @module-tag long
 * @module-tag isolated
 */
import { mkdirSync, mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { CopyFile } from '../../../../src/engines/embedded/disk/copy-file.ts'
import { readDirectory } from '../../../../src/engines/embedded/disk/disk-reader.ts'
import { folderPaths, inspectFolder } from '../../../../src/engines/embedded/disk/folders.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { Folder } from '../../../config/folder.ts'
import { FaultyDisk } from '../../../support/faulty-disk.ts'
import { seed } from '../../../support/seed.ts'
import { DiskStage } from './disk-stage.ts'
import { copyAsKilled, filesOf, restoreScenario, startWorkers, valuesOf, WAIT } from './workers.ts'

const STRIDE = Number(process.env.TSUNAGI_DISK_STRIDE ?? 41)
const reader = { read: () => ({ value: 1, shared: true }) }

let root: string

beforeEach(() => {
  const folder = new Folder()
  root = folder.path
  return () => folder[Symbol.dispose]()
})

/** Each fills the directory `shared`, and returns its values. */
const scenarios: Record<string, (shared: string) => Promise<object | undefined>> = {
  async 'a first start'(shared) {
    mkdirSync(shared)
    return {}
  },

  async 'an inheritance'(shared) {
    const live = join(root, 'live')
    await using workers = await startWorkers([live, live, live])
    for (const store of workers.stores) await store.ready({ ...WAIT, nodes: 2 })
    await workers.stores[0].put('first', 1, { ...WAIT, durability: 'all' })
    await workers.stores[0].put('second', 2, { ...WAIT, durability: 'all' })
    copyAsKilled(live, shared)
    return { first: 1, second: 2 }
  },

  'a migration': async () => restoreScenario('shared-killed', root).cluster,
}

const foldersWithData = (directory: string) =>
  folderPaths(directory)
    .map(inspectFolder)
    .filter((it) => it.hasData)

/** No folder has data of 1.x, or is in the middle of an inheritance. */
function isFinished(directory: string): boolean {
  const folders = folderPaths(directory).map(inspectFolder)
  return folders.every(({ hasData, heir, isDiscarded, storeId }) => !heir && !isDiscarded && (storeId || !hasData))
}

/** The ids that the folders could vote for if a process started from each. */
function votesIn(directory: string): string[] {
  const usable = foldersWithData(directory).filter(({ heir }) => heir === undefined)
  return usable.flatMap(({ path }) => {
    const { saved } = runToEnd(readDirectory(path, { reader }))
    return new CopyFile(path).verify(saved)?.meta.copy?.ids ?? []
  })
}

describe.each(Object.entries(scenarios))('%s', { timeout: 1_200_000 }, (_title, prepare) => {
  it('loses no write and duplicates no vote if the process is killed at any step', async () => {
    const shared = join(root, 'shared')
    const expected = await prepare(shared)
    const images = new Map<string, string>()
    {
      using disk = new FaultyDisk(shared)
      const keepImage = (): void => {
        const files = JSON.stringify(filesOf(shared))
        if (images.has(files)) return
        images.set(files, mkdtempSync(join(root, 'image-')))
        copyAsKilled(shared, images.get(files) as string)
      }
      // Copying takes many operations, so no other may be running meanwhile.
      disk.inject = () => void (disk.running.size === 0 && disk.bypass(keepImage))
      await using workers = await startWorkers([shared])
      await workers.stores[0].ready(WAIT)
      await vi.waitUntil(() => disk.bypass(() => isFinished(shared)), WAIT)
    }
    expect(images.size).toBeGreaterThan(4)

    for (const image of images.values()) {
      const step = Object.keys(filesOf(image)).join()
      expect(votesIn(image), step).toEqual([...new Set(votesIn(image))])
      for (const count of [1, 3]) {
        const copy = `${image}-${count}`
        copyAsKilled(image, copy)
        await using workers = await startWorkers(new Array(count).fill(copy))
        for (const store of workers.stores) expect(await valuesOf(store), step).toEqual(expected)
        await workers.stores[0].put('next', 1, WAIT)
        expect(workers.cluster.lines('error', ''), step).toEqual([])
      }
    }
  })

  it('finishes without a loss after any operation has failed', async () => {
    const shared = join(root, 'shared')
    const expected = await prepare(shared)

    async function run(failing: number): Promise<string[]> {
      const operations: string[] = []
      await using stage = await DiskStage.start(['a'])
      copyAsKilled(shared, stage.directory('a'))
      let step = ''
      stage.disk.inject = ({ name }) => {
        if (operations.push(name) - 1 !== failing) return undefined
        step = `${failing}: ${name}`
        return 'EIO'
      }
      const open = () => {
        try {
          return stage.open('a')
        } catch (error) {
          expect(error, step).toMatchObject({ code: 'ERR_STORE_DISK' })
          return stage.open('a')
        }
      }

      let store = open()
      const isDone = () => stage.disk.bypass(() => isFinished(stage.directory('a')))
      await stage
        .until(() => store.status.loader !== undefined && store.status.failure === undefined && isDone())
        .catch((error) => expect.fail(`${step}: ${error.message}\n${stage.cluster.lines('error', '').join('\n')}`))
      stage.disk.repair()
      await stage.finish(store.put('next', 1))
      await stage.finish(store.close())

      store = open()
      expect(await stage.finish(valuesOf(store)), step).toEqual({ ...expected, next: 1 })
      return operations
    }

    for (const [index, name] of (await run(-1)).entries()) {
      const isStep = /^(write|datasync|sync|rename|rm|open|close) (?!lock)/.test(name)
      if (isStep || (Math.abs(seed) + index) % STRIDE === 0) await run(index)
    }
  })
})
