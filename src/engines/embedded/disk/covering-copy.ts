// Finds the folder that has every write of the others, without changing any file.
import { join } from 'node:path'
import { SET_ASIDE_PREFIX } from '../../../store/engine/service-keys.ts'
import { StoreError } from '../../../store/engine/store-error.ts'
import type { ValueReader } from '../../../store/engine/stored-entry.ts'
import { compareTerms, NO_VERSION, type Version } from '../../../store/engine/version.ts'
import type { ReplicaMeta, Saved } from '../replication/log/actions.ts'
import type { VersionVector } from '../replication/log/log.ts'
import { isSizeKey } from '../replication/log/size-records.ts'
import { summarize } from '../replication/raft/histories.ts'
import type { Steps } from '../sliced-task.ts'
import { type DirectoryContents, readDirectory, readLastVersion } from './disk-reader.ts'
import { FIRST_FOLDER, type Folder } from './folders.ts'
import { DamagedError } from './records.ts'

/** The folder that has every write, or else the latest one. */
export interface CoveringCopy {
  readonly path: string
  readonly contents: DirectoryContents
  /** The folders with writes that this one lacks. */
  readonly rivals: readonly string[]
}

interface Summary {
  readonly path: string
  readonly copy: ReplicaMeta['copy']
  readonly vector: VersionVector
  readonly lastPersistent: Version
}

/** Sorts folders by their last entries, latest first. Folders from 1.x come last. */
export function* sortByLastEntry(
  folders: readonly Folder[],
  reader: ValueReader,
): Steps<(Folder & { last: Version })[]> {
  const found: (Folder & { last: Version })[] = []
  for (const folder of folders) {
    const last = folders.length > 1 ? yield* readLastVersion(folder.path, reader) : undefined
    found.push({ ...folder, last: last ?? NO_VERSION })
  }
  return found.sort(
    (a, b) => Number(a.storeId === undefined) - Number(b.storeId === undefined) || b.last.compare(a.last),
  )
}

/** Keeps one folder in memory at a time. Returns undefined if none has a readable table or log. */
export function* findCoveringCopy(folders: readonly Folder[], reader: ValueReader): Steps<CoveringCopy | undefined> {
  const summaries: Summary[] = []
  let read: Omit<CoveringCopy, 'rivals'> | undefined
  for (const { path, last, storeId } of yield* sortByLastEntry(folders, reader)) {
    // Usually the latest folder covers all others, and their last entries prove it.
    if (summaries.some(({ copy, vector }) => supersedes(copy, storeId) || vector.covers(last))) continue
    read = undefined
    const contents = yield* readUnlessDamaged(path, reader)
    if (contents?.saved === undefined) continue
    const { saved } = contents
    summaries.push({ path, copy: saved.meta.copy, ...summarize(saved) })
    read = { path, contents }
  }

  const rivalsOf = ({ copy, vector }: Summary): Summary[] =>
    summaries.filter((other) => !supersedes(copy, other.copy?.storeId) && !vector.mayCover(other.lastPersistent))
  const chosen = summaries.find((summary) => rivalsOf(summary).length === 0) ?? summaries[0]
  if (chosen === undefined) return undefined

  const { path } = chosen
  if (read?.path !== path) read = undefined
  const contents = read?.contents ?? (yield* readDirectory(path, { reader, isLogCommitted: true }))
  return { path, contents, rivals: rivalsOf(chosen).map((rival) => rival.path) }
}

/**
 * Finds the latest folder that has every write of `own`, which may be `own` itself. The rivals are the still later ones.
 * Even in one store, those are no substitute: a write that was never committed looks like one that a split copy has made.
 */
export function* findContinuation(
  own: string,
  folders: readonly Folder[],
  reader: ValueReader,
): Steps<CoveringCopy | undefined> {
  const saved = (yield* readUnlessDamaged(own, reader))?.saved
  if (saved === undefined) return undefined

  const { lastPersistent } = summarize(saved)
  const rivals: string[] = []
  for (const { path } of yield* sortByLastEntry(folders, reader)) {
    const contents = yield* readUnlessDamaged(path, reader)
    if (contents?.saved === undefined) continue
    if (path === own || summarize(contents.saved).vector.covers(lastPersistent)) return { path, contents, rivals }
    rivals.push(path)
  }
  return undefined
}

/** Within one store, the later log has every committed entry. A recovery overrides the store that it replaces. */
function supersedes(copy: ReplicaMeta['copy'], storeId: string | undefined): boolean {
  return storeId !== undefined && (copy?.storeId === storeId || copy?.replaces.includes(storeId) === true)
}

function* readUnlessDamaged(path: string, reader: ValueReader): Steps<DirectoryContents | undefined> {
  try {
    return yield* readDirectory(path, { reader, isLogCommitted: true })
  } catch (error) {
    if (error instanceof DamagedError) return undefined
    throw error
  }
}

/**
 * Whether a leader of 1.x stopped in the middle of a merge, so that the data has only some of the other side's writes. A
 * merge of an earlier term does not count, because 1.x has served its result since.
 */
export function hasUnfinishedMerge(saved: Saved): boolean {
  const { entries, meta } = saved
  if (meta.copy !== undefined) return false
  if (hasSetAsideChanges(saved)) return true

  const last = entries.at(-1)?.version
  if (last === undefined) return false

  for (const { operation, version } of entries.toReversed()) {
    if (compareTerms(version, last) !== 0) break
    // Only the last operation of a merge has a vector.
    if (operation.kind === 'merge' && !isSizeKey(operation.writes[0]?.key ?? '')) return operation.vector.length === 0
  }
  return false
}

/** Whether a service had yet to merge the other side's changes, such as its jobs. Only 1.x can apply them. */
function hasSetAsideChanges({ entries, state }: Saved): boolean {
  const keys = new Set<string>()
  for (const key of state?.entries.keys() ?? []) if (key.startsWith(SET_ASIDE_PREFIX)) keys.add(key)

  for (const { operation } of entries) {
    if (operation.kind !== 'write' && operation.kind !== 'merge') continue
    for (const write of operation.writes) {
      if (write.key.startsWith(SET_ASIDE_PREFIX)) keys[write.bytes === undefined ? 'delete' : 'add'](write.key)
    }
  }
  return keys.size > 0
}

/** The argument of `tsunagi store export` or `import` that selects the history in one folder of a store's directory. */
export function folderUrl(directory: string, path: string): string {
  return shellWord(`file:${path === directory ? join(path, FIRST_FOLDER) : path}`)
}

function shellWord(text: string): string {
  if (/^[\w%+,./:=@-]+$/.test(text)) return text
  return process.platform === 'win32' ? `"${text}"` : `'${text.replaceAll("'", "'\\''")}'`
}

/** The command that exports one folder's history, without the other histories in its directory. */
export function exportCommand(store: string, directory: string, path: string): string {
  return `\`tsunagi store export ${folderUrl(directory, path)} FILE --store ${shellWord(store)}\``
}

/** @param paths the folders that have diverged, or the one that has an unfinished merge */
export function describeSplit(paths: readonly string[]): string {
  return paths.length > 1
    ? `${paths.join(' and ')} have diverged, so each has writes that another lacks`
    : `${paths[0]} has an unfinished merge, so it has only some of another node's writes. To keep them all, run every ` +
        'node on 1.1.0 again, with its services and queues, until the merge is over'
}

/**
 * Tells the operator how to continue from one of the folders.
 *
 * @param member the node that must get the imported data, if this one could never lead with it
 */
export function splitRemedy(store: string, directory: string, paths: readonly string[], member?: string): string {
  const exports = paths.map((path) => exportCommand(store, directory, path)).join(' or ')
  const target = member === undefined ? directory : 'DIRECTORY'
  const where = member === undefined ? '' : ` on ${member}, with the DIRECTORY that you moved away there`
  return (
    `Nothing in ${directory} was changed. Stop its processes, export the data with ${exports}, and move ${directory} ` +
    'away. After a restart, the node copies the data of the others. To continue from the exported data instead, do the ' +
    `same on the other nodes, run \`tsunagi store import ${folderUrl(target, target)} FILE\`${where}, and start ` +
    `${member ?? 'this node'} first`
  )
}

/** The error for folders that only the operator can choose from. */
export function divergedError(store: string, directory: string, paths: readonly string[]): StoreError {
  return new StoreError('ERR_STORE_SPLIT', `${describeSplit(paths)}. ${splitRemedy(store, directory, paths)}`)
}
