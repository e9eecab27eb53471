// An export opens a store on one node, which must not wait for the original's voters.
import { mkdir } from 'node:fs/promises'
import type { ValueReader } from '../../../store/engine/stored-entry.ts'
import type { Saved } from '../replication/log/actions.ts'
import { Table } from '../replication/log/table.ts'
import { runToEnd } from '../sliced-task.ts'
import { type CoveringCopy, findContinuation, findCoveringCopy } from './covering-copy.ts'
import { Disk } from './disk.ts'
import { inspectFolder } from './folders.ts'

/** A reader for values that are copied but never decoded. */
const reader: ValueReader = { read: () => ({ value: undefined, shared: false }) }

/** Like {@link findCoveringCopy}, or with `own` like {@link findContinuation}, but never yields, and decodes no value. */
export function readCoveringCopy(paths: readonly string[], own?: string): CoveringCopy | undefined {
  const folders = paths.map(inspectFolder)
  return runToEnd(own === undefined ? findCoveringCopy(folders, reader) : findContinuation(own, folders, reader))
}

/**
 * Creates a directory that has the saved data, but no voters and no store id. It includes the entries that are not known
 * to be committed, since any may have been acknowledged.
 */
export async function writeDetachedCopy(directory: string, { entries, state }: Saved): Promise<void> {
  const table = Table.detached(reader, state)
  for (const entry of entries) table.apply(entry)
  table.configuration = undefined

  await mkdir(directory, { mode: 0o700 })
  const { disk } = runToEnd(Disk.open(directory, false, { reader }))
  const meta = { currentTerm: table.lastApplied }
  await disk.write([{ meta, state: table.snapshot(), entries: [] }]).finally(() => disk.close())
}
