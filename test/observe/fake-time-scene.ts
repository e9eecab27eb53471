import { setImmediate } from 'node:timers/promises'
import { onTestFinished } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import { FakeClock, startCluster, type TestClusterOptions } from '../../src/testing/index.ts'

const STEP_MS = 250
const SILENT = { debug() {}, info() {}, warn() {}, error() {} }

/** Two nodes on a fake clock. */
export async function openScene(options: TestClusterOptions = {}) {
  const warnings: string[] = []
  const errors: string[] = []
  const appendTo = (lines: string[]) => (_data: object, message: string) => void lines.push(message)
  const logger = { ...SILENT, warn: appendTo(warnings), error: appendTo(errors) }
  const clock = new FakeClock()
  const cluster = await startCluster(2, { ...options, clock, logger })
  const [a, b] = cluster.nodes

  /** Advances the clock, and calls `everySecond` without awaiting it. */
  const elapse = async (seconds: number, everySecond?: () => Promise<unknown>): Promise<void> => {
    for (let ms = 0; ms < seconds * 1000; ms += STEP_MS) {
      if (ms % 1000 === 0) everySecond?.().catch(() => {})
      clock.advance(STEP_MS)
      for (let turn = 0; turn < 10; turn++) await setImmediate()
    }
  }

  /** Advances the clock until a promise settles, for work that also takes real time, such as loading code. */
  const elapseUntil = async <T>(promise: Promise<T>): Promise<T> => {
    let isSettled = false
    promise.finally(() => (isSettled = true)).catch(() => {})
    while (!isSettled) await elapse(STEP_MS / 1000)
    return promise
  }

  onTestFinished(async () => {
    const closed = cluster.close()
    await elapse(6)
    await closed
  })
  return { a, b, cluster, elapse, elapseUntil, errors, warnings }
}

export const reported = (node: TsunagiNode): string[] =>
  node.conditions.list().map((it) => `${it.message}: ${it.reason}`)
