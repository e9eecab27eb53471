/** The kinds of stored entries. An entry's key consists of its kind, its queue's key and the names listed below. */
export type EntryKind =
  /** A {@link Job}. Name: its id. */
  | 'job'
  /**
   * A job's data, if it is large. Stored separately so that it is not rewritten on every change. Name: the job's id.
   */
  | 'data'
  /** The fields that changed when a worker took a job. Name: the job's id. */
  | 'active'
  /** The number of a job's first log row in a chunk, and up to 32 rows. Names: the job's id, the chunk number. */
  | 'log'
  /** A {@link Child}. Names: the parent's id, the child's key. */
  | 'child'
  /** A {@link Deduplication}. Name: its id. */
  | 'deduplication'
  /** A {@link Scheduler}. Name: its id. */
  | 'scheduler'
  /** A batch of events. Name: the batch number. */
  | 'events'
  /** The number of jobs started in the current rate limit window, and when the window ends. */
  | 'limiter'
  /** Everything else about the queue: its settings, its metrics and its highest reserved id. */
  | 'queue'
  /** Written only by 1.x, for its merges. This entry belongs to no queue. */
  | 'server'

/** The maximum UTF-8 length of a name. An entry's key contains up to four names. */
const MAX_NAME_BYTES = 500

/** Whether a string is valid as a queue key or an id. */
export function isName(text: string): boolean {
  if (text.length * 3 > MAX_NAME_BYTES && Buffer.byteLength(text) > MAX_NAME_BYTES) return false
  return text !== '' && text.isWellFormed() && !text.includes('\0')
}

/**
 * Builds a key such as `job 10:bull:mails2:17` for job 17. Names are arbitrary, so each is prefixed with its UTF-16
 * length.
 */
export function entryKey(kind: EntryKind, ...names: readonly string[]): string {
  return `${kind} ${names.map((name) => `${name.length}:${name}`).join('')}`
}

export function parseEntryKey(key: string): [kind: EntryKind, ...names: string[]] {
  let offset = key.indexOf(' ')
  const parts: [EntryKind, ...string[]] = [key.slice(0, offset++) as EntryKind]
  while (offset < key.length) {
    const start = key.indexOf(':', offset) + 1
    const end = start + Number(key.slice(offset, start - 1))
    parts.push(key.slice(start, end))
    offset = end
  }
  return parts
}

/** Changed entries by key. Values are serialized lazily, so repeated changes to an entry cost one serialization. */
export class EntryChanges {
  #values = new Map<string, (() => unknown) | undefined>()

  get size(): number {
    return this.#values.size
  }

  /** @param value returns the entry's value. Pass undefined to delete the entry */
  set(key: string, value: (() => unknown) | undefined): void {
    this.#values.set(key, value)
  }

  /** Yields the changed entries as JSON, and clears the set of changes. */
  *take(): Generator<readonly [key: string, text: string | undefined], void, undefined> {
    if (this.#values.size === 0) return
    const values = this.#values
    this.#values = new Map()
    for (const [key, value] of values) yield [key, value && JSON.stringify(value())]
  }
}
