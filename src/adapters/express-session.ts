import { createRequire } from 'node:module'
import { callbackify } from 'node:util'
import type { SessionData, Store as SessionStoreType } from 'express-session'
import { errorMessage, hasCode } from '../base/errors.ts'
import { requireOptional } from '../base/optional-package.ts'
import { rejectPositionalTtl, withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import { deleteKey, noChange, type Store, type StoreEntry, type Version } from '../store/index.ts'
import { lifetime, remainingMs } from './expiry.ts'
import { attempt, milliseconds, storeKey } from './input.ts'
import { openStore } from './open-store.ts'
import { type ConsistentStoreOptions, OrderedAccess } from './ordered-access.ts'
import {
  type CookieSettings,
  cookieSettings,
  copyCookie,
  decodeSession,
  type EncodedSession,
  encodeSession,
  generationOf,
  isSameCookie,
  type MarkedCookie,
  markOf,
  originMark,
  renewed,
  type SessionExtras,
} from './session-format.ts'

export type { ConsistentStoreOptions } from './ordered-access.ts'

const require = createRequire(import.meta.url)
const {
  Cookie,
  Session,
  Store: SessionStore,
} = requireOptional<typeof import('express-session')>('express-session', 'tsunagi/express-session', () =>
  require('express-session'),
)

/** The lifetime of a session whose cookie has no expiry, as in connect-redis. */
const DEFAULT_TTL_MS = 24 * 3_600_000

/** A method's parameters are compared loosely, which also admits the callbacks of `@fastify/session`. */
type Callback<T> = { done(error: unknown, result?: T): void }['done']
type CreateSession = SessionStoreType['createSession']
type SessionEntry = StoreEntry<string>

/** A snapshot of `request.session` when it was last loaded or saved, used to detect changes made by the request. */
interface Baseline {
  readonly cookie: CookieSettings
  /** The store entry that the session was loaded from. Undefined once the session has been saved. */
  readonly entry?: SessionEntry
}

/** Where a session object was last loaded from or saved to. */
interface Origin {
  /** See {@link originMark}. */
  readonly mark: string
  /** Unknown for a copy, of which only the mark is left. */
  readonly sessions?: Store
  readonly key?: string
  readonly version?: Version | undefined
}

/** Shared by all adapters, because a session can be loaded through one and saved through another. */
const origins = new WeakMap<object, Origin>()

/** The prototype of a marked `Cookie`, whose own `toJSON` lists only the attributes that it knows. */
const MARKED_COOKIE: object = Object.create(Cookie.prototype, {
  toJSON: {
    value(this: MarkedCookie & { readonly data: object }): object {
      return { ...this.data, storedAs: this.storedAs }
    },
  },
})

/**
 * An express-session store that all nodes share. By default, a request sees every login and logout that was
 * acknowledged before it, on any process. A session that was destroyed stays destroyed, even if a slower request
 * saves it afterward.
 *
 * Errors reach the application's error handler. All methods also return a promise, for calls without a callback.
 *
 * @example
 * app.use(session({ store: new TsunagiSessionStore(node), secret, resave: false, saveUninitialized: false }))
 */
export class TsunagiSessionStore extends SessionStore {
  readonly #open: ReturnType<typeof openStore>
  readonly #access: OrderedAccess
  readonly #ttlMs: number
  /** The entry behind each result of `get`, until express-session turns that result into `request.session`. */
  readonly #results = new WeakMap<object, SessionEntry>()
  readonly #baselines = new WeakMap<object, Baseline>()

  /**
   * @param node returned by `startNode`, with or without `await`
   * @param options `name` is `express-session` by default. `ttl` is the lifetime in milliseconds of sessions whose
   *   cookie has no `maxAge`, by default a day
   * @throws like `node.store`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: ConsistentStoreOptions = {}) {
    super()
    rejectPositionalTtl(options)
    const { ttl, consistent, ...storeOptions } = options
    this.#ttlMs = milliseconds(ttl, 'ttl') ?? DEFAULT_TTL_MS
    this.#access = new OrderedAccess(options)
    this.#open = openStore(node, withDefaults(storeOptions, { name: 'express-session', binaries: 'string' }))
  }

  override get(id: string, done?: Callback<SessionData | null>): Promise<SessionData | null> {
    return this.#run(done, async (sessions) => {
      const key = storeKey(id)
      const entry = await this.#access.read(sessions, key, () => sessions.getEntry<string>(key))
      if (entry === undefined) return null

      const session = decodeSession(entry)
      this.#results.set(session, entry)
      setOrigin(session, originOf(sessions, key, entry.version), true)
      return session
    })
  }

  /** Called by express-session with a result of `get`. */
  override createSession(...[request, data]: Parameters<CreateSession>): ReturnType<CreateSession> {
    const session = super.createSession(request, data)
    const entry = this.#results.get(data)
    if (entry !== undefined) this.#baselines.set(session, { entry, cookie: cookieSettings(session) })
    const origin = origins.get(data) ?? markOf(data)
    if (origin !== undefined) setOrigin(session, origin, true)
    return session
  }

  /** Saves a session. Nothing is written if this object, or the one that it is a copy of, belongs to a session that has ended. */
  override set(id: string, session: SessionData, done?: Callback<void>): Promise<void> {
    const loaded = this.#baselines.get(session)?.entry
    // Serialized immediately, as by connect-redis, because the caller may modify the session afterwards.
    const encoded = attempt(() => {
      if (session instanceof Session) this.#baselines.set(session, { cookie: cookieSettings(session) })
      // A session that express-session has constructed is no copy, even if it was given the cookie of its predecessor.
      const isOriginal = session instanceof Session && Object.hasOwn(session, 'req')
      const copied = isOriginal ? undefined : markOf(session)
      return { next: encodeSession(session, this.#ttlMs), generation: generationOf(session, id), copied }
    })

    return this.#run(done, async (sessions) => {
      const key = storeKey(id)
      const { next, generation, copied } = encoded()
      const remember = (version: Version | undefined): void => {
        const hasOwnCookie = session instanceof Session && session.cookie instanceof Cookie
        if (version !== undefined) setOrigin(session, originOf(sessions, key, version), hasOwnCookie)
      }
      const origin: Origin | undefined = origins.get(session) ?? copied
      // A recovery changes the store's marks, but not the object.
      const isFromHere = origin?.sessions === sessions && origin.key === key
      if (!isFromHere && origin?.mark !== originMark(sessions, key)) {
        return remember(await this.#access.write(key, () => write(sessions, key, next)))
      }

      await this.#access.writeExclusively(key, async () => {
        // With `resave`, express-session saves on every request, even if nothing has changed.
        const isUnchanged = loaded !== undefined && isUpToDate(loaded, next)
        if (isUnchanged && loaded.version.equals((await sessions.getEntry(key))?.version)) return
        const isCurrent = (stored: string): boolean => generationOf(JSON.parse(stored), id) === generation
        remember(await overwrite(sessions, key, next, origin.version, isCurrent))
      })
    })
  }

  /**
   * Saves a session unless another request has destroyed or regenerated it, as `@fastify/session` requires.
   *
   * @throws an error with the code `ENOENT` if the stored session is missing or has another generation
   */
  compareAndSet(id: string, generation: string, session: object, done?: Callback<void>): Promise<void> {
    const encoded = attempt(() => encodeSession(session as SessionData, this.#ttlMs))

    return this.#run(done, async (sessions) => {
      const key = storeKey(id)
      const next = encoded()
      let isSaved = false
      const save = async (entry: SessionEntry | undefined): Promise<void> => {
        if (entry === undefined || generationOf(JSON.parse(entry.value), id) !== generation) {
          throw Object.assign(new Error('the session was destroyed or regenerated'), { code: 'ENOENT' })
        }
        isSaved = await replace(sessions, key, entry, next)
      }

      // A conflict means that another request has saved the session. Within one generation, the last save wins.
      while (!isSaved) await this.#access.update(sessions, key, () => sessions.getEntry<string>(key), save)
      setOrigin(session as SessionData, originOf(sessions, key, undefined), false)
    })
  }

  /**
   * Extends the lifetime of a session. The stored data is preserved, because another request may have changed it. The
   * stored cookie is also preserved, unless this request changed it.
   */
  override touch(id: string, session: SessionData, done?: Callback<void>): Promise<void> {
    const baseline = this.#baselines.get(session)
    const snapshot = attempt(() => ({
      cookie: copyCookie(session),
      generation: generationOf(session, id),
      hasSameCookie: baseline !== undefined && isSameCookie(baseline.cookie, cookieSettings(session)),
    }))

    return this.#run(done, async (sessions) => {
      const key = storeKey(id)
      const { cookie, generation, hasSameCookie } = snapshot()

      if (hasSameCookie) {
        // The common case needs no round trip: any write that this node missed has already renewed the session.
        const loaded = sessions.keep === 'none' ? baseline?.entry : undefined
        if (loaded !== undefined && isUpToDate(loaded, renewed(loaded, this.#ttlMs))) return

        const entry = await sessions.getEntry<string>(key)
        if (entry !== undefined) await replace(sessions, key, entry, renewed(entry, this.#ttlMs))
        return
      }

      const touched = (entry: SessionEntry): EncodedSession => {
        const next = encodeSession({ ...JSON.parse(entry.value), cookie }, this.#ttlMs)
        // Outside a request, we cannot tell which cookie is newer. Keep the stored cookie, as connect-redis does.
        return baseline === undefined ? { ...next, text: entry.value } : next
      }
      await this.#access.update(
        sessions,
        key,
        () => sessions.getEntry<string>(key),
        async (entry) => {
          if (entry === undefined || generationOf(JSON.parse(entry.value), id) !== generation) return
          await replace(sessions, key, entry, touched(entry))
        },
      )
    })
  }

  override destroy(id: string, done?: Callback<void>): Promise<void> {
    return this.#run(done, async (sessions) => {
      const key = storeKey(id)
      await this.#access.write(key, () => sessions.delete(key))
    })
  }

  /** All sessions, each with its `id`. */
  override all(done?: Callback<(SessionData & { id: string })[]>): Promise<(SessionData & { id: string })[]> {
    return this.#scan(done, async (sessions) => {
      const found: (SessionData & { id: string })[] = []
      for await (const [id, entry] of sessions.scan<string>()) {
        const session = { ...decodeSession(entry), id }
        setOrigin(session, originOf(sessions, id, entry.version), true)
        found.push(session)
      }
      return found
    })
  }

  ids(done?: Callback<string[]>): Promise<string[]> {
    return this.#scan(done, async (sessions) => {
      if (sessions.keep !== 'none') return [...sessions.keys()]

      const ids: string[] = []
      for await (const [id] of sessions.scan()) ids.push(id)
      return ids
    })
  }

  override length(done?: Callback<number>): Promise<number> {
    return this.#scan(done, (sessions) => sessions.count())
  }

  override clear(done?: Callback<void>): Promise<void> {
    return this.#run(done, (sessions) => this.#access.clear(sessions, sessions))
  }

  #scan<T>(done: Callback<T> | undefined, work: (sessions: Store) => Promise<T>): Promise<T> {
    return this.#run(done, async (sessions) => {
      await this.#access.beforeScan(sessions)
      return work(sessions)
    })
  }

  #run<T>(done: Callback<T> | undefined, work: (sessions: Store) => Promise<T>): Promise<T> {
    const result = this.#open().then(({ store }) => work(store))
    if (done !== undefined) callbackify(() => result)(done as never)
    // Log the error, because `request.session.destroy()` ignores the promise.
    else result.catch((error) => this.#logFailure(error))
    return result
  }

  async #logFailure(err: unknown): Promise<void> {
    const opened = await this.#open().catch(() => undefined)
    opened?.node.logger.warn({ err }, `express-session: a call without a callback failed: ${errorMessage(err)}`)
  }
}

function originOf(sessions: Store, key: string, version: Version | undefined): Origin {
  return { mark: originMark(sessions, key), sessions, key, version }
}

/** @param isOwn false if the application made the session or its cookie, which it may then reuse for unrelated sessions */
function setOrigin(session: SessionData & SessionExtras, origin: Origin, isOwn: boolean): void {
  if (new Object(session) !== session) return
  origins.set(session, origin)

  const hasCookie = new Object(session.cookie) === session.cookie
  const isMarkedOnTop = (session.__fastifySessionMetadata ?? session.__storedAs) !== undefined
  if (isMarkedOnTop || (isOwn && !hasCookie)) Reflect.set(session, '__storedAs', origin.mark)
  if (!isOwn || !hasCookie) return
  Reflect.set(session.cookie, 'storedAs', origin.mark)
  if (Object.getPrototypeOf(session.cookie) === Cookie.prototype) Reflect.setPrototypeOf(session.cookie, MARKED_COOKIE)
}

/** Whether the entry has this content and lives long enough, so that writing it again is unnecessary. */
function isUpToDate({ value, expiresAt }: SessionEntry, { text, lifetimeMs, graceMs }: EncodedSession): boolean {
  const ttlMs = remainingMs(expiresAt ?? Number.POSITIVE_INFINITY)
  // The upper bound applies when the lifetime was shortened, or a clock was set back.
  return value === text && lifetimeMs > 0 && ttlMs >= lifetimeMs && ttlMs <= lifetimeMs + 2 * graceMs
}

/** Returns the new version, or undefined if the session has expired and was deleted instead. */
async function write(
  sessions: Store,
  key: string,
  next: EncodedSession,
  expected?: Version,
): Promise<Version | undefined> {
  const { text, lifetimeMs, graceMs } = next
  const condition = expected && { expected }
  if (lifetimeMs > 0) return await sessions.put(key, text, { ...condition, ...lifetime(lifetimeMs + graceMs) })
  await sessions.delete(key, condition)
  return undefined
}

/**
 * Writes a session only if it still exists, and has not been regenerated. Among requests that save it, the last one wins.
 *
 * @param known the version that is probably current, which saves a read
 */
async function overwrite(
  sessions: Store,
  key: string,
  next: EncodedSession,
  known: Version | undefined,
  isCurrent: (stored: string) => boolean,
): Promise<Version | undefined> {
  try {
    if (known !== undefined) return await write(sessions, key, next, known)
  } catch (error) {
    if (!hasCode(error, 'ERR_VERSION')) throw error
  }

  const isExpired = next.lifetimeMs <= 0
  const change = (stored: string | undefined): string | symbol => {
    if (stored === undefined || !isCurrent(stored)) return noChange
    return isExpired ? deleteKey : next.text
  }
  const options = isExpired ? {} : lifetime(next.lifetimeMs + next.graceMs)
  const { value, version } = await sessions.update<string>(key, change, options)
  return value === next.text ? version : undefined
}

/** Writes a session. Returns false if another request has saved or destroyed it since `entry` was read. */
async function replace(sessions: Store, key: string, entry: SessionEntry, next: EncodedSession): Promise<boolean> {
  try {
    if (!isUpToDate(entry, next)) await write(sessions, key, next, entry.version)
    return true
  } catch (error) {
    if (hasCode(error, 'ERR_VERSION')) return false
    throw error
  }
}
