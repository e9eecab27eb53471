import { addAbortCallback } from '../../base/wait.ts'
import { internalsOf } from '../../node/internals.ts'
import type { Applied, Counter, Delete, EngineIncrementOptions, Put, SubmitOptions } from '../../store/engine/engine.ts'
import { isRoleKey } from '../../store/engine/role-rules.ts'
import { StoreError } from '../../store/engine/store-error.ts'
import { defaultTimeout } from '../../store/engine/timeout.ts'
import { WriteFailures } from '../../store/engine/write-failures.ts'
import { encodeWrites } from '../../store/engine/write-size.ts'
import type { ChangeFeed } from './change-feed.ts'
import type { Commits } from './commits.ts'
import { isWrite, LEASE_PREFIX, Op, type WriteStep } from './driver.ts'
import { BEGIN, checkStep, toStoredLifetime, toVersion, writeStep } from './encoding.ts'
import { confirmSurvival } from './lost-writes.ts'
import { ReadBacks } from './read-backs.ts'
import type { Reads } from './reads.ts'
import { within } from './request-queue.ts'
import type { Session } from './session.ts'

/** Translates a store's commands into steps, and their results back. */
export class Writes {
  readonly #session: Session
  readonly #commits: Commits
  readonly #feed: ChangeFeed
  readonly #reads: Reads
  readonly #readBacks: ReadBacks
  readonly #failures: WriteFailures

  constructor(session: Session, commits: Commits, feed: ChangeFeed, reads: Reads) {
    this.#session = session
    this.#commits = commits
    this.#feed = feed
    this.#reads = reads
    this.#readBacks = new ReadBacks(feed)
    this.#failures = new WriteFailures(session.context)
    addAbortCallback(session.signal, () => this.#failures.end())
  }

  /**
   * See `StoreEngine.submit`.
   *
   * @param guard a check of a key that is not written
   */
  async submit(writes: readonly (Put | Delete)[], options: SubmitOptions, guard?: WriteStep): Promise<Applied> {
    const { context } = this.#session
    const changes = encodeWrites(
      writes,
      (write) => writeStep(write, context.terms),
      ({ key, value }) => value?.length ?? key.length,
    )
    const fences = this.#fenceSteps(options) ?? (await this.#findFences(options))

    const steps = [BEGIN, ...fences]
    if (guard !== undefined) steps.push(guard)
    // These run even if a version check fails, as it does when a missing key is taken.
    for (const step of this.#invalidations(writes)) steps.push(step)
    for (const { key, expected } of writes) if (expected !== undefined) steps.push(checkStep(key, expected))
    // No single operation replaces both the lifetime and the value but not the owner, so the lifetime is set first.
    for (const write of writes)
      if (write.kind === 'put' && write.keepsOwner && write.keep === undefined)
        steps.push(writeStep({ ...write, keep: 'value' }, context.terms))
    if (writes.length === 1) this.#removeIfExpired(writes[0] as Put | Delete, options)
    const firstChange = steps.length
    const results = await this.#run(steps.concat(changes), options)

    for (let i = 1; i < firstChange; i++) {
      if (results[i] === '' || steps[i]?.op !== Op.check) continue
      if (i <= fences.length) throw lockLost(fences[i - 1]?.number)
      const { key } = steps[i] as WriteStep
      const current = results[i] === '0' ? undefined : toVersion(Number(results[i]))
      throw new StoreError('ERR_VERSION', `${JSON.stringify(key)} does not have the expected version`, { key, current })
    }
    const changed = writes.map(({ kind }, i) => kind === 'put' || results[firstChange + i] === '1')
    return { version: toVersion(Number(results[0])), changed }
  }

  /** See `StoreEngine.increment`. */
  async increment(key: string, by: number, options: EngineIncrementOptions): Promise<number | undefined> {
    const steps = incrementSteps(key, by, options, this.#fenceSteps(options) ?? (await this.#findFences(options)))
    return counterOf(steps, await this.#run(steps, options))?.value
  }

  /** See `RemoteValues.increment`. */
  async incrementWithExpiry(key: string, by: number, options: EngineIncrementOptions): Promise<Counter | undefined> {
    const steps = incrementSteps(key, by, options, this.#fenceSteps(options) ?? (await this.#findFences(options)))
    return counterOf(steps, await this.#run(steps, options))
  }

  /**
   * Commits a command, and waits until this node has applied it if it follows one of the written keys. It rejects if the
   * server has rewound meanwhile, and may have lost the command.
   */
  async #run(steps: readonly WriteStep[], options: SubmitOptions): Promise<readonly string[]> {
    const { clock, options: defaults } = this.#session.context
    const startedAt = clock.now()
    let results: readonly string[]
    try {
      results = await this.#commits.run(steps, options)
    } catch (error) {
      if (steps.some(storesData) && !this.#session.signal.aborted)
        this.#failures.failed(error, this.#session.isOutageLogged)
      throw error
    }
    if (this.#failures.isFailing && hasStoredData(steps, results)) this.#failures.end()

    const followed = steps.filter((step) => isWrite(step) && this.#feed.follows(step.key)).map(({ key }) => key)
    const version = Number(results[steps.lastIndexOf(BEGIN)])
    if (followed.length === 0 && !this.#session.predatesRewind(version)) return results

    const readBack = async (): Promise<void> => {
      if (followed.length > 0) await this.#readBacks.wait(version, followed)
      if (this.#session.predatesRewind(version)) await confirmSurvival(this.#session, this.#reads, steps, results)
    }
    let reading: Promise<void> | undefined
    const applied = () => (reading ??= readBack())
    let elapsedMs = clock.now() - startedAt
    await this.#feed.whileLoading(options, () => {
      const timeout = Math.max(0, (options.timeout ?? defaultTimeout(defaults)) - elapsedMs)
      elapsedMs = 0
      return within(this.#session, { timeout, signal: options.signal }, 'could not read a write back', applied)
    })
    return results
  }

  /**
   * A version check passes on an expired row that the server has not removed yet. A node without a local copy cannot know
   * that the key has expired, so it queues the row's removal ahead of the check.
   */
  #removeIfExpired({ key, expected }: Put | Delete, options: SubmitOptions): void {
    if (typeof expected !== 'object' || this.#session.context.options.keep !== 'none' || !this.#isUserKey(key)) return
    // The write that follows reports any failure.
    this.#commits.run([BEGIN, checkStep(key, 'absent'), { op: Op.delete, key }], options).catch(() => {})
  }

  #isUserKey(key: string): boolean {
    const { host, name } = this.#session.context
    return !key.startsWith('\0') && name !== internalsOf(host).actorStore
  }

  /** Deleting a key also ends the lease of its computation. */
  #invalidations(writes: readonly (Put | Delete)[]): WriteStep[] {
    const deletions = writes.filter(({ kind, key }) => kind === 'delete' && this.#isUserKey(key))
    return deletions.map(({ key }) => ({ op: Op.delete, key: LEASE_PREFIX + key }))
  }

  /**
   * A fencing token is the version of its holder's key, so a fenced write is conditional on that key. Returns undefined if
   * this node does not know all of the holders.
   */
  #fenceSteps(options: SubmitOptions): WriteStep[] | undefined {
    const steps: WriteStep[] = []
    for (const fence of fencesOf(options)) {
      const key = this.#feed.fences.get(fence)
      if (key === undefined) return undefined
      steps.push({ op: Op.check, key, number: fence })
    }
    return steps
  }

  /** A token may belong to a lock that another node has only just acquired. */
  async #findFences(options: SubmitOptions): Promise<WriteStep[]> {
    await within(this.#session, options, 'got no reply', () => this.#feed.catchUp())
    const steps = this.#fenceSteps(options)
    if (steps === undefined) throw lockLost(fencesOf(options).find((fence) => !this.#feed.fences.has(fence)))
    return steps
  }
}

function fencesOf({ fence, enclosingFences = [] }: SubmitOptions): readonly number[] {
  return fence === undefined ? enclosingFences : [fence, ...enclosingFences]
}

/** If one of `fences` fails, nothing is added. The store then falls back to `submit`, which reports the lost lock. */
function incrementSteps(key: string, by: number, options: EngineIncrementOptions, fences: WriteStep[]): WriteStep[] {
  const add: WriteStep = { op: Op.add, key, number: by, ...toStoredLifetime(options) }
  const begin = [BEGIN, ...fences]
  return options.keepsExpiry && add.ttl !== undefined ? addKeepingExpiry(begin, add) : [...begin, add]
}

/**
 * Returns steps that give the lifetime of `add` only to a new key. Installed SQL is never replaced, so they build an
 * if-else from the operations that every installation has: the first command creates the key and sets a flag, and the
 * second runs unless the flag is set. The flag never outlives the transaction, and as a lease key, it is hidden from
 * the stores of every release.
 */
function addKeepingExpiry(begin: readonly WriteStep[], add: WriteStep): WriteStep[] {
  const flag = `${LEASE_PREFIX}\0created\0${add.key}`
  const ifNew = [...begin, checkStep(add.key, 'absent'), add, writeStep({ kind: 'put', key: flag, value: 1 }, {})]
  const otherwise = [...begin, checkStep(flag, 'absent'), { ...add, ttl: undefined }]
  return [...ifNew, ...otherwise, BEGIN, { op: Op.delete, key: flag }]
}

/** The result of the `add` step that took effect, if any. */
function counterOf(steps: readonly WriteStep[], results: readonly string[]): Counter | undefined {
  const result = results.find((result, i) => result !== '' && steps[i]?.op === Op.add)
  if (result === undefined) return undefined
  const [sum, expiresAt] = result.split(':')
  return { value: Number(sum), expiresAt: expiresAt ? Number(expiresAt) : undefined }
}

function storesData(step: WriteStep): boolean {
  return isWrite(step) && step.op !== Op.delete && step.isEphemeral !== true && !isRoleKey(step.key)
}

/** A failed check skips the command's writes. */
function hasStoredData(steps: readonly WriteStep[], results: readonly string[]): boolean {
  if (counterOf(steps, results) !== undefined) return true
  return steps.some(storesData) && steps.every(({ op }, i) => op !== Op.check || results[i] === '')
}

function lockLost(fence: number | undefined): StoreError {
  return new StoreError('ERR_LOCK_LOST', `no lock of this store is held with the fencing token ${fence}`)
}
