import { abortable, addAbortCallback } from '../../base/wait.ts'
import type { Entry, RemoteValues } from '../engine/engine.ts'
import { EXPORT_PROBE_KEY, IMPORT_MARKER_KEY } from '../engine/service-keys.ts'
import { toFencingToken } from '../engine/version.ts'
import type { StoreCore } from '../values/store-core.ts'
import { type BackupEntry, backupError, isPortable, isPortableKey, paginate, toBackupEntry } from './backup-entry.ts'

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
 * scanned page by page, and the export fails if a key changes meanwhile.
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
  if (core.remote !== undefined) return { info, pages: paginate(scanServer(core, core.remote)) }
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

/**
 * A scan takes many requests, so it is a snapshot only if nothing changes meanwhile. Versions would not reveal a deletion,
 * so it scans through a watch, which receives every change.
 */
async function* scanServer(core: StoreCore, remote: RemoteValues): AsyncGenerator<BackupEntry> {
  const watch = new AbortController()
  const stopListening = core.onChange(({ key, entry, cause }) => {
    if (cause === 'expire' || !(entry === undefined ? isPortableKey(key) : isPortable(key, entry))) return
    const advice = "export it by its server's URL, or from a node that keeps all values"
    watch.abort(backupError(`the store ${core.options.name} changed during the export: ${advice}`))
  })
  // An abandoned export never reaches the `finally` block, so the next change must end its watch.
  addAbortCallback(watch.signal, stopListening)

  try {
    const pages = remote.watch('', { signal: watch.signal, onGap: (error) => watch.abort(error) })
    for (let page = await pages.next(); !page.done; page = await pages.next()) {
      watch.signal.throwIfAborted()
      for (const [key, entry] of page.value) if (isPortable(key, entry)) yield toBackupEntry(key, entry)
    }
    await abortable(core.engine.catchUp(watch.signal), watch.signal)
    watch.signal.throwIfAborted()
  } finally {
    watch.abort()
  }
}
