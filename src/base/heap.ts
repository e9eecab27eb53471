// Built-in modules are loaded on use, because importing the package loads this file.
import { env, execArgv, memoryUsage, versions } from 'node:process'

/** Bun has no heap limit. Its `node:v8` invents one, and walks the whole heap for each statistic. */
const isBun = versions.bun !== undefined

let limitBytes: number | undefined
let lastUsage: NodeJS.MemoryUsage = { rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 }

/** Like `process.memoryUsage()`, which opens a file on Linux. Without a free descriptor, it repeats its last result. */
export function readMemoryUsage(): NodeJS.MemoryUsage {
  try {
    lastUsage = memoryUsage()
  } catch {
    // The shortage of descriptors has its own report.
  }
  return lastUsage
}

/**
 * The size of V8's old generation at which this thread runs out of memory. V8's own `heap_size_limit` also includes
 * the young generation, which long-lived data cannot use, and which is a large part of a small heap.
 */
export function heapLimitBytes(): number {
  if (isBun) limitBytes ??= process.getBuiltinModule('node:os').totalmem()
  if (limitBytes !== undefined) return limitBytes

  const { resourceLimits } = process.getBuiltinModule('node:worker_threads')
  const flags = `${env.NODE_OPTIONS ?? ''} ${execArgv.join(' ')}`
  const flag = [...flags.matchAll(/--max[-_]old[-_]space[-_]size[= ](\d+)/g)].at(-1)?.[1]
  const megabytes = Number(flag ?? 0) || resourceLimits.maxOldGenerationSizeMb || Number.POSITIVE_INFINITY
  limitBytes = Math.min(megabytes * 2 ** 20, process.getBuiltinModule('node:v8').getHeapStatistics().heap_size_limit)
  return limitBytes
}

/** The bytes in use in the old generation, including garbage that has not been collected yet. */
export function heapUsedBytes(): number {
  if (isBun) return readMemoryUsage().heapUsed

  const spaces = process.getBuiltinModule('node:v8').getHeapSpaceStatistics()
  let bytes = 0
  for (const space of spaces) if (!space.space_name.startsWith('new_')) bytes += space.space_used_size
  return bytes
}

/**
 * Each function returns the size of data that a service keeps outside its store. It counts toward the stores' memory
 * limit.
 */
export const serviceHeapBytes = new Set<() => number>()
