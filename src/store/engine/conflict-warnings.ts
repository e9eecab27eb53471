import type { Clock, Timer } from '../../base/clock.ts'
import type { Conditions } from '../../base/conditions.ts'
import { asBuffer } from '../../base/layout.ts'
import type { Logger } from '../../base/logger.ts'
import { MERGE_PREFIX, STORAGE_PREFIX, TRASH_PREFIX } from './actor-keys.ts'
import { isBookkeeping } from './bookkeeping.ts'

/** A merge reports its conflicts over several turns. It counts as over after an interval without any. */
const QUIET_INTERVAL_MS = 250
const MAX_SAMPLE_KEYS = 10
const MAX_SAMPLE_LENGTH = 200

/** A merge does not show why the nodes were apart. */
const WHILE_APART = 'during a network fault or a long freeze, or before a new node had found its cluster'

const SECRET_NAME = /sess|token|secret/i
/** A run of characters that is long enough to be a random credential. */
const LONG_ID = /([\w+=-]{6})[\w+/=-]{14,}/g
/** These keys name an actor's class and id, which the operator needs in full. */
const ACTOR_KEY = /^(actor|alarm|tasks):/
/** These keys name only a storage ID. The actor's record has a conflict too, and its key names the actor. */
const INTERNAL_PREFIXES = [STORAGE_PREFIX, TRASH_PREFIX, MERGE_PREFIX]

/** A write that a merge has discarded. */
export interface DiscardedWrite {
  readonly key: string
  /** The discarded value or, for a deletion, the value that was kept. */
  readonly bytes: Uint8Array | undefined
}

/** Logs one warning for all the writes that a merge discards, and reports the application's to `tsunagi status`. */
export class ConflictWarnings {
  readonly #store: string
  readonly #logger: Logger
  readonly #clock: Clock
  readonly #samples = new Set<string>()
  readonly #conditions: Conditions
  #count = 0
  /** How many of the writes are the application's data. */
  #dataCount = 0
  #timer: Timer | undefined

  constructor(store: string, logger: Logger, clock: Clock, conditions: Conditions) {
    this.#conditions = conditions
    this.#store = store
    this.#logger = logger
    this.#clock = clock
  }

  add(write: DiscardedWrite): void {
    this.#count++
    if (!isBookkeeping(this.#store, write.key)) this.#dataCount++
    const key = this.#samples.size < MAX_SAMPLE_KEYS ? loggableKey(this.#store, write) : undefined
    if (key !== undefined) this.#samples.add(key)
    if (this.#timer === undefined) this.#flushWhenQuiet()
  }

  /** Logs the warning now, if any write was discarded. */
  flush(): void {
    const [store, count, keys] = [this.#store, this.#count, [...this.#samples]]
    if (count === 0) return
    this.#timer?.cancel()
    this.#timer = undefined
    this.#count = 0
    this.#samples.clear()

    const list = keys.map((key) => JSON.stringify(key)).join(', ')
    const samples = list === '' ? '' : ` (${keys.length < count ? 'including ' : ''}${list})`
    this.#logger.warn(
      { store, count, keys },
      `store ${store}: a merge discarded ${count} conflicting ${count === 1 ? 'write' : 'writes'}${samples}, because ` +
        `nodes changed the same keys ${WHILE_APART}. To prevent this, use \`members\`, PostgreSQL or Redis`,
    )

    if (this.#dataCount === 0) return
    this.#conditions.report({
      kind: 'discarded-writes',
      subject: store,
      // A merge cannot tell an acknowledged write from one that its client has since resent to the other side.
      message: `a merge discarded conflicting writes to store ${store}`,
      reason: `at least ${this.#dataCount.toLocaleString('en')}, made ${WHILE_APART}`,
      advice: "The nodes' logs name the keys. To prevent this, use `members`, PostgreSQL or Redis.",
    })
    this.#dataCount = 0
  }

  #flushWhenQuiet(): void {
    const count = this.#count
    this.#timer = this.#clock.after(QUIET_INTERVAL_MS, () => {
      if (this.#count === count) this.flush()
      else this.#flushWhenQuiet()
    })
  }
}

/**
 * Returns the key as a log or a report may show it, or undefined if it is internal or may be a session id. Sessions are also
 * recognized by their `cookie` field, because their store can have any name, and this node may not run the session adapter.
 */
export function loggableKey(store: string, { key, bytes }: DiscardedWrite): string | undefined {
  if (INTERNAL_PREFIXES.some((prefix) => key.startsWith(prefix))) return undefined
  if (ACTOR_KEY.test(key)) {
    const prefix = key.split(':', 2).join(':')
    return (SECRET_NAME.test(prefix) ? `${prefix}:…` : key).slice(0, MAX_SAMPLE_LENGTH)
  }

  if (SECRET_NAME.test(store) || SECRET_NAME.test(key) || (bytes && asBuffer(bytes).includes('cookie')))
    return undefined
  return key.replace(LONG_ID, '$1…').replaceAll('\0', '/').slice(0, MAX_SAMPLE_LENGTH)
}
