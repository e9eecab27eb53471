/**
 * Makes `count` calls from concurrent callers, and resolves with the milliseconds that they took.
 *
 * @param {number} count @param {number} callers @param {(index: number) => Promise<unknown>} call
 */
export async function repeat(count, callers, call) {
  const startedAt = performance.now()
  let next = 0
  const loop = async () => {
    while (next < count) await call(next++)
  }
  await Promise.all(Array.from({ length: callers }, loop))
  return performance.now() - startedAt
}
