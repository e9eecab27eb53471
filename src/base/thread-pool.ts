import { readdirSync, readFileSync } from 'node:fs'

const DEFAULT_POOL_SIZE = 4
/** The main thread, four V8 workers, the scheduler of their delayed tasks, and the inspector. */
const THREADS_BESIDE_POOL = 7

export const REQUESTED_POOL_SIZE: number = Number(process.env.UV_THREADPOOL_SIZE) || DEFAULT_POOL_SIZE

/**
 * The size of libuv's thread pool, once it has started. libuv ignores a `UV_THREADPOOL_SIZE` that is set after that, as
 * dotenv often does. Node.js 20 does not name the pool's threads, so the result is an estimate there.
 */
export function runningPoolSize(): number {
  try {
    const names = readdirSync('/proc/self/task').map((id) => readFileSync(`/proc/self/task/${id}/comm`, 'utf8'))
    const named = names.filter((name) => name === 'libuv-worker\n').length
    if (named > 0) return named
    if (names.length < REQUESTED_POOL_SIZE + THREADS_BESIDE_POOL) return DEFAULT_POOL_SIZE
  } catch {
    // Without Linux's list of threads, the variable is all that is known.
  }
  return REQUESTED_POOL_SIZE
}
