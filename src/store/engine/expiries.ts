import { DeadlineHeap } from '../../base/deadline-heap.ts'
import type { StoredEntry } from './stored-entry.ts'
import type { Version } from './version.ts'

export interface Expiry {
  readonly at: number
  readonly key: string
  readonly version: Version
}

/** Expiry times, in milliseconds since 1970. An overwritten value stays in the heap until it is due or pruned. */
export class Expiries extends DeadlineHeap<Expiry> {
  add({ key, version, expiresAt }: StoredEntry): void {
    if (expiresAt !== undefined) this.push({ at: expiresAt, key, version })
  }
}
