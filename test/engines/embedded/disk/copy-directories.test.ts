/** @module-tag slow */
import { existsSync, mkdirSync, readdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { CookieGuard } from '../../../../src/engines/embedded/disk/cookie-guard.ts'
import {
  CopyDirectories,
  type CopyDirectoryOptions,
  type OpenDirectory,
} from '../../../../src/engines/embedded/disk/copy-directories.ts'
import type { DirectoryLock } from '../../../../src/engines/embedded/disk/directory-lock.ts'
import { folderPath, folderPaths } from '../../../../src/engines/embedded/disk/folders.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { type FolderSpec, MERGE_PART, reader, writeFolders } from './saved-folders.ts'

type Options = Partial<CopyDirectoryOptions>

const SHORT = { log: ['1a'] }
const LONG = { log: ['1a', '1a'] }
const RIVAL = { log: ['2b'] }
const storeId = 'store'
/** More entries than a reader keeps in memory. */
const LONG_LOG = 8192

function directoriesOf(path: string, options: Options = {}): CopyDirectories {
  const defaults = { sync: false, store: 'orders', client: 'a#1', hasMembers: false, cookies: undefined }
  return new CopyDirectories({ ...defaults, path, reader, onDamage: () => {}, ...options })
}

function open(path: string, options?: Options) {
  const opened = runToEnd(directoriesOf(path, options).open())
  if (typeof opened === 'object' && 'lock' in opened) onTestFinished(() => opened.lock.release())
  return opened
}

/** Locks a folder as a running process does. */
async function hold(path: string, { busy = false, store = 'orders' } = {}): Promise<void> {
  const lock = directoriesOf(path, { client: 'b#1', store }).take(path) as DirectoryLock
  onTestFinished(() => lock.release())
  if (!busy) await lock.setBusy(false)
}

/** Leaves the lock of a process that cannot be checked. */
function holdElsewhere(path: string, { isExpired = false, store = 'orders' } = {}): void {
  writeFileSync(join(path, 'lock'), JSON.stringify({ pid: 1, host: 'localhost', system: 'other', token: 't', store }))
  if (isExpired) utimesSync(join(path, 'lock'), 0, 0)
}

const lockedIn = (directory: string): string[] => folderPaths(directory).filter((it) => existsSync(join(it, 'lock')))

describe('a process locks only', () => {
  it.each<[string, FolderSpec[], number, Options?]>([
    ['the first folder if none has data', [{}, {}], 1],
    ['the folder of 1.x that has every write', [SHORT, LONG, SHORT], 2],
    ['a damaged folder rather than an empty one', [{}, { isDamaged: true }], 2],
    [
      "a member's folder rather than those that it has left",
      [LONG, { ...SHORT, isMember: true }, RIVAL],
      2,
      { hasMembers: true },
    ],
    ['the latest folder once the node is no member', [LONG, { ...SHORT, isMember: true }], 1],
    ['the latest folder if the node was no member', [SHORT, LONG], 2, { hasMembers: true }],
    [
      "the store's latest folder, even if an earlier one has other writes",
      [
        { ...LONG, storeId },
        { ...RIVAL, storeId },
      ],
      2,
    ],
    ['a migrated folder rather than later data of 1.x', [RIVAL, { ...SHORT, storeId }], 2],
    ['an emptied folder of the store rather than data of 1.x', [LONG, { storeId }], 2],
    ['a folder of the store with data rather than an emptied one', [{ storeId }, { ...SHORT, storeId }], 2],
    [
      'a recovered store rather than a later log of the store that it replaces',
      [
        { ...RIVAL, storeId },
        { ...SHORT, storeId: 'new', replaces: [storeId] },
      ],
      2,
    ],
    [
      'the latest of two unrelated stores',
      [
        { ...SHORT, storeId },
        { ...RIVAL, storeId: 'other' },
      ],
      2,
    ],
    [
      'an earlier folder if the latest has an heir',
      [
        { ...LONG, storeId, heir: 'x' },
        { ...SHORT, storeId },
      ],
      2,
    ],
    [
      'a new folder if the others are being inherited',
      [{ heir: 'x' }, { heir: 'x' }, { storeId, isDiscarded: true }],
      4,
    ],
  ])('%s', async (_title, folders, number, options) => {
    const [directory] = await writeFolders(folders)
    const path = folderPath(directory, number)
    expect(open(directory, options)).toMatchObject({ lock: { directory: path }, mustSave: false })
    expect(lockedIn(directory)).toEqual([path])
  })
})

describe('folders of 1.x', () => {
  it('are left to the operator, unlocked, if they have diverged', async () => {
    const [older, later] = await writeFolders([SHORT, RIVAL])
    expect(open(older)).toMatchObject({ split: [later, older], saved: { meta: { currentTerm: { epoch: 2 } } } })
    expect(lockedIn(older)).toEqual([])
  })

  it('are left to the operator after an unfinished merge', async () => {
    const [directory] = await writeFolders([{ log: ['1a', ['1a', MERGE_PART]] }])
    expect(open(directory)).toMatchObject({ split: [directory] })
  })

  it('are no split while another process uses a folder that may have the writes of both', async () => {
    const [directory, later, used] = await writeFolders([SHORT, RIVAL, { log: ['3c'] }])
    await hold(used)
    expect(open(directory)).toMatchObject({ lock: { directory: later } })
  })

  it('are a split if the folder of the other process is empty', async () => {
    const [older, later, used] = await writeFolders([SHORT, RIVAL, {}])
    await hold(used)
    expect(open(older)).toMatchObject({ split: [later, older] })
  })

  it('are no split once one has been migrated, even if its `copy` file is lost', async () => {
    const [directory, migrated] = await writeFolders([SHORT, { ...RIVAL, storeId }])
    rmSync(join(migrated, 'copy'))
    expect(open(directory)).toMatchObject({ lock: { directory: migrated }, saved: { meta: { copy: { ids: [] } } } })
  })
})

describe('when another process holds the first folder, a process', () => {
  const BUSY = { busy: true }

  it.each<[string, FolderSpec[], (path: string) => unknown, number | RegExp]>([
    ['starts empty', [SHORT], hold, 2],
    [
      'waits rather than start empty while the holder opens or closes',
      [SHORT, {}],
      (it) => hold(it, BUSY),
      /still opening/,
    ],
    ['does not wait for a busy holder without data', [{}], (it) => hold(it, BUSY), 2],
    ['does not wait for a busy holder if a free folder has data', [LONG, SHORT], (it) => hold(it, BUSY), 2],
    ['waits until it knows whether the holder runs', [LONG, SHORT], holdElsewhere, /may still be using/],
    [
      "waits for another store's holder that may have exited",
      [{}],
      (it) => holdElsewhere(it, { store: 'x' }),
      /may still/,
    ],
  ])('%s', async (_title, folders, lock, expected) => {
    const [directory] = await writeFolders(folders)
    await lock(directory)
    const path = typeof expected === 'number' ? folderPath(directory, expected) : undefined
    const opened = open(directory)
    if (path === undefined) expect(opened).toMatch(expected as RegExp)
    else expect(opened).toMatchObject({ lock: { directory: path }, mustSave: false })
    expect(lockedIn(directory).slice(1)).toEqual(path === undefined ? [] : [path])
  })
})

it('a directory that another store uses is refused, and no lock is left behind', async () => {
  const [directory, used] = await writeFolders([{}, {}])
  await hold(used, { store: 'users' })
  expect(() => open(directory)).toThrow(expect.objectContaining({ code: 'ERR_STORE_LOCKED' }))
  expect(lockedIn(directory)).toEqual([used])
})

it('an empty folder is never one that is held or has data', async () => {
  const [directory, used] = await writeFolders([{}, {}, SHORT])
  await hold(used)
  const { lock } = directoriesOf(directory).openEmpty()
  onTestFinished(() => lock.release())
  expect(lockedIn(directory)).toEqual([used, folderPath(directory, 4)])
})

describe('opening a folder', () => {
  it.each([
    ['rewrites its data', SHORT, true, ['1.log', '3.log']],
    ['has nothing to rewrite if it is empty', {}, false, ['2.log']],
  ])('whose holder may still be writing skips a file number, and %s', async (_title, folder, mustSave, logs) => {
    const [directory] = await writeFolders([folder])
    holdElsewhere(directory, { isExpired: true })
    const opened = open(directory) as OpenDirectory
    await opened.disk.write([{ meta: { currentTerm: { epoch: 2, loader: 'a' } }, state: undefined, entries: [] }])
    await opened.disk.close()
    expect([opened.mustSave, readdirSync(directory).filter((it) => it.endsWith('.log'))]).toEqual([mustSave, logs])
  })

  it.each<[string, FolderSpec, Options, boolean]>([
    ['of 1.x applies a long log while it reads it', {}, {}, true],
    ['of a member of 1.x applies no entry that may be uncommitted', { isMember: true }, { hasMembers: true }, false],
    ['of a store applies no such entry, even from 1.x', { id: 'id' }, {}, false],
  ])('%s', async (_title, folder, options, isApplied) => {
    const [directory] = await writeFolders([{ ...folder, log: new Array(LONG_LOG).fill('1a') }])
    if (folder.id !== undefined) writeFileSync(join(directory, 'copy'), JSON.stringify({ storeId }))
    const { saved } = runToEnd(directoriesOf(directory, options).read(directory))
    expect(saved?.state !== undefined).toBe(isApplied)
  })

  it.each([true, false])('reports damage only if there is any (%s)', async (isDamaged) => {
    const [directory] = await writeFolders([{ ...SHORT, isDamaged }])
    const damaged: string[] = []
    open(directory, { onDamage: (path) => void damaged.push(path) })
    expect(damaged).toEqual(isDamaged ? [directory] : [])
  })

  it('in a default directory lets it record the cookie', async () => {
    const [directory] = await writeFolders([{}])
    const { disk } = open(directory, { cookies: new CookieGuard(() => 'secret', true) }) as OpenDirectory
    await disk.copy.rewrite()
    expect(new CookieGuard(() => 'other', true).accepts(disk.copy.record.cookie)).toBe(false)
  })

  it('releases the other folders before it reads its own', async () => {
    const [directory, own] = await writeFolders([{}, { isDamaged: true }])
    const locked: string[] = []
    open(directory, { onDamage: () => void locked.push(...lockedIn(directory)) })
    expect(locked).toEqual([own])
  })

  it('releases its lock if it fails', async () => {
    const [directory, second] = await writeFolders([{}, {}])
    for (const path of [directory, second]) mkdirSync(join(path, '1.log.new'))
    expect(() => open(directory)).toThrow()
    expect(() => directoriesOf(directory).openEmpty()).toThrow()
    expect(lockedIn(directory)).toEqual([])
  })
})
