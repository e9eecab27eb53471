import { selectRange } from '../../../src/actors/api/key-order.ts'
import { TsunagiError } from '../../../src/base/errors.ts'
import { LAST_CHARACTER } from '../../../src/store/engine/actor-keys.ts'
import type { Delete, Entry, KeyRange, Put } from '../../../src/store/engine/engine.ts'
import { encodeValue } from '../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../src/store/engine/version.ts'

type ModelEntry = Pick<Entry, 'bytes' | 'version'>

/**
 * The contract that actors rely on, without replication: atomic batches with compare-and-set, reads that may be one
 * write behind, and leases. The store's own simulation checks that real stores keep this contract.
 */
export class ModelStore {
  /** The node of each lease. */
  readonly leases = new Map<string, string>()
  readonly #entries = new Map<string, ModelEntry>()
  readonly #previous = new Map<string, ModelEntry | undefined>()
  readonly #onWrite: (key: string, bytes: Buffer | undefined) => void
  #sequence = 0

  constructor(onWrite: (key: string, bytes: Buffer | undefined) => void) {
    this.#onWrite = onWrite
  }

  read(key: string, isBehind: boolean): ModelEntry | undefined {
    return (isBehind ? this.#previous : this.#entries).get(key)
  }

  /** Pages are short, so that commits can land between them. */
  range(range: KeyRange): [string, ModelEntry][] {
    return selectRange(this.#entries, range).slice(0, 2)
  }

  withPrefix(start: string): [string, ModelEntry][] {
    return selectRange(this.#entries, { start, end: start + LAST_CHARACTER, reverse: false, limit: this.#entries.size })
  }

  /** @throws TsunagiError `ERR_VERSION` */
  apply(writes: readonly (Put | Delete)[]): Version {
    for (const { key, expected } of writes) {
      const current = this.#entries.get(key)?.version
      const isAsExpected = expected === 'absent' ? current === undefined : (expected?.equals(current) ?? true)
      if (!isAsExpected) throw new TsunagiError('ERR_VERSION', `${key} has another version`)
    }

    const version = new Version(0, '', ++this.#sequence)
    for (const write of writes) {
      const bytes = write.kind === 'put' ? encodeValue(write.value, {}, false) : undefined
      this.#previous.set(write.key, this.#entries.get(write.key))
      if (bytes === undefined) this.#entries.delete(write.key)
      else this.#entries.set(write.key, { bytes, version })
    }
    for (const { key } of writes) this.#onWrite(key, this.#entries.get(key)?.bytes as Buffer | undefined)
    return version
  }
}
