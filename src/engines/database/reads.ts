import type { WaitOptions } from '../../base/wait.ts'
import type { Entry, EntryPage, KeyRange } from '../../store/engine/engine.ts'
import { ValueDecoder, type ValueReader } from '../../store/engine/stored-entry.ts'
import type { Commits } from './commits.ts'
import { PAGE_ROWS, type Row, type ServerConnection } from './driver.ts'
import { toEntry } from './encoding.ts'
import { type QueuedRequest, RequestQueue, within } from './request-queue.ts'
import type { Session } from './session.ts'

const MAX_GROUP_KEYS = 256
/** The most rows that one group of ranges asks for. */
const MAX_GROUP_ROWS = 8 * PAGE_ROWS

/** Reads entries from the server. */
export class Reads {
  /** Decodes values that this node does not keep. */
  readonly reader: ValueReader
  readonly #session: Session
  readonly #commits: Commits
  readonly #queue: RequestQueue<string, Entry | undefined>
  readonly #ranges: RequestQueue<KeyRange, readonly Row[]>

  constructor(session: Session, commits: Commits) {
    this.reader = new ValueDecoder(session.context.terms)
    this.#session = session
    this.#commits = commits
    this.#queue = new RequestQueue(session, () => session.retry(() => this.#sendGroup()))
    this.#ranges = new RequestQueue(session, () => session.retry(() => this.#sendRanges()))
  }

  /** Reads a key's live entry, after this node's pending writes to the key. */
  get(key: string, options: WaitOptions = {}): Promise<Entry | undefined> {
    const write = this.#commits.pendingWrite(key)
    if (write === undefined) return this.#queue.add(key, options)

    const read = (signal: AbortSignal) => this.#queue.add(key, { signal, timeout: Number.POSITIVE_INFINITY })
    return within(this.#session, options, 'got no reply', (signal) => write.catch(() => {}).then(() => read(signal)))
  }

  /** Pages through the live entries with a prefix. `options` apply to each page. */
  async *scan(prefix: string, withValues: boolean, options: WaitOptions = {}, reader = this.reader) {
    const { store } = this.#session.ref
    for (let after: string | undefined; ; ) {
      const rows = await this.#page((connection) => connection.scan(store, prefix, after, withValues), options)
      if (rows.length === 0) return

      after = (rows.at(-1) as Row).key
      yield liveEntries(reader, rows, prefix)
    }
  }

  /** Like {@link scan}, but for exactly one key. */
  async *scanKey(key: string, options: WaitOptions) {
    const { store } = this.#session.ref
    yield liveEntries(this.reader, await this.#page((connection) => connection.get(store, [key]), options))
  }

  /** See `RemoteValues.range`. */
  async range(range: KeyRange): Promise<EntryPage> {
    const rows = await this.#ranges.add(range, {})
    const last = rows.at(-1)
    if (last === undefined) return []

    // A value that was too large for the reply ends its page.
    const isOmitted = typeof last.value === 'number'
    const page = liveEntries(this.reader, isOmitted ? rows.slice(0, -1) : rows)
    const entry = isOmitted ? await this.#queue.add(last.key, {}) : undefined
    if (entry !== undefined) return [...page, [last.key, entry]]
    if (page.length > 0) return page
    return this.range(range.reverse ? { ...range, end: last.key } : { ...range, start: `${last.key}\0` })
  }

  #page(send: (connection: ServerConnection) => Promise<Row[]>, options: WaitOptions = {}): Promise<Row[]> {
    const session = this.#session
    return within(session, options, 'got no reply', (signal) => session.pool.retry(() => this.#request(send), signal))
  }

  async #sendGroup(): Promise<void> {
    const group: QueuedRequest<string, Entry | undefined>[] = []
    const rows = await this.#request(async (connection) => {
      for (const request of this.#queue.requests) if (group.push(request) === MAX_GROUP_KEYS) break
      const keys = [...new Set(group.map(({ input }) => input))]
      return keys.length === 0 ? [] : connection.get(this.#session.ref.store, keys)
    })

    const entries = new Map(rows.map((row) => [row.key, toEntry(this.reader, row)]))
    // The keys that did not fit in the reply stay at the front of the queue.
    const unanswered = new Set(rows.filter(({ value }) => value === 0).map(({ key }) => key))
    for (const request of group) if (!unanswered.has(request.input)) request.resolve(entries.get(request.input))
  }

  async #sendRanges(): Promise<void> {
    const group: QueuedRequest<KeyRange, readonly Row[]>[] = []
    const pages = await this.#request(async (connection) => {
      for (const request of this.#ranges.requests) {
        if (request.input.reverse !== (group[0] ?? request).input.reverse) continue
        if (group.push(request) === MAX_GROUP_KEYS) break
      }
      // Most ranges have few rows, so a large group gets short pages. A small group would need many more round trips.
      const wanted = Math.max(...group.map(({ input }) => input.limit))
      const limit = Math.min(wanted, PAGE_ROWS, Math.floor(MAX_GROUP_ROWS / group.length))
      const ranges = group.map(({ input }) => ({ ...input, limit }))
      return ranges.length === 0 ? [] : connection.ranges(this.#session.ref.store, ranges)
    })
    for (const [index, request] of group.entries())
      request.resolve((pages[index] as Row[]).slice(0, request.input.limit))
  }

  /** Earlier watches are registered first. Otherwise a change between the read and the registration would be missed. */
  async #request<T>(send: (connection: ServerConnection) => Promise<T>): Promise<T> {
    const session = this.#session
    if (!session.isRegistered) await session.renew()
    return session.pool.request(send)
  }
}

function liveEntries(reader: ValueReader, rows: readonly Row[], prefix = ''): EntryPage {
  return rows.flatMap((row): EntryPage => {
    const entry = row.key.startsWith(prefix) ? toEntry(reader, row) : undefined
    return entry === undefined ? [] : [[row.key, entry]]
  })
}
