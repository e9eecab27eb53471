/**
 * Every deliberate difference between an adapter and its Redis counterpart, by the page that documents it. Each text
 * must appear on that page.
 */
export const DIFFERENCES = {
  'sessions-and-caches.md': {
    hashedKeys: 'listings then show a hash instead of the key',
    sessionExpires: '`cookie.expires` is a `Date` that reflects the last request',
    sessionStaysDestroyed: 'A destroyed, regenerated or expired session stays gone',
    sessionCookieChange: 'A request that changes only the cookie is saved too',
    sessionSlowRequest: 'A slow request cannot shorten a lifetime that another request extended',
    sessionImport: 'A session that is saved as parsed JSON gets its full lifetime again',
    keyvLenientTtl: 'Fractional and infinite TTLs are accepted, and a negative TTL deletes the key',
    keyvWriteResults: '`set` and `setMany` report whether they succeeded',
  },
  'rate-limiting.md': {
    limitUnknownClient: '`get` returns `undefined` for an unknown client',
    limitNeverNegative: '`decrement` stops at zero',
    flexiblePermanentKeys: 'A key that has no expiry, for example after `block(key, 0)`, is never given one',
    flexibleNumericStrings: 'Numeric strings behave exactly like numbers',
    flexibleExactDurations: 'Durations are not rounded to seconds',
    throttlerBlock: 'Blocked requests are not counted, and a new window starts after the block',
    throttlerZeroBlock: '`blockDuration: 0` blocks until the window ends',
  },
  'socket.io.md': {
    socketsBinary: 'Buffers stay buffers in `serverSideEmit` and `socket.data`',
    socketsImmediate: "take effect immediately on the calling server's sockets",
  },
} as const

type Difference = { [Page in keyof typeof DIFFERENCES]: keyof (typeof DIFFERENCES)[Page] }[keyof typeof DIFFERENCES]

/** Marks the code by which a test allows for a difference. Returns that code. */
export function deliberate<T>(_difference: Difference, allowance: T): T {
  return allowance
}
