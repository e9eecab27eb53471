import { StoredEntry, type ValueReader } from '../../../store/engine/stored-entry.ts'
import type { Version } from '../../../store/engine/version.ts'
import type { LogEntry } from '../replication/log/log.ts'

// Version 0.1.0 had no origins. To keep its file format, a merged value's origin is stored as an extra entry with zero
// bytes, which no real value has. In a table, that entry precedes the value; in a log, it is listed among the merge's
// discarded values.

const NO_BYTES = new Uint8Array()

/** A stub reader for entries that are written but never decoded. */
const stubReader: ValueReader = { read: () => undefined }

/** Returns the entry, preceded by an empty entry that carries its origin if the origin differs from its version. */
export function withOrigin(entry: StoredEntry): StoredEntry[] {
  const { key, origin, version } = entry
  // Identity: an equal copy of the version only takes more space.
  if (origin === version) return [entry]
  const { bytes, lifetime } = entry
  return [
    new StoredEntry(stubReader, key, origin, NO_BYTES, undefined, undefined),
    new StoredEntry(stubReader, key, version, bytes, lifetime.staleAt, lifetime.expiresAt),
  ]
}

/**
 * Restores an entry's origin from `before`, the previously read entry for the same key, if that is an origin marker.
 */
export function takeOrigin(entry: StoredEntry, before: StoredEntry | undefined, reader: ValueReader): StoredEntry {
  if (before?.bytes.length !== 0) return entry
  const { key, version, bytes, lifetime } = entry
  const { staleAt, expiresAt } = lifetime
  return new StoredEntry(reader, key, version, bytes, staleAt, expiresAt, before.version)
}

/** Moves the origins of merged values to the discarded values. Discarded deletions are not kept. */
export function withMergeOrigins(entry: LogEntry): LogEntry {
  const { operation } = entry
  if (operation.kind !== 'merge') return entry
  const origins = operation.writes.flatMap(({ key, origin }) =>
    origin === undefined ? [] : [{ key, version: origin, bytes: NO_BYTES }],
  )
  const writes = operation.writes.map((write) => ({ ...write, origin: undefined }))
  const discarded = [...operation.discarded.filter(({ bytes }) => bytes !== undefined), ...origins]
  return { ...entry, operation: { ...operation, writes, discarded } }
}

export function takeMergeOrigins(entry: LogEntry): LogEntry {
  const { operation } = entry
  if (operation.kind !== 'merge') return entry
  const origins = new Map<string, Version>()
  for (const { key, version, bytes } of operation.discarded) if (bytes?.length === 0) origins.set(key, version)
  const writes = operation.writes.map((write) => ({ ...write, origin: origins.get(write.key) }))
  const discarded = operation.discarded.filter(({ bytes }) => bytes?.length !== 0)
  return { ...entry, operation: { ...operation, writes, discarded } }
}
