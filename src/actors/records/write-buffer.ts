import type { Delete, Put } from '../../store/engine/engine.ts'
import { verbatim } from '../../store/engine/value-snapshot.ts'

/** Each write counts as this much more than its size, so that a limit on bytes also bounds the number of keys. */
const WRITE_OVERHEAD_BYTES = 512

/** Uncommitted writes to an actor's storage. */
export class WriteBuffer {
  /** Undefined stands for a deletion. */
  readonly values = new Map<string, Buffer | undefined>()
  bytes = 0

  get hasPuts(): boolean {
    return [...this.values.values()].some((value) => value !== undefined)
  }

  /** The size that the buffer would have after a write. */
  bytesWith(key: string, value: Buffer | undefined): number {
    const forKey = this.values.has(key) ? 0 : WRITE_OVERHEAD_BYTES + key.length
    return this.bytes + forKey + (value?.length ?? 0) - (this.values.get(key)?.length ?? 0)
  }

  set(key: string, value: Buffer | undefined): void {
    this.bytes = this.bytesWith(key, value)
    this.values.set(key, value)
  }

  toWrites(prefix: string): (Put | Delete)[] {
    return Array.from(this.values, ([key, bytes]) => {
      if (bytes === undefined) return { kind: 'delete', key: prefix + key }
      return { kind: 'put', key: prefix + key, value: verbatim(bytes) }
    })
  }
}
