import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import {
  describeSplit,
  divergedError,
  findContinuation,
  findCoveringCopy,
  folderUrl,
  hasUnfinishedMerge,
  sortByLastEntry,
  splitRemedy,
} from '../../../../src/engines/embedded/disk/covering-copy.ts'
import { inspectFolder } from '../../../../src/engines/embedded/disk/folders.ts'
import type { Saved } from '../../../../src/engines/embedded/replication/log/actions.ts'
import { NO_VERSION, type Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { SET_ASIDE_PREFIX, statePrefix } from '../../../../src/store/engine/service-keys.ts'
import { put } from '../replication/peer-messages.ts'
import { type EntrySpec, type FolderSpec, logOf, MERGE_PART, reader, writeFolders } from './saved-folders.ts'

const NONE: Operation = { kind: 'none' }
const storeId = 'store'

const find = (paths: readonly string[]) => runToEnd(findCoveringCopy(paths.map(inspectFolder), reader))
/** The last operation of a merge with a side that had these entries. */
const mergeOf = (...log: EntrySpec[]) => ({ ...MERGE_PART, vector: logOf(log).map(({ version }) => version) })

it('folders are sorted by their last entries, with those of 1.x last', async () => {
  const paths = await writeFolders([
    { log: ['1a'], storeId },
    { log: ['1a'] },
    { log: ['3a'] },
    { log: ['2a'], storeId },
  ])
  const sorted = runToEnd(sortByLastEntry(paths.map(inspectFolder), reader))
  expect(sorted.map(({ path }) => paths.indexOf(path))).toEqual([3, 0, 2, 1])
})

describe('the covering copy', () => {
  it.each<[string, FolderSpec[], chosen: number, rivals: number[]]>([
    ['continues the others', [{ log: ['1a'] }, { log: ['1a', '2b'] }], 1, []],
    ['has merged the others', [{ log: ['1a', '1a'] }, { log: ['2b', ['2b', mergeOf('1a', '1a')]] }], 1, []],
    ['may lack entries that write nothing', [{ log: ['1a', ['1a', NONE]] }, { log: ['1a', '2b'] }], 1, []],
    [
      'is an earlier folder if the latest has written nothing since',
      [{ log: ['1a', '1a'] }, { log: ['1a', ['2b', NONE]] }],
      0,
      [],
    ],
    ['is the latest folder if none covers the others', [{ log: ['1a'] }, { log: ['3c'] }, { log: ['2b'] }], 1, [2, 0]],
    [
      'has no rival in its own store',
      [
        { log: ['1a'], storeId },
        { log: ['2b'], storeId },
      ],
      1,
      [],
    ],
    [
      'has no rival in a store that it replaces',
      [
        { log: ['1a'], storeId: 'new', replaces: [storeId] },
        { log: ['2b'], storeId },
      ],
      0,
      [],
    ],
    [
      'has a rival in an unrelated store',
      [
        { log: ['1a'], storeId: 'other' },
        { log: ['2b'], storeId },
      ],
      1,
      [0],
    ],
    ['is not a damaged folder', [{ log: ['1a'] }, { log: ['2b'], isDamaged: true }], 0, []],
  ])('%s', async (_title, folders, chosen, rivals) => {
    const paths = await writeFolders(folders)
    const { currentTerm } = find([paths[chosen]])?.contents.saved?.meta ?? {}
    expect(find(paths)).toMatchObject({
      path: paths[chosen],
      rivals: rivals.map((i) => paths[i]),
      contents: { saved: { meta: { currentTerm } } },
    })
  })

  it('does not exist without readable data', async () => {
    expect(find(await writeFolders([{}, { isDamaged: true }]))).toBeUndefined()
  })

  it('is not chosen if a file cannot be read for another reason than damage', async () => {
    const paths = await writeFolders([{}])
    mkdirSync(join(paths[0], '1.table'))
    expect(() => find(paths)).toThrow()
  })
})

it.each<[string, FolderSpec[], chosen: number, rivals: number[]]>([
  ['a later folder with its writes', [{ log: ['1a', ['1a', NONE]] }, { log: ['1a', '2b'] }], 1, []],
  ['itself if it is the latest', [{ log: ['1a', '2b'] }, { log: ['1a'] }], 0, []],
  ['itself if it is from 1.x and has diverged', [{ log: ['1a', '1a'] }, { log: ['1a', '2b'] }], 0, [1]],
  [
    'itself if it has diverged within a store',
    [
      { log: ['1a'], storeId },
      { log: ['2b'], storeId },
    ],
    0,
    [1],
  ],
  ['the latest folder of its own side', [{ log: ['1a'] }, { log: ['1a', '1a'] }, { log: ['2b'] }], 1, [2]],
  ['not a damaged folder', [{ log: ['1a'] }, { log: ['1a', '2b'], isDamaged: true }], 0, []],
])("a folder's continuation is %s", async (_title, folders, chosen, rivals) => {
  const paths = await writeFolders(folders)
  expect(runToEnd(findContinuation(paths[0], paths.map(inspectFolder), reader))).toMatchObject({
    path: paths[chosen],
    rivals: rivals.map((i) => paths[i]),
  })
})

describe('a merge of 1.x', () => {
  const ASIDE = `${SET_ASIDE_PREFIX}jobs`
  const merging = (key: string) => ({ ...put(key), kind: 'merge', vector: [], sessions: [] }) as Operation
  const tableWith = (key: string) => ({ state: { entries: new Map([[key, {}]]) } }) as Partial<Saved>
  const migrated = { meta: { currentTerm: NO_VERSION, copy: { storeId, replaces: [], ids: [], client: '' } } }
  const APPLIED: EntrySpec = ['1a', put(ASIDE, { bytes: undefined })]

  it.each<[string, boolean, EntrySpec[], Partial<Saved>?]>([
    ['there are no entries', false, []],
    ['there are only other entries', false, ['1a', ['1a', NONE]], tableWith('k')],
    ['its last operation is missing', true, [['1a', merging('k')], '1a']],
    [
      'its last operation is there',
      false,
      [
        ['1a', merging('k')],
        ['1a', mergeOf('1b')],
      ],
    ],
    [
      'it follows a finished one',
      true,
      [
        ['1a', mergeOf('1b')],
        ['1a', merging('k')],
      ],
    ],
    ['a later term has served its result', false, [['1a', merging('k')], '2a']],
    ['it only records the size of a side', false, [['1a', merging(`${statePrefix('')}side\0a`)]]],
    ['the table has changes that a service has set aside', true, [], tableWith(ASIDE)],
    [
      'the log has such changes',
      true,
      [
        ['1a', merging(ASIDE)],
        ['1a', mergeOf('1b')],
      ],
    ],
    ['the service has applied them', false, [APPLIED], tableWith(ASIDE)],
    ['the folder has been migrated', false, [['1a', merging('k')]], migrated],
  ])('if %s, counts as unfinished: %s', (_title, isUnfinished, log, more) => {
    const saved = { meta: { currentTerm: NO_VERSION }, state: undefined, entries: logOf(log), ...more }
    expect(hasUnfinishedMerge(saved)).toBe(isUnfinished)
  })
})

describe.skipIf(process.platform === 'win32')('the advice for the operator', () => {
  it.each([
    ['/data', '/data', 'file:/data/process-1'],
    ['/data', '/data/process-2', 'file:/data/process-2'],
    ["/Jo's data", "/Jo's data", "'file:/Jo'\\''s data/process-1'"],
  ])('selects, of %s, only the folder %s', (directory, path, url) => {
    expect(folderUrl(directory, path)).toBe(url)
  })

  it('tells diverged folders from an unfinished merge', () => {
    const error = divergedError('orders', '/data', ['/data', '/data/process-2'])
    expect(error).toMatchObject({ code: 'ERR_STORE_SPLIT', message: expect.stringContaining('have diverged') })
    expect(describeSplit(['/data'])).toContain('has an unfinished merge')
  })

  it.each([
    [undefined, 'import file:/data/process-1 FILE`, and start this node first'],
    [
      'b',
      'import file:DIRECTORY/process-1 FILE` on b, with the DIRECTORY that you moved away there, and start b first',
    ],
  ])('imports the data on a node that can lead (member: %s)', (member, ending) => {
    expect(splitRemedy('orders', '/data', ['/data'], member)).toContain(ending)
  })
})
