import { storageIdOf, storagePrefix } from '../engine/actor-keys.ts'
import type { Change, Entry, EntryPage, RemoteValues } from '../engine/engine.ts'
import type { StoreCore } from '../values/store-core.ts'

/** Reads an actor's record and storage from a server, as they were after one and the same commit. */
export async function readActor(core: StoreCore, key: string, record: Entry | undefined): Promise<EntryPage> {
  if (record === undefined) return []
  const storageId = storageIdOf(record)
  if (storageId === undefined) return [[key, record]]

  // Every commit writes the record, so an unchanged record proves that the scan is consistent.
  const entries: (readonly [string, Entry])[] = [[key, record]]
  for await (const entry of core.scan(storagePrefix(storageId))) entries.push(entry)
  if (record.version.equals((await core.read(key))?.version)) return entries

  entries.length = 0
  const current = await readWithChanges(core, key, storagePrefix(storageId))
  return storageIdOf(current.get(key)) === storageId ? [...current] : readActor(core, key, current.get(key))
}

/** Scans a busy actor, and applies the commits that it makes during the scan. */
async function readWithChanges(core: StoreCore, recordKey: string, prefix: string): Promise<Map<string, Entry>> {
  const latest = new Map<string, Pick<Change, 'key' | 'entry' | 'version'>>()
  const add = ({ key, entry, version }: Pick<Change, 'key' | 'entry' | 'version'>): void => {
    if (key !== recordKey && !key.startsWith(prefix)) return
    if ((latest.get(key)?.version.compare(version) ?? -1) < 0) latest.set(key, { key, entry, version })
  }
  const addPage = ({ done, value }: IteratorResult<EntryPage>): boolean => {
    if (!done) for (const [key, entry] of value) add({ key, entry, version: entry.version })
    return !done
  }

  const controller = new AbortController()
  const options = { signal: controller.signal, onGap: (error: Error) => controller.abort(error) }
  const stopListening = core.onChange(add)
  try {
    const remote = core.remote as RemoteValues
    const [storage, records] = [remote.watch(prefix, options), remote.watch(recordKey, options)]
    while (addPage(await storage.next()));
    // The record sorts first under its prefix, and its page follows all changes that the scan has seen.
    addPage(await records.next())
    controller.signal.throwIfAborted()
    return new Map([...latest.values()].flatMap(({ key, entry }) => (entry === undefined ? [] : [[key, entry]])))
  } finally {
    stopListening()
    controller.abort()
  }
}
