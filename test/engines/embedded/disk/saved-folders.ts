// Builds the folders that 1.x and this version leave in a store's directory.
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { COPY_FILE, type CopyRecord, MEMBER_FILE } from '../../../../src/engines/embedded/disk/copy-file.ts'
import { Disk } from '../../../../src/engines/embedded/disk/disk.ts'
import { folderPath } from '../../../../src/engines/embedded/disk/folders.ts'
import type { LogEntry, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import { runToEnd } from '../../../../src/engines/embedded/sliced-task.ts'
import { ValueDecoder } from '../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../src/store/engine/version.ts'
import { Folder } from '../../../config/folder.ts'
import { put } from '../replication/peer-messages.ts'

export const reader = new ValueDecoder({})

/** An entry's term, such as `2b`, and its operation, which defaults to a write. */
export type EntrySpec = string | readonly [term: string, operation: Operation]

/** A folder without a `storeId` is from 1.x. */
export interface FolderSpec extends CopyRecord {
  readonly log?: readonly EntrySpec[]
  readonly replaces?: readonly string[]
  /** Has a `member` file. */
  readonly isMember?: boolean
  /** Has a table that cannot be read. */
  readonly isDamaged?: boolean
}

export const MERGE_PART: Operation = { kind: 'merge', writes: [], vector: [], sessions: [] }

export function logOf(specs: readonly EntrySpec[]): LogEntry[] {
  return specs.map((spec, i) => {
    const [term, operation] = typeof spec === 'string' ? [spec, put(spec)] : spec
    const version = new Version(Number.parseInt(term, 10), `${term.at(-1)}#1`, i + 1)
    return { version, at: 0, client: '', request: 0, floor: 0, operation }
  })
}

/** Returns the paths of the folders in a new directory. The first is the directory itself. */
export async function writeFolders(specs: readonly FolderSpec[]): Promise<string[]> {
  const root = new Folder()
  onTestFinished(() => root[Symbol.dispose]())
  const paths = specs.map((_, i) => folderPath(root.path, i + 1))
  for (const [i, spec] of specs.entries()) await writeFolder(paths[i], spec)
  return paths
}

async function writeFolder(path: string, spec: FolderSpec): Promise<void> {
  const { isDamaged, isMember, log, replaces = [], ...record } = spec
  mkdirSync(path, { recursive: true })
  if (log !== undefined) {
    const { storeId } = record
    const entries = logOf(log)
    const copy = storeId === undefined ? undefined : { storeId, replaces, ids: ['id'], client: '' }
    const { disk } = runToEnd(Disk.open(path, false, { reader }))
    await disk.write([{ meta: { currentTerm: entries[0].version, copy }, state: undefined, entries }])
    await disk.close()
  }

  if (Object.keys(record).length > 0) writeFileSync(join(path, COPY_FILE), JSON.stringify({ id: 'id', ...record }))
  if (isMember) writeFileSync(join(path, MEMBER_FILE), 'a')
  if (isDamaged) writeFileSync(join(path, '1.table'), 'damage')
}
