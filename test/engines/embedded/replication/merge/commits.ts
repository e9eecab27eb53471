// Builds the sides of a partition from plain objects, and the records of the actor `Room:a`.
import type { Saved } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import { type LogEntry, noTerm, type Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { withoutSizeRecords } from '../../../../../src/engines/embedded/replication/log/side-size.ts'
import { decode, encode, type Term } from '../../../../../src/erlang/term/index.ts'
import { ChangeWeight, storagePrefix } from '../../../../../src/store/engine/actor-keys.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { Side } from './side.ts'

/** The writes of one commit. `undefined` deletes a key. */
export type Commit = Record<string, unknown>

export const RECORD = 'actor:Room:a'
export const ALARM = 'alarm:Room:a'
export const SHARED_VERSION = `${new Version(1, 'a', 1)}`
export const keyIn = (storageId: string, name = 'key'): string => storagePrefix(storageId) + name

export function record(state: string | undefined, origin?: unknown[], storageId?: string, alarm?: number): Commit {
  const fields = [storageId ? 2 : 1, null, alarm ?? null, state ? [state] : [], [], 0, storageId ?? null]
  return { [RECORD]: origin ? [...fields, origin] : fields, ...(alarm && { [ALARM]: alarm }) }
}

/** The record after a commit that has changed nothing of more than the given weight since the first shared commit. */
export function touched(commit: Commit, weight: keyof typeof ChangeWeight): Commit {
  const lastChanges = Array.from({ length: ChangeWeight.state - ChangeWeight[weight] }, () => SHARED_VERSION)
  return { ...commit, [RECORD]: [...(commit[RECORD] as unknown[]), lastChanges] }
}

export function saved(shared: readonly Commit[], own: readonly Commit[], loader: string): Saved {
  const entries = [...shared, ...own].map((commit, i): LogEntry => {
    const version = i < shared.length ? new Version(1, 'a', i + 1) : new Version(2, loader, i + 1)
    return { version, at: 0, client: '', request: 0, floor: 0, operation: toOperation(commit) }
  })
  return { meta: { currentTerm: noTerm, incarnation: 1, incarnations: [], recovered: true }, state: undefined, entries }
}

export function toOperation(commit: Commit): Operation {
  const writes = Object.entries(commit).map(([key, value]) => {
    const bytes = value === undefined ? undefined : encode(value as Term)
    return { key, bytes, ttl: undefined, stale: 0, expected: undefined }
  })
  return { kind: 'write', writes }
}

export function sideWith(name: string, shared: readonly Commit[], own: readonly Commit[] = []): Side {
  const side = new Side(name, 2, shared.map(toOperation))
  for (const commit of own) side.apply(toOperation(commit))
  return side
}

export function valuesOf({ table }: Side): Commit {
  return Object.fromEntries(Array.from(withoutSizeRecords(table.entries()), ([key, { bytes }]) => [key, decode(bytes)]))
}
