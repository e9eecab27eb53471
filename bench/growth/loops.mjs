export const VALUE = 'x'.repeat(200)
export const WAIT = { timeout: 120_000 }

/** Makes `count` calls. @param {number} count @param {number} callers @param {(i: number, caller: number) => Promise<unknown>} call */
export function repeat(count, callers, call) {
  let next = 0
  const loop = async (/** @type {number} */ caller) => {
    while (next < count) await call(next++, caller)
  }
  return Promise.all(times(callers, loop))
}

/** @param {number} count */
export function entries(count) {
  return times(count, (i) => /** @type {const} */ ([`key:${i}`, VALUE]))
}

/** @template T @param {number} count @param {(i: number) => T} create */
export function times(count, create) {
  return Array.from({ length: count }, (_, i) => create(i))
}

/** Cycles through a list. @template T @param {readonly T[]} list @param {number} i */
export function pick(list, i) {
  return /** @type {T} */ (list[i % list.length])
}
