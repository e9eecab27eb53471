import type { Entry } from '../../store/engine/engine.ts'
import { isRoleKey } from '../../store/engine/role-rules.ts'
import { LEASE_PREFIX, NODE_PREFIX } from './driver.ts'

/** A copy of some of the server's entries. */
export class MirroredEntries {
  /** The entries that the store sees. */
  readonly table = new Map<string, Entry>()
  /** The entries under {@link NODE_PREFIX}. */
  readonly nodes = new Map<string, Entry>()
  /** The keys of the candidates for roles, by fencing token. */
  readonly fences = new Map<number, string>()

  /** Sets or deletes a key, and returns its previous entry. Leases are not kept. */
  set(key: string, entry: Entry | undefined): Entry | undefined {
    if (key.startsWith(LEASE_PREFIX)) return undefined
    const entries = key.startsWith(NODE_PREFIX) ? this.nodes : this.table
    const previous = entries.get(key)
    if (entry === undefined) entries.delete(key)
    else entries.set(key, entry)

    if (isRoleKey(key)) {
      if (previous !== undefined) this.fences.delete(previous.version.sequence)
      if (entry !== undefined) this.fences.set(entry.version.sequence, key)
    }
    return previous
  }
}

/** The next copy of a mirror, which is built from a scan and from the log. */
export class Staging {
  readonly copy = new MirroredEntries()
  readonly #current: MirroredEntries
  /** The log's state of these keys overrides the scan's. */
  readonly #logged = new Set<string>()

  constructor(current: MirroredEntries) {
    this.#current = current
  }

  scanned(key: string, entry: Entry): void {
    if (!this.#logged.has(key)) this.#set(key, entry)
  }

  logged(key: string, entry: Entry | undefined): void {
    this.#logged.add(key)
    this.#set(key, entry)
  }

  /** An unchanged entry keeps its identity, so the two copies share its memory and are cheap to compare. */
  #set(key: string, entry: Entry | undefined): void {
    const current = this.#current.table.get(key)
    this.copy.set(key, isSameEntry(entry, current) ? current : entry)
  }
}

/**
 * A prefix whose entries this node keeps a copy of. A copy that is out of date stays unchanged until the next one is
 * complete. That one replaces it in a single step, whatever its size, so readers never see a mix of the two.
 */
export class Mirror {
  readonly prefix: string
  copy = new MirroredEntries()
  /** Defined while the copy is out of date. */
  staging: Staging | undefined = new Staging(this.copy)
  /** Whether the observer has yet to hear about some of the differences from the previous copy. */
  isReporting = false
  /** Covers the scan and the report. */
  loading: Promise<void> | undefined

  constructor(prefix: string) {
    this.prefix = prefix
  }

  /** Marks the copy as out of date, and discards whatever has been staged. */
  restage(): Staging {
    this.staging = new Staging(this.copy)
    return this.staging
  }

  /** Replaces the copy, and returns the previous one. */
  install(copy: MirroredEntries): MirroredEntries {
    const previous = this.copy
    this.copy = copy
    this.staging = undefined
    return previous
  }

  /** An iteration that outlasts its copy continues with the current entries of the remaining keys. */
  *entries(): Generator<readonly [string, Entry], void, undefined> {
    const { copy } = this
    for (const pair of copy.table) {
      if (copy === this.copy) yield pair
      else if (this.copy.table.has(pair[0])) yield [pair[0], this.copy.table.get(pair[0]) as Entry]
    }
  }
}

/** A restored server can reuse a version until a node notices the rewind. */
function isSameEntry(a: Entry | undefined, b: Entry | undefined): boolean {
  return a !== undefined && b !== undefined && a.version.equals(b.version) && Buffer.compare(a.bytes, b.bytes) === 0
}
