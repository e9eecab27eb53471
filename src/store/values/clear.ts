import type { Delete, Entry, SubmitOptions } from '../engine/engine.ts'
import { isConflict } from '../engine/store-error.ts'
import { keyWithin } from './keys.ts'
import type { StoreCore } from './store-core.ts'

/** Keys deleted per batch. The loader and the other nodes can do other work between batches. */
const BATCH_SIZE = 1000

/**
 * Deletes the values that this node holds in a namespace at the time of the call. A value that is written concurrently
 * has a different version and is kept. With `keep: 'none'`, that applies to each page of the server's keys.
 * Returns the number of deleted values.
 */
export async function clear(core: StoreCore, prefix: string, options: SubmitOptions): Promise<number> {
  const { engine } = core
  if (engine.remote === undefined) return deleteEntries(core, prefix, engine.entries(), options)

  let deleted = 0
  for await (const page of engine.remote.scan(prefix, false))
    deleted += await deleteEntries(core, prefix, page, options)
  return deleted
}

async function deleteEntries(
  core: StoreCore,
  prefix: string,
  entries: Iterable<readonly [string, Entry]>,
  options: SubmitOptions,
): Promise<number> {
  const deletes: Delete[] = []
  for (const [key, { version }] of entries) {
    if (keyWithin(prefix, key) !== undefined) deletes.push({ kind: 'delete', key, expected: version })
  }

  let deleted = 0
  for (let offset = 0; offset < deletes.length; offset += BATCH_SIZE) {
    deleted += await deleteBatch(core, deletes.slice(offset, offset + BATCH_SIZE), options)
  }
  return deleted
}

async function deleteBatch(core: StoreCore, deletes: readonly Delete[], options: SubmitOptions): Promise<number> {
  if (core.options.engine.capabilities.atomicBatch) {
    try {
      return countChanged(await core.submit({ kind: 'batch', writes: deletes }, options))
    } catch (error) {
      // At least one key was written concurrently, so fall back to deleting the keys individually.
      if (!isConflict(error)) throw error
    }
  }

  const counts = deletes.map((write) =>
    core.submit(write, options).then(countChanged, (error: unknown) => {
      if (isConflict(error)) return 0
      throw error
    }),
  )
  return (await Promise.all(counts)).reduce((sum, count) => sum + count, 0)
}

/** Counts the writes in a command that changed something. */
export function countChanged({ changed }: { readonly changed: readonly boolean[] }): number {
  return changed.filter(Boolean).length
}
