import { RECORD_PREFIX, STORAGE_PREFIX } from '../engine/actor-keys.ts'
import type { Entry } from '../engine/engine.ts'
import { EXPORT_PROBE_KEY, IMPORT_MARKER_KEY, serviceHeadKey, splitStateKey } from '../engine/service-keys.ts'
import { toFencingToken } from '../engine/version.ts'
import type { StoreCore } from '../values/store-core.ts'
import { readActor } from './actor-export.ts'
import { type BackupEntry, backupError, isPortable, paginate, toBackupEntry } from './backup-entry.ts'

/** What is known about an export when it starts. */
export interface ExportInfo {
  readonly engine: string
  /** No fencing token that the store has issued so far is higher. */
  readonly fence: number
  /** The number of entries. Unknown if they are read from a server. */
  readonly total?: number
}

/** An export in progress. */
export interface StoreExport {
  readonly info: ExportInfo
  readonly pages: AsyncGenerator<BackupEntry[], void, undefined>
}

/**
 * Starts an export. A node that keeps all values exports a point-in-time snapshot. With `keep: 'none'`, the server is
 * scanned page by page, and the export fails if that may have torn a service's state.
 *
 * @throws TsunagiError `ERR_BACKUP`; the same errors as `store.ready`
 */
export async function startExport(core: StoreCore): Promise<StoreExport> {
  const { engine, engineOptions, name } = core.options
  if (engineOptions.keep === 'used') {
    throw backupError(`this node does not keep all values of the store ${name}: export it from a member`)
  }

  await catchUp(core)
  if ((await core.readUnchecked(IMPORT_MARKER_KEY)) !== undefined) {
    throw backupError(`an import into the store ${name} is incomplete: run that import again to finish it`)
  }

  const info = { engine: engine.name, fence: await currentFence(core) }
  if (core.remote !== undefined) return { info, pages: paginate(scanServer(core, info.fence)) }
  const { total, entries } = takeSnapshot(core)
  return { info: { ...info, total }, pages: paginate(entries) }
}

/** Resolves when reads reflect every acknowledged write. */
export async function catchUp(core: StoreCore): Promise<void> {
  await core.engine.ready()
  await core.catchUp()
}

async function currentFence({ engine }: StoreCore): Promise<number> {
  if (engine.lastFence !== undefined) return engine.lastFence

  // A node is not told about all of a server's writes, so only a new write reveals the latest version. Even a full
  // server accepts a deletion.
  const { version } = await engine.submit({ kind: 'delete', key: EXPORT_PROBE_KEY })
  return toFencingToken(version)
}

/** Entries are immutable, so a snapshot only needs references to them, all taken in one event loop turn. */
function takeSnapshot(core: StoreCore): { total: number; entries: AsyncIterable<BackupEntry> } {
  const keys: string[] = []
  const values: Entry[] = []
  for (const [key, entry] of core.table.entries()) {
    if (!isPortable(key, entry) || core.isExpired(entry)) continue
    keys.push(key)
    values.push(entry)
  }

  async function* entries(): AsyncGenerator<BackupEntry> {
    for (const [i, key] of keys.entries()) yield toBackupEntry(key, values[i] as Entry)
  }
  return { total: keys.length, entries: entries() }
}

async function* scanServer(core: StoreCore, startFence: number): AsyncGenerator<BackupEntry> {
  const headKeys = new Set<string>()
  for await (const [key, entry] of core.scan('')) {
    // An actor's storage is exported with its record.
    if (!isPortable(key, entry) || key.startsWith(STORAGE_PREFIX)) continue
    const headKey = serviceHeadKey(key)
    if (headKey !== undefined) headKeys.add(headKey)
    if (key.startsWith(RECORD_PREFIX))
      for (const each of await readActor(core, key, entry)) yield toBackupEntry(...each)
    else yield toBackupEntry(key, entry)
  }

  // A service writes its head with every change, so an old head proves that the scan saw one consistent state.
  for (const key of headKeys) {
    const head = await core.read(key)
    if (head === undefined || toFencingToken(head.version) <= startFence) continue
    const advice = 'stop the service, or export from a node that keeps all values'
    throw backupError(`the state of the service ${splitStateKey(key)[0]} changed during the export: ${advice}`)
  }
}
