import type { ValueReader } from '../stored-entry.ts'
import { Version } from '../version.ts'
import type { Saved } from './actions.ts'
import { type LogEntry, type Operation, VersionVector } from './log.ts'
import { Merge } from './merge.ts'
import { Tombstones } from './merge-history.ts'
import type { Join } from './messages.ts'
import type { TableState } from './snapshot.ts'
import { StateUpload } from './state-upload.ts'
import { Table } from './table.ts'

/** What a replica without members has seen, as far as it has saved it. */
export function vectorOf({ state, entries }: Saved): VersionVector {
  const vector = VersionVector.of(state?.vector ?? [])
  for (const { version, operation } of entries) {
    vector.add(version, version.sequence)
    if (operation.kind === 'merge') vector.addAll(operation.vector)
  }
  return vector
}

/**
 * Merges what two replicas without members have saved, as a leader does when the other one joins it. If both have
 * written a key without knowledge of each other, the value of the first one stays.
 *
 * @param client names the term of the merge. Never used before
 */
export function mergeSaved(first: Saved, second: Saved, client: string, reader: ValueReader): Saved {
  const [table, other] = [tableOf(first, reader), tableOf(second, reader)]
  const join: Join = { kind: 'join', joinId: 1, lastApplied: other.lastApplied, vector: other.vector.copy() }
  const merge = new Merge('', join, table, new Tombstones(), () => true, 0)
  const epoch = Math.max(table.vector.highest, merge.highestTerm) + 1
  const apply = (operation: Operation): void => {
    const version = new Version(epoch, client, table.lastApplied.sequence + 1)
    table.apply({ version, at: 0, client: '', request: 0, floor: 0, operation })
  }
  const upload = new StateUpload(other, { kind: 'merge-request', joinId: 1, vector: table.vector.copy() })
  while (!merge.isComplete) {
    for (const part of upload.nextParts()) {
      for (const operation of merge.add(part) ?? []) apply(operation)
      upload.partReceived(part.index)
    }
  }
  for (let done = false; !done; ) {
    const step = merge.finish()
    for (const operation of step.operations) apply(operation)
    done = step.done
  }
  const currentTerm = { epoch, loader: client }
  return { meta: { ...first.meta, currentTerm }, state: copyState(table), entries: [] }
}

/** The table that results from what a replica has saved. */
export function stateOf(saved: Saved, reader: ValueReader): TableState {
  return copyState(tableOf(saved, reader))
}

export function copyState(table: Table): TableState {
  const { lastApplied: lastIncluded, vector } = table
  return { lastIncluded, entries: new Map(table.entries()), vector: vector.copy(), sessions: table.sessions() }
}

function tableOf({ state, entries }: Saved, reader: ValueReader): Table {
  const table = new Table(reader, { change() {}, replaced() {}, conflict() {} })
  if (state !== undefined) table.load(state)
  for (const entry of entries as readonly LogEntry[]) table.apply(entry)
  return table
}
