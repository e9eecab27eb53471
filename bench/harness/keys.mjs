/** The number of keys in the read benchmarks: few enough to fit in the CPU caches. */
export const keysInTable = 1000
/** Keys that are written over and over. */
const keysWritten = 10_000
/** The number of concurrent writes, typical of a busy application and equal for all participants. */
const window = 1000

/** Warm-up time before writes are measured, in milliseconds. Three processes need to JIT-compile their code. */
const warming = 3000

const texts = Array.from({ length: keysWritten }, (_, i) => `key ${i}`)

/** @param {number} i */
export function keyOf(i) {
  return /** @type {string} */ (texts[i % keysInTable])
}

/** Holds the results of reads, so that the compiler cannot optimize them away. */
export let sink = /** @type {unknown} */ (undefined)

/**
 * Measures calls per second of a synchronous function.
 *
 * @param {number} ms
 * @param {(i: number) => unknown} work
 */
export function rateOf(ms, work) {
  let best = 0
  for (let round = 0; round < 3; round++) {
    let done = 0
    const begin = performance.now()
    const end = begin + ms / 3
    let now = begin
    for (; now < end; now = performance.now()) {
      for (let i = 0; i < 100_000; i++) sink = work(i)
      done += 100_000
    }
    best = Math.max(best, (done * 1000) / (now - begin))
  }
  return best
}

/**
 * Measures calls per second of an async function, with `turn` calls per event loop turn.
 *
 * @param {number} ms
 * @param {number} turn
 * @param {(i: number) => Promise<unknown>} work
 */
export async function spread(ms, turn, work) {
  let best = 0
  for (let round = 0; round < 3; round++) {
    let done = 0
    const begin = performance.now()
    const end = begin + ms / 3
    let now = begin
    for (; now < end; now = performance.now()) {
      for (let repeat = 0; repeat < 20; repeat++) {
        let last
        for (let i = 0; i < turn; i++) last = work(i)
        sink = await last
        done += turn
      }
    }
    best = Math.max(best, (done * 1000) / (now - begin))
  }
  return best
}

/**
 * Measures reads per second and write latency without concurrency, as an application that awaits its cache sees them.
 *
 * @param {number} ms
 * @param {import('keyv').Keyv} cache
 */
export async function cached(ms, cache) {
  // Write more keys than are read, to warm up the JIT in all processes.
  await fill(20 * keysInTable, (key, id) => cache.set(key, { id, name: key }))
  const reads = await spread(ms, 1, (i) => cache.get(keyOf(i)))
  return { 'get/s': reads, 'set p50 ns': await alone(ms, (i) => cache.set('alone', { id: i, name: 'alone' })) }
}

/**
 * Measures the median latency of sequential writes, in nanoseconds.
 *
 * @param {number} ms
 * @param {(i: number) => Promise<unknown>} write
 */
async function alone(ms, write) {
  /** @type {number[]} */
  const times = []
  const measured = performance.now() + warming
  for (let i = 0, now = 0; now < measured + ms; i++) {
    const from = performance.now()
    await write(i)
    now = performance.now()
    if (from >= measured) times.push(now - from)
  }
  times.sort((a, b) => a - b)
  return (times[times.length >> 1] ?? 0) * 1e6
}

/**
 * Writes `count` keys.
 *
 * @param {number} count
 * @param {(key: string, value: number) => Promise<unknown>} put
 */
export async function fill(count, put) {
  let next = 0
  const lane = async () => {
    while (next < count) {
      const i = next++
      await put(texts[i] ?? `key ${i}`, i)
    }
  }
  await Promise.all(Array.from({ length: window }, lane))
}

/**
 * Measures increments per second on one key, with 64 in flight. No increment may be lost.
 *
 * @param {number} ms
 * @param {() => Promise<number>} add returns the new sum
 */
export async function additions(ms, add) {
  const { most, added, ...rate } = await sharedAdditions(ms, add)
  if (most !== added) throw new Error(`${added} additions come to ${most}`)
  return rate
}

/**
 * Measures increments on a key that other processes also increment. The sum of all `added` must equal the highest
 * `most`.
 *
 * @param {number} ms
 * @param {() => Promise<number>} add
 */
export async function sharedAdditions(ms, add) {
  let added = 0
  let [most, warm, begin] = [0, 0, 0]
  const end = performance.now() + warming + ms
  const lane = async () => {
    for (let now = 0; now < end; now = performance.now()) {
      if (begin === 0 && now > end - ms) [warm, begin] = [added, now]
      most = Math.max(most, await add())
      added++
    }
  }
  await Promise.all(Array.from({ length: 64 }, lane))
  return { most, added, 'updates/s': ((added - warm) * 1000) / (performance.now() - begin) }
}

/**
 * Measures the time to acquire and release an uncontended lock, sequentially.
 *
 * @param {number} ms
 * @param {(i: number) => Promise<unknown>} lock
 */
export async function locks(ms, lock) {
  /** @type {number[]} */
  const times = []
  const measured = performance.now() + warming
  for (let i = 0, now = 0; now < measured + ms; i++) {
    const from = performance.now()
    await lock(i)
    now = performance.now()
    if (from >= measured) times.push(now - from)
  }
  times.sort((a, b) => a - b)
  return { 'lock p50 ns': (times[times.length >> 1] ?? 0) * 1e6 }
}

/**
 * Measures concurrent write throughput, and the latency of a single write.
 *
 * @param {number} ms
 * @param {(key: string, value: number) => Promise<unknown>} put
 */
export async function writes(ms, put) {
  let done = 0
  const begin = performance.now()
  const measured = begin + warming
  const end = measured + ms
  let next = 0
  const lane = async () => {
    for (let now = begin; now < end; now = performance.now()) {
      const i = next++
      await put(/** @type {string} */ (texts[i % keysWritten]), i)
      if (performance.now() >= measured) done++
    }
  }
  await Promise.all(Array.from({ length: window }, lane))
  const rate = (done * 1000) / (performance.now() - measured)
  return { 'puts/s': rate, 'put p50 ns': await alone(ms, (i) => put('alone', i)) }
}
