// Decides whether an entry has been revalidated, by the order of the store's writes rather than by any clock.
//
// A revalidation writes its tags and the key `latest` in one atomic batch. An entry records the version of `latest` that
// its process had seen when the render began, and a tag with a later version invalidates the entry. The keys are:
//
//   latest          every revalidation writes it last
//   expired:SLOT    entries with such a tag are gone
//   stale:SLOT      they are served while they are replaced, until `expiresAt`
//   build:ID        the build's first request wrote it. Its version stands in for the one that built pages lack
//   replaced:HASH   the builds that have rendered this prerendered route again. Evicting that render must not revive theirs
//
// Deleting a tag's key would revive its entries, and the number of tags is unlimited, so they share 65,536 slots.

import { createHash } from 'node:crypto'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { wallClock } from '../../base/timers.ts'
import { pause, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'
import { noChange, type Store, Version } from '../../store/index.ts'
import type { BuildOutput } from './build-output.ts'
import { type Durations, localTime } from './cache.ts'

const LATEST = 'latest'
const RETRY_MS = 250
/** A render that outlasts this many observed revalidations counts as older than all of them. */
const MAX_OBSERVATIONS = 10_000
/** A build that this many others have followed starts from its own pages again, as it does with Next.js's cache. */
const MAX_BUILDS = 8

export type Freshness = 'fresh' | 'stale' | 'expired'

/** The times are those of the revalidating node. */
type Revalidation = { readonly at: number; readonly expiresAt?: number }

const hash = (text: string): string => createHash('sha256').update(text).digest('hex')
const slotOf = (tag: string): string => hash(tag).slice(0, 4)

/** The cluster's record of revalidated tags. Its synchronous methods reflect the last {@link Revalidations.catchUp}. */
export class Revalidations {
  /** The build that this process serves, once it is known. */
  build: BuildOutput | undefined
  readonly store: Store
  readonly #node: TsunagiNode
  /** When this process first saw each version of `latest`, oldest first. */
  readonly #observations: { readonly time: number; readonly version: Version }[] = []
  /** The batch that waits for the previous one. It also merges Next.js's calls to the two handlers. */
  #queued: Map<string, Revalidation> | undefined
  /** Settles when every batch so far is stored. Undefined if there is none left. */
  #storing: Promise<void> | undefined

  constructor(node: TsunagiNode) {
    this.#node = node
    this.store = node.store({ name: 'next-tags', keep: 'all' })
    const shutdown = internalsOf(node).shutdown
    shutdown.add({
      has: (kind) => kind === 'job' && this.#storing !== undefined,
      advance: (phase) => {
        if (phase === 'close' && this.#storing !== undefined) shutdown.cutShort('Next.js revalidations were not stored')
      },
    })
  }

  /** Resolves when the revalidation is stored. It is retried until then, unless the store closes. */
  add(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    const at = wallClock()
    const expireMs = durations === undefined ? 0 : (durations.expire ?? Number.POSITIVE_INFINITY) * 1000
    const revalidation = expireMs > 0 && Number.isFinite(expireMs) ? { at, expiresAt: at + expireMs } : { at }

    const batch = this.#queued ?? this.#queueBatch()
    for (const tag of tags) batch.set(`${expireMs > 0 ? 'stale' : 'expired'}:${slotOf(tag)}`, revalidation)
    return this.#storing as Promise<void>
  }

  /** Waits for the revalidations that this process has begun, and for those that any other has stored. */
  async catchUp(options: WaitOptions): Promise<void> {
    if (this.#storing !== undefined) {
      await withTimeout({ ...options, clock: this.#node.clock }, 'a revalidation was not stored', this.#storing)
    }
    await this.store.catchUp(options)
    await this.#registerBuild(options)

    const version = this.store.entry(LATEST)?.version
    if (version === undefined || version.equals(this.#observations.at(-1)?.version)) return
    if (this.#observations.push({ time: localTime(), version }) > MAX_OBSERVATIONS) this.#observations.shift()
  }

  /** The last revalidation that this process had seen at a {@link localTime}, in a form that an entry can store. */
  seenAt(time: number): string {
    return this.#observations.findLast((it) => it.time <= time)?.version.toString() ?? ''
  }

  /** @param seen the result of {@link Revalidations.seenAt} for the start of the entry's render */
  checkEntry(tags: readonly string[], seen: string): Freshness {
    const version = Version.parse(seen)
    return this.#check(tags, (_, revalidated) => version === undefined || revalidated.compare(version) > 0)
  }

  /**
   * Checks a route that the build has prerendered. Only clocks can order the build and a revalidation before its first
   * request, so they are consulted too, but never to ignore a later one.
   */
  checkBuiltRoute(key: string, tags: readonly string[]): Freshness {
    const build = this.store.entry<number>(`build:${this.build?.id}`)
    if (build === undefined || this.#isReplaced(key)) return 'expired'
    return this.#check(tags, ({ at }, revalidated) => revalidated.compare(build.version) > 0 || at > build.value)
  }

  /** Records that a prerendered route was rendered again. */
  async replaceBuiltRoute(key: string, options: WaitOptions): Promise<void> {
    if (this.#isReplaced(key)) return
    const id = `${this.build?.id}`
    const add = (builds: string[] = []) => (builds.includes(id) ? noChange : [...builds, id].slice(-MAX_BUILDS))
    await this.store.update<string[]>(`replaced:${hash(key)}`, add, options)
  }

  #isReplaced(key: string): boolean {
    return this.store.peek<string[]>(`replaced:${hash(key)}`)?.includes(`${this.build?.id}`) ?? false
  }

  #check(tags: readonly string[], isLater: (revalidation: Revalidation, version: Version) => boolean): Freshness {
    const find = (key: string): Revalidation | undefined => {
      const entry = this.store.entry<Revalidation>(key)
      return entry && isLater(entry.value, entry.version) ? entry.value : undefined
    }

    let freshness: Freshness = 'fresh'
    for (const slot of tags.map(slotOf)) {
      const stale = find(`stale:${slot}`)
      if (find(`expired:${slot}`) || (stale?.expiresAt ?? Number.POSITIVE_INFINITY) <= wallClock()) return 'expired'
      if (stale) freshness = 'stale'
    }
    return freshness
  }

  async #registerBuild(options: WaitOptions): Promise<void> {
    const { build, store } = this
    if (build === undefined || store.has(`build:${build.id}`)) return
    await store.update<number>(
      `build:${build.id}`,
      (known) => (known === undefined ? build.builtAt : noChange),
      options,
    )
  }

  #queueBatch(): Map<string, Revalidation> {
    const batch = new Map<string, Revalidation>()
    const storing: Promise<void> = Promise.allSettled([this.#storing])
      .then(() => {
        this.#queued = undefined
        return this.#write(batch)
      })
      .finally(() => {
        if (this.#storing === storing) this.#storing = undefined
      })
    this.#queued = batch
    this.#storing = storing
    return batch
  }

  async #write(batch: ReadonlyMap<string, Revalidation>): Promise<void> {
    for (let attempt = 0; !this.store.closed; attempt++) {
      try {
        await this.store.ready()
        // Otherwise, the revalidation would count as older than the build.
        await this.#registerBuild({})
        await this.store.putMany([...batch, [LATEST, true]])
        return
      } catch (err) {
        const message = `a Next.js revalidation could not be stored, and will be retried: ${errorMessage(err)}`
        if (attempt === 0) this.#node.logger.warn({ err }, message)
        await pause(RETRY_MS, this.#node.clock, new AbortController().signal, { keepAlive: true })
      }
    }
    throw new TsunagiError('ERR_CLOSED', 'a Next.js revalidation was not stored, because the node has closed')
  }
}
