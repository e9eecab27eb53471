// A session is stored as JSON without `cookie.expires`, which follows from the expiry of its entry. That way, a request
// that only uses a session does not change the stored string.
import type { SessionData } from 'express-session'
import type { StoreEntry } from '../store/index.ts'
import { toApplicationTime } from './expiry.ts'

const MAX_GRACE_MS = 60_000

/** express-session recomputes `originalMaxAge` from the clock on every request, so it can drift a little. */
const MAX_AGE_DRIFT_MS = 1000

/** A session as it is written. */
export interface EncodedSession {
  readonly text: string
  /** The time until the cookie expires. If it is not positive, the session is deleted. */
  readonly lifetimeMs: number
  /** How much longer the entry lives, so that requests within that time need not extend it. */
  readonly graceMs: number
}

/** @throws TypeError if JSON cannot represent the session */
export function encodeSession(session: SessionData, defaultLifetimeMs: number): EncodedSession {
  const { cookie, ...data }: SessionData = JSON.parse(JSON.stringify(session))
  const expires = session.cookie?.expires
  const untilExpiry = expires ? new Date(expires).getTime() - Date.now() : undefined
  const originalMaxAge = [cookie?.originalMaxAge, untilExpiry].find(Number.isFinite) ?? null
  // A session that was copied from Redis has the `expires` of its last save, which later requests did not update.
  const isImported = typeof expires === 'string' && originalMaxAge !== null

  const settings = cookie && { ...cookie, originalMaxAge, expires: expires ? undefined : cookie.expires }
  return {
    text: JSON.stringify({ cookie: settings, ...data }),
    lifetimeMs: (isImported ? undefined : untilExpiry) ?? originalMaxAge ?? defaultLifetimeMs,
    graceMs: graceFor(originalMaxAge ?? defaultLifetimeMs),
  }
}

export function decodeSession({ value, expiresAt }: StoreEntry<string>): SessionData {
  const session: SessionData = JSON.parse(value)
  const { cookie } = session
  if (cookie && expiresAt !== undefined && cookie.originalMaxAge !== null) {
    cookie.expires = new Date(toApplicationTime(expiresAt) - graceFor(cookie.originalMaxAge))
  }
  return session
}

/** The stored session, with the stored cookie's full lifetime. */
export function renewed({ value }: StoreEntry<string>, defaultLifetimeMs: number): EncodedSession {
  const { cookie }: Partial<SessionData> = JSON.parse(value)
  const lifetimeMs = cookie?.originalMaxAge ?? defaultLifetimeMs
  return { text: value, lifetimeMs, graceMs: graceFor(lifetimeMs) }
}

/** Whether a session's cookie still has the settings that are stored in the entry. */
export function hasSameCookie({ value }: StoreEntry<string>, { cookie }: SessionData): boolean {
  const stored = JSON.parse(value).cookie
  const current = JSON.parse(JSON.stringify(cookie))

  return Object.keys({ ...current, ...stored }).every((name) => {
    if (name === 'expires') return true
    const [before, after] = [stored[name] ?? null, current[name] ?? null]
    if (name !== 'originalMaxAge' || before === null || after === null) return before === after
    return Math.abs(before - after) < MAX_AGE_DRIFT_MS
  })
}

function graceFor(maxAgeMs: number): number {
  return Math.max(0, Math.min(MAX_GRACE_MS, maxAgeMs / 10))
}
