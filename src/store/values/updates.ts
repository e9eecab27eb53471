import { hasCode, OptionError } from '../../base/errors.ts'
import type { Command, Counter, Entry, Lease, Put, SubmitOptions } from '../engine/engine.ts'
import { isConflict, type StoreError } from '../engine/store-error.ts'
import { readSnapshot } from '../engine/value-snapshot.ts'
import { NO_VERSION, Version } from '../engine/version.ts'
import { Clears } from './clear.ts'
import { awaitConflictingWrite, isSameVersion } from './conditional-writes.ts'
import { HeldWrites } from './held-writes.ts'
import { KeyOrder } from './key-order.ts'
import { Update, type UpdateHost, type UpdateRequest } from './pending-update.ts'
import type { StoreCore, StoreEntry } from './store-core.ts'
import { type Result, toTimestamps, UpdateBatch } from './update-batch.ts'
import { UpdateFunctions } from './update-functions.ts'

/** How long this node keeps updating a key before it lets other nodes take a turn. */
const TURN_MS = 20
/** The maximum time that a node can hold its turn. */
const MAX_TURN_MS = 2000

/** The prefix of the lease key that a node holds during its turn to update a key. User keys cannot have this prefix. */
const TURN_PREFIX = '\0update\0'

/**
 * Runs read-modify-write updates with optimistic locking: the result of `change` is written only if the key still has
 * the version that `change` saw.
 *
 * Each node serializes its updates per key, so they apply in the order of their calls. Updates that arrive during a write
 * are batched into the next write: each `change` receives the previous result, and only the last result is written.
 * If the store has a loader, nodes that have had a conflict take turns through a lease. Nobody else waits for those
 * turns, because that would delay unrelated writes. So a `change` that is slower than the other writes to its key can
 * lose every attempt, until its `timeout` rejects it.
 *
 * An update is "declined" if `change` throws or returns `noChange`. That outcome is validated like a result, because
 * `change` may have seen an outdated value, or a result that is never written. The batch's write confirms it, or a
 * strict read if there is nothing to write.
 */
export class Updates {
  /** Puts the store's other writes in order with its updates. */
  readonly writes: HeldWrites
  readonly clears: Clears
  readonly #order = new KeyOrder()
  readonly #core: StoreCore
  readonly #host: UpdateHost
  /** For each key that is being updated, the updates that are waiting only for other updates. */
  readonly #queues = new Map<string, Update[]>()
  readonly #functions = new UpdateFunctions()

  constructor(core: StoreCore) {
    this.#core = core
    this.writes = new HeldWrites(core, this.#order, this.#functions)
    this.clears = new Clears(core, this.#order, this.writes)
    this.#host = {
      core,
      start: (update) => this.#enqueue(update),
      settled: (update) => this.#order.finish(update),
    }
  }

  /**
   * @throws any error from `change`; TsunagiError `ERR_TIMEOUT`, `ERR_UPDATE_TIMEOUT`, `ERR_CLOSED`, or
   *   `ERR_UNSUPPORTED` if called from a `change` callback for the same key; engine errors; the signal's reason
   */
  add(request: UpdateRequest, options: SubmitOptions): Promise<StoreEntry> {
    const { timeout = 0, signal } = options
    return new Promise((resolve, reject) => {
      void this.#core.engine
      signal?.throwIfAborted()
      if (!(timeout >= 0)) throw new OptionError('timeout', timeout, 'milliseconds')
      this.#functions.rejectOwnKey(request.key)

      this.#order.add(new Update(this.#host, request, options, resolve, reject))
    })
  }

  #enqueue(update: Update): void {
    const queue = this.#queues.get(update.key)
    if (queue !== undefined) return void queue.push(update)
    const started = [update]
    this.#queues.set(update.key, started)
    void this.#process(update.key, started)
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
    if (closed || !options.engine.isEmbedded) return undefined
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
      const { opening } = this.#core
      if (opening !== undefined) {
        await waitFor(updates, (timeout) => opening({ timeout }).then(() => this.#core.gate.rejectIfUnusable()))
      }
      if (first.isForLoader && (await this.#increment(key, updates))) return true
      current = this.#core.engine.read(key)
      if (this.#core.remote !== undefined || current?.missingBytes !== undefined)
        current = await this.#fetch(key, updates)
      const batch = new UpdateBatch(this.#core, this.#functions, current, declined)
      queue.unshift(...(await batch.run(updates)))
      const { results } = batch
      if (results.at(-1)?.update.isOverdue) {
        // A write without any time would have an unknown outcome. The earlier updates are overdue as well.
        for (const { update } of results) {
          update.isBeingWritten = false
          update.rejectWithTimeout()
        }
        queue.unshift(...[...declined].filter(({ isSettled }) => !isSettled))
      } else if (results.length > 0) {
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

      for (const update of unwritten) update.losses++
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
    const add = (rest: typeof options): Promise<Counter | number | undefined> => adder.increment(key, by, rest)
    const result = Number.isSafeInteger(by) ? await this.#checked(options, add) : undefined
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

  /** Waits for the store's data if necessary, but otherwise adds no step to the order in which writes resolve. */
  #checked<Options extends SubmitOptions, T>(options: Options, submit: (rest: Options) => Promise<T>): Promise<T> {
    const { gate } = this.#core
    if (gate.holdsWrites) return gate.write(options, submit)
    gate.rejectIfUnusable()
    return submit(options)
  }

  /** Fetches a value that is not in this node's memory. */
  #fetch(key: string, updates: readonly Update[]): Promise<Entry | undefined> {
    const { engine } = this.#core
    return waitFor(updates, async (timeout) => {
      const remoteEntry = await engine.remote?.get(key, { timeout })
      await engine.fetch?.(key, { timeout })
      return remoteEntry ?? engine.read(key)
    })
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
      version = (await this.#checked(options, (rest) => engine.submit(write, rest))).version
    } catch (error) {
      const isMissing = current === undefined && isConflict(error) && (error as StoreError).current === undefined
      if (write === put || !isMissing) throw error
    }
    const written = engine.read(key)
    const { staleAt, expiresAt } = written?.version.equals(version) ? written : toTimestamps(this.#core, lifetime)
    // The earlier results were superseded before being written, so their version must differ from the key's.
    const replaced = new Version(version.epoch, version.loader, version.sequence - 1)
    for (const [i, { update, value: snapshot }] of results.entries()) {
      // A put has no use for a copy of its value, and a whole batch of them could fill the heap.
      const value = update.isFromApplication || update.by !== undefined ? readSnapshot(snapshot) : undefined
      update.written = { value, version: i === results.length - 1 ? version : replaced, staleAt, expiresAt }
      update.resolve(update.written)
    }
  }
}

/** Waits for the engine on behalf of updates. They count as in flight, so that they reject with its error. */
async function waitFor<T>(updates: readonly Update[], wait: (timeout: number) => Promise<T>): Promise<T> {
  const waiting = updates.filter(({ isSettled }) => !isSettled)
  for (const update of waiting) update.isBeingWritten = true
  const result = await wait(Math.max(0, ...waiting.map(({ timeLeft }) => timeLeft)))
  for (const update of waiting) update.isBeingWritten = false
  return result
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
  const keepsExpiry = current.expiresAt === undefined ? ttl === undefined : update.by !== undefined || !update.hasOwnTtl
  return { ...result, lifetime: { ttl }, keep: keepsExpiry ? 'expiry' : undefined }
}
