// A session is stored as JSON without `cookie.expires`, which follows from the expiry of its entry. That way, a request
// that only uses a session does not change the stored string.
import { hash } from 'node:crypto'
import type { SessionData } from 'express-session'
import { STORE_ID } from '../node/internals.ts'
import type { Store, StoreEntry } from '../store/index.ts'
import { toApplicationTime } from './expiry.ts'

const MAX_GRACE_MS = 60_000

/** express-session recomputes `originalMaxAge` from the clock on every request, so it can drift a little. */
const MAX_AGE_DRIFT_MS = 1000

export type CookieSettings = Readonly<Record<string, unknown>>

/** A session serialized for the store. */
export interface EncodedSession {
  readonly text: string
  /** The time until the cookie expires. If it is not positive, the session is deleted. */
  readonly lifetimeMs: number
  /** Extra lifetime for the entry, so that requests within this period do not have to extend it. */
  readonly graceMs: number
}

const EXPIRED: EncodedSession = { text: '', lifetimeMs: 0, graceMs: 0 }

/** The cookie of a session that has been stored. The mark itself is never stored, and never sent to the browser. */
export interface MarkedCookie {
  readonly storedAs?: unknown
}

/** The fields that can be at the top level of a session, besides its data. */
export interface SessionExtras {
  /** The mark, where a cookie cannot carry it: Hono's sessions have none, and Fastify rebuilds its cookies. */
  readonly __storedAs?: unknown
  readonly __fastifySessionMetadata?: { readonly generation?: unknown }
}

/**
 * Names the place of a stored session. Even a deep copy keeps this mark, which tells it from a new session. It is a hash,
 * because applications log sessions and send them to scripts, and the key is a secret.
 */
export function originMark(sessions: Store, key: string): string {
  return hash('sha256', `${Reflect.get(sessions, STORE_ID)}\0${sessions.name}\0${key}`, 'base64url').slice(0, 16)
}

export function markOf(session: (SessionData & SessionExtras) | undefined): { readonly mark: string } | undefined {
  const mark = session?.__storedAs ?? (session?.cookie as MarkedCookie | undefined)?.storedAs
  return typeof mark === 'string' ? { mark } : undefined
}

/** `@fastify/session` keeps the key of a session that it regenerates, and changes only its generation. */
export function generationOf(session: object | undefined, id: string): unknown {
  return (session as SessionExtras | undefined)?.__fastifySessionMetadata?.generation ?? id
}

/** @throws TypeError if JSON cannot represent the session */
export function encodeSession(session: SessionData, defaultLifetimeMs: number): EncodedSession {
  const expires = session.cookie?.expires
  const untilExpiry = expires ? new Date(expires).getTime() - Date.now() : undefined
  const originalMaxAge = [session.cookie?.originalMaxAge, untilExpiry].find(Number.isFinite) ?? null
  // A session that was copied from Redis has the `expires` of its last save, which later requests did not update.
  const isImported = typeof expires === 'string' && originalMaxAge !== null
  const lifetimeMs = (isImported ? undefined : untilExpiry) ?? originalMaxAge ?? defaultLifetimeMs
  if (!(lifetimeMs > 0)) return EXPIRED

  const { cookie, __storedAs, ...data }: SessionData & SessionExtras = JSON.parse(JSON.stringify(session))
  // `@fastify/session` would turn a fixed expiry date into a rolling one if the cookie had a maximum age.
  const hasFixedExpiry = cookie?.originalMaxAge === null && 'originalExpires' in cookie
  const lifetime = hasFixedExpiry ? {} : { originalMaxAge, expires: expires ? undefined : cookie?.expires }
  const settings = cookie && { ...cookie, ...lifetime, storedAs: undefined }
  const text = JSON.stringify({ cookie: settings, ...data })
  return { text, lifetimeMs, graceMs: graceFor(originalMaxAge ?? defaultLifetimeMs) }
}

export function decodeSession({ value, expiresAt }: StoreEntry<string>): SessionData {
  const session: SessionData = JSON.parse(value)
  const { cookie } = session
  if (cookie && expiresAt !== undefined && cookie.originalMaxAge !== null) {
    cookie.expires = new Date(toApplicationTime(expiresAt) - graceFor(cookie.originalMaxAge))
  }
  return session
}

/** Returns the stored session with its lifetime reset to the stored cookie's full max age. */
export function renewed({ value }: StoreEntry<string>, defaultLifetimeMs: number): EncodedSession {
  const { cookie }: Partial<SessionData> = JSON.parse(value)
  const lifetimeMs = cookie?.originalMaxAge ?? defaultLifetimeMs
  return { text: value, lifetimeMs, graceMs: graceFor(lifetimeMs) }
}

/** A copy of a cookie's settings. */
export function cookieSettings({ cookie }: SessionData): CookieSettings {
  return JSON.parse(JSON.stringify(cookie))
}

/** A copy of a cookie for {@link encodeSession}, which must be able to tell a `Date` from a string. */
export function copyCookie(session: SessionData): SessionData['cookie'] {
  const { cookie } = session
  return cookie && ({ ...cookieSettings(session), expires: structuredClone(cookie.expires) } as SessionData['cookie'])
}

/** Whether two cookies are equal apart from their expiry time and their mark. */
export function isSameCookie(a: CookieSettings, b: CookieSettings): boolean {
  return Object.keys({ ...a, ...b }).every((name) => {
    const [first, second] = [a[name], b[name]]
    const canDrift = name === 'originalMaxAge' && typeof first === 'number' && typeof second === 'number'
    return canDrift
      ? Math.abs(first - second) < MAX_AGE_DRIFT_MS
      : name === 'expires' || name === 'storedAs' || first === second
  })
}

function graceFor(maxAgeMs: number): number {
  return Math.max(0, Math.min(MAX_GRACE_MS, maxAgeMs / 10))
}
