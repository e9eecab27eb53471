/** What is stored, each with the key of its queue and further names: */
export type Kind =
  /** A {@link Job}. Name: its id. */
  | 'job'
  /**
   * The data of a job if they are long, so that they are not written again with each change of the job. Name: its id.
   */
  | 'data'
  /** What a worker has changed when it took a job. Name: the job's id. */
  | 'active'
  /** Rows of its log that are stored together. Names: the job's id, the number of the part. */
  | 'log'
  /** A {@link Child}. Names: the parent's id, the child's key. */
  | 'child'
  /** A {@link Deduplication}. Name: its id. */
  | 'deduplication'
  /** A {@link Scheduler}. Name: its id. */
  | 'scheduler'
  /** Events that were added together. Name: their number. */
  | 'events'
  /** The rate limit. */
  | 'limiter'
  /** Everything else about the queue. */
  | 'queue'
  /** A {@link ServerRecord}. This entry belongs to no queue, and has no names. */
  | 'server'

/** The longest name in bytes of UTF-8. The key of an entry has up to four of them. */
const LONGEST_NAME = 500

/** Whether a text can be the key of a queue, or an id in it. */
export function isName(text: string): boolean {
  if (text.length * 3 > LONGEST_NAME && Buffer.byteLength(text) > LONGEST_NAME) return false
  return text !== '' && text.isWellFormed() && !text.includes('\0')
}

/** Returns `job 10:bull:mails2:17` for the job 17: any text can be a name, so each has its length before it. */
export function entryKey(kind: Kind, ...names: readonly string[]): string {
  return `${kind} ${names.map((name) => `${name.length}:${name}`).join('')}`
}

export function parseEntryKey(key: string): [kind: Kind, ...names: string[]] {
  let at = key.indexOf(' ')
  const parts: [Kind, ...string[]] = [key.slice(0, at++) as Kind]
  while (at < key.length) {
    const start = key.indexOf(':', at) + 1
    const end = start + Number(key.slice(at, start - 1))
    parts.push(key.slice(start, end))
    at = end
  }
  return parts
}

/** Changed entries by key. Their texts are made when they are taken, so that many changes of an entry cost one. */
export class EntryChanges {
  #texts = new Map<string, (() => unknown) | undefined>()

  get size(): number {
    return this.#texts.size
  }

  /** @param value undefined: the entry is deleted */
  set(key: string, value: (() => unknown) | undefined): void {
    this.#texts.set(key, value)
  }

  /** Returns the texts of the changed entries, and forgets them. */
  *take(): Generator<readonly [key: string, text: string | undefined], void, undefined> {
    if (this.#texts.size === 0) return
    const texts = this.#texts
    this.#texts = new Map()
    for (const [key, value] of texts) yield [key, value && JSON.stringify(value())]
  }
}
