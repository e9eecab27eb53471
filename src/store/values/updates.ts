import { AsyncLocalStorage } from 'node:async_hooks'
import type { Timer } from '../../base/clock.ts'
import { hasCode, OptionError, TsunagiError } from '../../base/errors.ts'
import { warnOnce } from '../../base/options.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { Command, Entry, Lease, Lifetime, Put, SubmitOptions } from '../engine/engine.ts'
import { lifetimeAfter } from '../engine/increment.ts'
import { isConflict, type StoreError } from '../engine/store-error.ts'
import { readSnapshot, snapshotSize, takeSnapshot } from '../engine/value-snapshot.ts'
import { NO_VERSION, Version } from '../engine/version.ts'
import { awaitConflictingWrite, isSameVersion } from './conditional-writes.ts'
import { type Changed, deleteKey, KEEP_VALUE, noChange, Update, type UpdateRequest } from './pending-update.ts'
import { type StoreCore, type StoreEntry, toStoreEntry } from './store-core.ts'

/** A batch holds every update's result until it is written, so this limits their total size. */
const MAX_BATCH_BYTES = 16 * 2 ** 20
/** The maximum number of pending updates on this node. */
const MAX_PENDING_UPDATES = 1_000_000
/** How long other updates to a key wait for an asynchronous `change` callback. */
const SLOW_CHANGE_MS = 50
/** How long they wait for a `change` callback that is being retried because it was too slow the first time. */
const SLOW_CHANGE_RETRY_MS = 1000
/** How long this node keeps updating a key before it lets other nodes take a turn. */
const TURN_MS = 20
/** The maximum time that a node can hold its turn. */
const MAX_TURN_MS = 2 * SLOW_CHANGE_RETRY_MS

/** The prefix of the lease key that a node holds during its turn to update a key. User keys cannot have this prefix. */
const TURN_PREFIX = '\0update\0'

const UNDEFINED_RESULT =
  "the function of store.update() returned undefined, which becomes the key's value. Return the new value, noChange " +
  "to write nothing, or deleteKey to delete the key. Import those two from 'tsunagi/store'. To store undefined on " +
  'purpose, call put() with `expected`'

/** The state of a key after an update, before it is written. */
interface Result {
  readonly update: Update
  /** A snapshot of the value to write. */
  readonly value: Term
  readonly isDeletion: boolean
  readonly lifetime: Lifetime
  readonly keep: Put['keep']
}

/**
 * Runs read-modify-write updates with optimistic locking: the result of `change` is written only if the key still has
 * the version that `change` saw.
 *
 * Each node serializes its updates per key, so they never conflict with each other. Updates that arrive during a write
 * are batched into the next write: each `change` receives the previous result, and only the last result is written.
 * If the store has a loader, nodes that have had a conflict take turns through a lease. Nobody else waits for those
 * turns, because that would delay unrelated writes. So a `change` that is slower than the other writes to its key can
 * starve, which causes a warning.
 *
 * An update is "declined" if `change` throws or returns `noChange`. That outcome is validated like a result, because
 * `change` may have seen an outdated value, or a result that is never written. The batch's write confirms it, or a
 * strict read if there is nothing to write.
 */
export class Updates {
  readonly #core: StoreCore
  /** The waiting updates of each key that is being updated. */
  readonly #queues = new Map<string, Update[]>()
  /** The key whose `change` callback is currently running. */
  #callingKey: string | undefined
  /**
   * Tracks that key across `await`s in `change`. AsyncLocalStorage slows down promises, so it is used only for
   * callbacks that have already been slow.
   */
  readonly #asyncCallingKey = new AsyncLocalStorage<string>()
  readonly #warn: (data: object, message: string) => void
  #pendingCount = 0
  #hasWarnedAboutOwner = false
  #hasWarnedAboutStarving = false

  constructor(core: StoreCore, warn: (data: object, message: string) => void) {
    this.#core = core
    this.#warn = warn
  }

  /**
   * @throws any error from `change`; TsunagiError `ERR_TIMEOUT`, `ERR_LIMIT`, `ERR_CLOSED`, or `ERR_UNSUPPORTED` if
   *   called from a `change` callback for the same key; engine errors; the signal's reason
   */
  add(key: string, request: UpdateRequest, options: SubmitOptions): Promise<StoreEntry> {
    const { timeout = 0, signal } = options
    return new Promise((resolve, reject) => {
      void this.#core.engine
      signal?.throwIfAborted()
      if (!(timeout >= 0)) throw new OptionError('timeout', timeout, 'milliseconds')
      if (this.#callingKey === key || this.#asyncCallingKey.getStore() === key) {
        throw new TsunagiError(
          'ERR_UNSUPPORTED',
          `${request.name} cannot be updated from within its own update callback`,
        )
      }
      if (this.#pendingCount >= MAX_PENDING_UPDATES) throw new TsunagiError('ERR_LIMIT', 'too many updates are pending')

      this.#pendingCount++
      const settled = (): void => {
        this.#pendingCount--
      }
      this.#enqueue(key, new Update(this.#core, request, options, [resolve, reject, settled]))
    })
  }

  /** Sends the increments that are waiting to be batched, so that a command on their key cannot overtake them. */
  flushIncrements(command: Command): void {
    if (this.#queues.size === 0) return
    for (const { key } of command.kind === 'batch' ? command.writes : [command]) {
      const queue = this.#queues.get(key)
      while (queue?.[0]?.isForLoader) {
        const unwritten = takeBatch(queue)
        void this.#write(key, unwritten).then(() => {
          for (const update of unwritten) this.#enqueue(key, update)
        })
      }
    }
  }

  /** Queues an update. With `first`, it goes to the front of the queue. */
  #enqueue(key: string, update: Update, first = false): void {
    const queue = this.#queues.get(key)
    if (queue === undefined) {
      const started = [update]
      this.#queues.set(key, started)
      void this.#process(key, started)
    } else if (first) queue.unshift(update)
    else queue.push(update)
  }

  async #process(key: string, queue: Update[]): Promise<void> {
    const { clock } = this.#core
    let [since, hadConflict] = [clock.now(), false]
    let turn: Lease | undefined

    while (queue.length > 0) {
      // Increments applied by the loader cannot conflict, so they need no turn.
      const needsTurn = queue[0]?.isForLoader !== true
      if (needsTurn && (hadConflict ? turn === undefined : clock.now() - since >= TURN_MS)) {
        turn?.release()
        turn = await this.#takeTurn(key)
        since = clock.now()
      }
      hadConflict = !(await this.#write(key, queue))
    }

    turn?.release()
    this.#queues.delete(key)
  }

  /**
   * Acquires this node's turn to update a key. Returns undefined if that fails, which is safe because the write is
   * still conditional on the expected version.
   */
  async #takeTurn(key: string): Promise<Lease | undefined> {
    const { closed, options } = this.#core
    // Without a loader, leases are stored in the keys themselves, and would be as slow as writes.
    if (closed || !options.engine.capabilities.loader) return undefined
    const lease = this.#core.engine.lease(`${TURN_PREFIX}${key.slice(0, 1000)}`, {
      hold: MAX_TURN_MS,
      timeout: MAX_TURN_MS,
    })
    const outcome = await lease.catch(() => undefined)
    return outcome?.kind === 'lease' ? outcome.lease : undefined
  }

  /**
   * Writes the next batch of updates. If another node wrote the key first, puts them back at the front of the queue and
   * returns false.
   */
  async #write(key: string, queue: Update[]): Promise<boolean> {
    const [first] = queue as [Update]
    const updates = takeBatch(queue)

    const declined = new Set<Update>()
    let current: Entry | undefined
    try {
      if (first.isForLoader && (await this.#increment(key, updates))) return true
      current = this.#core.engine.read(key)
      if (this.#core.remote !== undefined || current?.missingBytes !== undefined)
        current = await this.#fetch(key, updates)
      const results = await this.#callAll(key, current, updates, queue, declined)
      if (results.length > 0) {
        await this.#submit(key, current, results)
        for (const update of declined) update.confirm()
      } else if (declined.size > 0) queue.unshift(...(await this.#validateDeclined(key, current, [...declined])))
      return true
    } catch (error) {
      const unwritten = updates.filter((update) => (update.isBeingWritten || declined.has(update)) && !update.isSettled)
      for (const update of unwritten) update.isBeingWritten = false
      if (
        unwritten.length > 1 &&
        !first.isForLoader &&
        (hasCode(error, 'ERR_LIMIT') || hasCode(error, 'ERR_STORE_REFUSED'))
      ) {
        for (const update of unwritten) update.maxBatchSize = unwritten.length >> 1
        queue.unshift(...unwritten)
        return true
      }
      if (!isConflict(error)) {
        const rejected = this.#core.closed
          ? [...updates, ...queue.splice(0)]
          : unwritten.filter((it) => !declined.has(it))
        for (const update of rejected) update.reject(error)
        queue.unshift(...unwritten.filter(({ isSettled }) => !isSettled))
        return true
      }

      for (const update of unwritten) this.#recordLoss(key, update)
      queue.unshift(...unwritten)
      await awaitConflictingWrite(this.#core, error as StoreError, current?.version)
      return false
    }
  }

  /**
   * Settles updates that were declined on `seen`, if that is still the key's entry. Returns the updates that must run
   * again. If they are declined again, they need no validation, so a busy key cannot starve them.
   */
  async #validateDeclined(key: string, seen: Entry | undefined, declined: readonly Update[]): Promise<Update[]> {
    const unconfirmed = declined.filter(({ isCaughtUp, isSettled }) => !isCaughtUp && !isSettled)
    for (const update of declined) if (update.isCaughtUp) update.confirm()
    if (unconfirmed.length === 0) return []

    try {
      await this.#core.catchUp({ timeout: Math.max(...unconfirmed.map(({ timeLeft }) => timeLeft)) })
      const isCurrent = isSameVersion(seen?.version, this.#core.engine.read(key)?.version)
      for (const update of unconfirmed) {
        update.isCaughtUp = true
        if (isCurrent) update.confirm()
      }
    } catch (error) {
      for (const update of unconfirmed) {
        if (hasCode(error, 'ERR_TIMEOUT')) update.rejectWithTimeout()
        else update.reject(error)
      }
    }
    return unconfirmed.filter(({ isSettled }) => !isSettled)
  }

  /** Sends the increments to the loader as one sum. Returns false if this node has to apply them itself. */
  async #increment(key: string, updates: readonly Update[]): Promise<boolean> {
    const waiting = updates.filter(({ isSettled }) => !isSettled)
    const [first] = waiting
    if (first === undefined) return true

    let by = 0
    for (const update of waiting) {
      update.isBeingWritten = true
      by += update.by as number
    }

    const { lifetime, keepsExpiry, timeLeft } = first
    const options = { ...lifetime, ...first.options, keepsExpiry, timeout: timeLeft, signal: undefined }
    const adder = this.#core.engine.remote ?? this.#core.engine
    const result = Number.isSafeInteger(by) ? await adder.increment(key, by, options) : undefined
    const { value: sum, expiresAt } =
      typeof result === 'object' ? result : { value: result, expiresAt: this.#core.live(key)?.expiresAt }

    let value = (sum ?? 0) - by
    for (const update of waiting) {
      value += update.by as number
      if (sum !== undefined) update.resolve({ value, version: NO_VERSION, staleAt: undefined, expiresAt })
      else {
        update.isForLoader = false
        update.isBeingWritten = false
      }
    }
    return sum !== undefined
  }

  /** Fetches a value that is not in this node's memory. */
  async #fetch(key: string, updates: readonly Update[]): Promise<Entry | undefined> {
    const waiting = updates.filter(({ isSettled }) => !isSettled)
    // Mark the updates as in flight, so that they reject with the engine's error if the fetch fails.
    for (const update of waiting) update.isBeingWritten = true
    const timeout = Math.max(0, ...waiting.map(({ timeLeft }) => timeLeft))
    const { engine, features } = this.#core
    const remoteEntry = await engine.remote?.get(key, { timeout })
    await features.fetch(key, { timeout })
    for (const update of waiting) update.isBeingWritten = false
    return remoteEntry ?? engine.read(key)
  }

  /**
   * Calls the `change` callbacks in order. Updates behind a slow callback are requeued for the next write.
   *
   * @param declined receives the updates whose callback threw or returned `noChange`
   */
  async #callAll(
    key: string,
    current: Entry | undefined,
    updates: readonly Update[],
    queue: Update[],
    declined: Set<Update>,
  ): Promise<Result[]> {
    const results: Result[] = []
    const isLive = current !== undefined && !this.#core.isExpired(current)
    // With `keep: 'used'`, the entry may drop its bytes while an async callback runs.
    const isReadable = (): boolean => current?.missingBytes === undefined
    const read = (): StoreEntry | undefined => {
      const last = results.at(-1)
      if (last === undefined) return isLive ? toStoreEntry<Term>(current) : undefined
      if (last.isDeletion) return undefined
      const version = isLive ? current.version : NO_VERSION
      return { value: readSnapshot(last.value), version, ...this.#toTimestamps(last.lifetime) }
    }
    let copiedBytes = 0
    for (let i = 0; i < updates.length; i++) {
      if (copiedBytes > MAX_BATCH_BYTES || (i > 0 && !isReadable())) {
        queue.unshift(...updates.slice(i))
        break
      }

      const update = updates[i] as Update
      if (update.isSettled) continue
      try {
        const last = results.at(-1)
        const entry = read()
        const result = this.#call(key, update, entry)
        const isInTime = !isPromiseLike(result) || (await this.#settlesInTime(update, result))
        const hasExpired = isPromiseLike(result) && isLive && this.#core.isExpired(current)
        if (!isInTime || hasExpired) {
          const base = results.length === 0 ? { current, entry } : undefined
          void this.#finishSlow(key, update, result as Promise<Changed>, base)
          queue.unshift(...updates.slice(i + 1))
          break
        }

        const changed = isPromiseLike(result) ? await result : result
        if (changed === noChange) {
          copiedBytes += last === undefined ? (current?.bytes.length ?? 0) : snapshotSize(last.value)
          // The callback may have edited its copy.
          update.unchanged = { entry: isReadable() ? read() : entry, source: last?.update }
          declined.add(update)
          continue
        }

        const next = this.#result(update, changed, entry, last)
        results.push(next)
        copiedBytes += snapshotSize(next.value)
      } catch (error) {
        update.failure = { cause: error }
        declined.add(update)
      }
    }

    // Trailing results whose callers have given up can be dropped, because no other result depends on them. The
    // declined updates may, so they run again.
    if (results.at(-1)?.update.isSettled) {
      queue.unshift(...declined)
      declined.clear()
    }
    while (results.at(-1)?.update.isSettled) results.pop()
    return results
  }

  /**
   * @param entry the entry that `change` was called with
   * @param previous the unwritten result that `entry` comes from; undefined if `entry` is the stored one
   * @throws EncodeError
   */
  #result(
    update: Update,
    changed: Exclude<Changed, typeof noChange>,
    entry: StoreEntry | undefined,
    previous?: Result,
  ): Result {
    const { by, keepsExpiry, lifetime } = update
    const { terms } = this.#core.options
    if (changed === deleteKey) return { update, value: undefined, isDeletion: true, lifetime: {}, keep: undefined }
    if (changed === KEEP_VALUE) {
      if (previous !== undefined) return { ...previous, update, lifetime }
      return { update, value: takeSnapshot(entry?.value, terms), isDeletion: false, lifetime, keep: 'value' }
    }

    if (update.checksResult && changed === undefined && (entry === undefined || entry.value !== undefined)) {
      warnOnce(UNDEFINED_RESULT, 'TSUNAGI_UNDEFINED_UPDATE')
    }
    const value = takeSnapshot(changed, terms)
    if (entry === undefined || (by === undefined && !keepsExpiry)) {
      return { update, value, isDeletion: false, lifetime, keep: undefined }
    }

    // An increment gives its lifetime to a value that has none, whereas `ttl: 'keep'` leaves such a value alone.
    const remaining = lifetimeAfter(entry, keepsExpiry ? {} : lifetime, this.#core.wallClock())
    const keep = previous === undefined ? 'expiry' : previous.keep
    return { update, value, isDeletion: false, lifetime: remaining, keep: keepsExpiry ? keep : undefined }
  }

  #call(key: string, update: Update, entry: StoreEntry | undefined): Changed | Promise<Changed> {
    const outer = this.#callingKey
    this.#callingKey = key
    update.failure = undefined
    update.unchanged = undefined
    try {
      const call = (): Changed | Promise<Changed> => update.change(entry?.value, entry)
      return update.inCallerContext(update.wasSlow ? () => this.#asyncCallingKey.run(key, call) : call)
    } finally {
      this.#callingKey = outer
    }
  }

  /** Whether a `change` callback settles before the other updates stop waiting for it. */
  async #settlesInTime(update: Update, result: Promise<Changed>): Promise<boolean> {
    const { clock } = this.#core
    if (!update.wasSlow) update.pauseTimeout()
    let timer: Timer | undefined
    const late = new Promise<false>((resolve) => {
      timer = clock.after(update.wasSlow ? SLOW_CHANGE_RETRY_MS : SLOW_CHANGE_MS, () => resolve(false), {
        keepAlive: true,
      })
    })

    const settled = result.then(
      () => true,
      () => true,
    )
    const isInTime = await Promise.race([settled, late])
    timer?.cancel()
    if (isInTime && !update.wasSlow) update.startTimeout()
    return isInTime
  }

  /**
   * Waits for a slow `change` callback while the other updates continue. Its result is written if the key is still
   * unchanged. Otherwise `change` is retried, and the other updates wait longer for it.
   *
   * @param base the entry that `change` was called with, or undefined if it was called with an unwritten result
   */
  async #finishSlow(
    key: string,
    update: Update,
    result: Promise<Changed>,
    base: { readonly current: Entry | undefined; readonly entry: StoreEntry | undefined } | undefined,
  ): Promise<void> {
    let next: Result | undefined
    try {
      const changed = await result
      if (changed !== noChange) next = this.#result(update, changed, base?.entry)
      else {
        const isReadable = base?.entry !== undefined && base.current?.missingBytes === undefined
        update.unchanged = { entry: isReadable ? toStoreEntry(base.current as Entry) : base?.entry, source: undefined }
      }
    } catch (error) {
      update.failure = { cause: error }
    }
    if (!update.wasSlow) update.startTimeout()
    update.wasSlow = true
    const hasExpired = base?.entry !== undefined && this.#core.isExpired(base.current as Entry)

    try {
      if (base !== undefined && !hasExpired && !update.isSettled) {
        if (next === undefined) await this.#validateDeclined(key, base.current, [update])
        else await this.#submit(key, base.current, [next])
      }
    } catch (error) {
      if (!isConflict(error)) return update.reject(error)
    }

    update.isBeingWritten = false
    if (update.isSettled) return
    this.#recordLoss(key, update)
    this.#enqueue(key, update, true)
  }

  #recordLoss(key: string, update: Update): void {
    if (this.#hasWarnedAboutStarving || !update.checksResult || !update.recordLoss()) return
    this.#hasWarnedAboutStarving = true
    const problem = `update() of ${JSON.stringify(key)} keeps losing, because the key is written again before its function has finished`
    const advice = 'Move slow work out of the function, take a lock in every writer, or use an actor'
    this.#warn({ key }, `${problem}. ${advice}. To limit the wait, pass a \`signal\``)
  }

  /** Writes the last result, and resolves each update with its own result. */
  async #submit(key: string, current: Entry | undefined, results: readonly Result[]): Promise<void> {
    const { engine } = this.#core
    const last = results.at(-1) as Result
    const keepsOwner =
      current?.owner !== undefined && !this.#core.isExpired(current) && results.every((it) => !it.isDeletion)
    const { update, value, isDeletion, lifetime, keep } = keepsOwner ? forEphemeralKey(last, current) : last
    for (const { update } of results) update.isBeingWritten = true
    const options = { ...update.options, timeout: update.timeLeft, signal: undefined }
    const put: Put = {
      kind: 'put',
      key,
      value,
      ...lifetime,
      expected: current?.version ?? 'absent',
      keep,
      keepsOwner,
    }
    // A key that is missing here may have a value that has not arrived yet. So its deletion is still submitted, with a
    // version that no key has, and the resulting conflict reports whether there is a value.
    const write: Command = isDeletion ? { kind: 'delete', key, expected: current?.version ?? NO_VERSION } : put
    let version = NO_VERSION
    try {
      version = (await engine.submit(write, options)).version
    } catch (error) {
      const isMissing = current === undefined && isConflict(error) && (error as StoreError).current === undefined
      if (write === put || !isMissing) throw error
    }
    // `expire` and `ttl: 'keep'` have kept the owner in every release.
    if (keepsOwner && (last.keep === undefined || update.by !== undefined)) this.#checkOwner(key, current, engine.owner)

    const written = engine.read(key)
    const { staleAt, expiresAt } = written?.version.equals(version) ? written : this.#toTimestamps(lifetime)
    // The earlier results were superseded before being written, so their version must differ from the key's.
    const replaced = new Version(version.epoch, version.loader, version.sequence - 1)
    for (const [i, { update, value: snapshot }] of results.entries()) {
      const value = readSnapshot(snapshot)
      update.written = { value, version: i === results.length - 1 ? version : replaced, staleAt, expiresAt }
      update.resolve(update.written)
    }
  }

  /** An updated ephemeral key keeps its owner, although a program may expect the key to outlive that node. */
  #checkOwner(key: string, { owner }: Entry, self: Entry['owner']): void {
    if (self === undefined || owner === self || this.#hasWarnedAboutOwner) return
    this.#hasWarnedAboutOwner = true
    const what = `the updated key ${JSON.stringify(key)} is ephemeral, and is still deleted when the other node that owns it leaves`
    this.#warn({ key }, `${what}. Use put() to make it permanent, or update() with \`ttl: 'keep'\` if that is intended`)
  }

  #toTimestamps({ ttl, stale = 0 }: Lifetime): Pick<Entry, 'staleAt' | 'expiresAt'> {
    if (ttl === undefined) return NEVER_EXPIRES
    const staleAt = this.#core.wallClock() + ttl
    return { staleAt, expiresAt: staleAt + stale }
  }
}

/** Removes the first update from a queue, along with those after it that can be written with it. */
function takeBatch(queue: Update[]): Update[] {
  const [first] = queue as [Update]
  let count = 1
  while (count < Math.min(queue.length, first.maxBatchSize) && first.hasSameOptions(queue[count] as Update)) count++
  return queue.splice(0, count)
}

/** An ephemeral key has no `stale` period, and the store's default TTL does not apply to it. */
function forEphemeralKey(result: Result, current: Entry): Result {
  const { update, lifetime, keep } = result
  if (keep !== undefined) return result
  const ttl = update.hasOwnTtl || update.by !== undefined ? lifetime.ttl : undefined
  const keepsExpiry = current.expiresAt === undefined ? ttl === undefined : update.by !== undefined
  return { ...result, lifetime: { ttl }, keep: keepsExpiry ? 'expiry' : undefined }
}

const NEVER_EXPIRES = { staleAt: undefined, expiresAt: undefined }
