import { isRoleKey } from '../../../../store/engine/role-rules.ts'
import type { ValueReader } from '../../../../store/engine/stored-entry.ts'
import { Version } from '../../../../store/engine/version.ts'
import { runToEnd, type Steps } from '../../sliced-task.ts'
import type { Saved } from '../log/actions.ts'
import { type Discarded, type Operation, sizeOf, VersionVector } from '../log/log.ts'
import type { Join } from '../log/messages.ts'
import type { TableState } from '../log/snapshot.ts'
import { Table } from '../log/table.ts'
import { TableEntries } from '../log/table-entries.ts'
import { Merge } from './merge.ts'
import { Tombstones } from './merge-history.ts'
import { MERGE_BATCH_ENTRIES, StateUpload } from './state-upload.ts'

/** The work of one step that copies or compares a few thousand entries, expressed as bytes read. */
const STEP_BYTES = 256 * 1024

/** Returns the version vector of the saved state of a replica without members. */
export function savedVector({ state, entries }: Saved): VersionVector {
  const vector = VersionVector.of(state?.vector ?? [])
  for (const { version, operation } of entries) {
    vector.add(version, version.sequence)
    if (operation.kind === 'merge') vector.addAll(operation.vector)
  }
  return vector
}

/**
 * Merges the saved states of two replicas without members, as a leader does when a node joins it. If both wrote a key
 * concurrently, the value in `first` wins. `first` is not modified.
 *
 * @param client a unique name for the term of the merge
 * @param onDiscarded called at the end with the values that lost a conflict
 */
export function* mergeSaved(
  first: Saved,
  second: Saved,
  client: string,
  reader: ValueReader,
  onDiscarded: (values: readonly Discarded[]) => void,
): Steps<Saved> {
  const table = yield* replay({ ...first, state: first.state && (yield* copy(first.state)) }, reader)
  const other = yield* replay(second, reader)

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
      merge.add(part)
      upload.partReceived(part.index)
      yield STEP_BYTES
    }
  }

  const discarded: Discarded[] = []
  for (let done = false; !done; ) {
    const step = merge.finish()
    for (const operation of step.operations) apply(operation)
    discarded.push(...step.discarded.filter(({ key }) => !isRoleKey(key)))
    done = step.done
    yield STEP_BYTES
  }

  onDiscarded(discarded)
  const currentTerm = { epoch, loader: client }
  return { meta: { ...first.meta, currentTerm }, state: table.state(), entries: [] }
}

/** Rebuilds the table from a saved state. Takes ownership of the saved entries. */
export function replaySaved(saved: Saved, reader: ValueReader): TableState {
  return runToEnd(replay(saved, reader)).state()
}

function* replay({ state, entries }: Saved, reader: ValueReader): Steps<Table> {
  const table = Table.detached(reader, state)
  for (const entry of entries) {
    table.apply(entry)
    yield sizeOf(entry)
  }
  return table
}

function* copy(state: TableState): Steps<TableState> {
  const entries = new TableEntries()
  for (const entry of state.entries.values()) {
    entries.add(entry)
    if (entries.size % MERGE_BATCH_ENTRIES === 0) yield STEP_BYTES
  }
  return { ...state, entries }
}
