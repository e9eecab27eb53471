// Versions 0.8.0 to 1.1.0 kept the size of a partition's side in the table. Their directories still have those records,
// which are no data, so they are hidden.
import { statePrefix } from '../../../../store/engine/service-keys.ts'

const SIZE_PREFIX = `${statePrefix('')}side\0`

export function isSizeKey(key: string): boolean {
  // Every change passes through here, and the first test is much faster.
  return key.charCodeAt(0) === 0 && key.startsWith(SIZE_PREFIX)
}

export function* withoutSizeRecords<T>(entries: Iterable<[string, T]>): Generator<[string, T], void, undefined> {
  for (const entry of entries) if (!isSizeKey(entry[0])) yield entry
}
