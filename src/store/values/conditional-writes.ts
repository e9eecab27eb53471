import { TsunagiError } from '../../base/errors.ts'
import { duration } from '../../base/options.ts'
import { until, withTimeout } from '../../base/wait.ts'
import { abortedWriteError } from '../engine/aborted-writes.ts'
import type { Delete, Entry, Put, SubmitOptions } from '../engine/engine.ts'
import { lifetimeAfter } from '../engine/increment.ts'
import { isConflict, StoreError } from '../engine/store-error.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import type { Version } from '../engine/version.ts'
import type { StoreCore } from './store-core.ts'

/** How long to wait for a version that the loader has and this node does not. */
const CATCH_UP_TIMEOUT_MS = 5000

/**
 * Submits a batch in which some writes keep their key's expiry. Each such write is conditional on the version whose
 * expiry was read, and the batch is retried if a concurrent write intervenes.
 *
 * @throws the same errors as `StoreEngine.submit`, but `ERR_VERSION` only if the caller made a write conditional
 */
export async function submitKeepingExpiry(
  core: StoreCore,
  writes: readonly (Put | Delete)[],
  options: SubmitOptions,
): Promise<Version> {
  const timeout = duration(options.timeout ?? defaultTimeout(core.options.engineOptions), 'timeout')
  const deadline = core.clock.now() + timeout

  for (;;) {
    const { remote } = core.engine
    const limits = { signal: options.signal, timeout: Math.max(0, deadline - core.clock.now()) }
    const read = (write: Put | Delete) => (keepsExpiry(write) ? remote?.get(write.key, limits) : undefined)
    const fetched = remote && (await Promise.all(writes.map(read)))
    const attempt = writes.map((write, i) =>
      keepsExpiry(write) ? withCurrentExpiry(core, write, fetched?.[i] ?? core.engine.read(write.key)) : write,
    )
    options.signal?.throwIfAborted()
    try {
      const timeLeft = Math.max(0, deadline - core.clock.now())
      return (await core.engine.submit({ kind: 'batch', writes: attempt }, { ...options, timeout: timeLeft })).version
    } catch (error) {
      if (error === options.signal?.reason) throw abortedWriteError(error)
      if (!isConflict(error) || writes.some(({ expected }) => expected !== undefined)) throw error

      const conflict = error as StoreError
      const expected = attempt.find((write) => write.key === conflict.key && write.expected !== undefined)?.expected
      await awaitConflictingWrite(core, conflict, expected === 'absent' ? undefined : expected)
      if (core.clock.now() < deadline) continue
      throw new TsunagiError(
        'ERR_TIMEOUT',
        `concurrent writes kept changing ${conflict.key} for ${Math.round(timeout)} ms`,
      )
    }
  }
}

/** An engine accepts an expired entry's version until it has removed the entry. @throws StoreError `ERR_VERSION` */
export function rejectExpiredVersion(core: StoreCore, { key, expected }: Put | Delete): void {
  if (expected === undefined || expected === 'absent') return
  const entry = core.engine.read(key)
  if (!entry?.version.equals(expected) || !core.isExpired(entry)) return
  throw new StoreError('ERR_VERSION', `the expected version of ${key} has expired`, { key })
}

function keepsExpiry(write: Put | Delete): write is Put {
  return write.kind === 'put' && write.keep !== undefined
}

function withCurrentExpiry(core: StoreCore, write: Put, current: Entry | undefined): Put {
  const expected = write.expected ?? current?.version ?? 'absent'
  const isLive = current !== undefined && !core.isExpired(current)
  // The caller may expect a version that has not reached this node yet. Only the engine knows its expiry.
  const isAhead = expected !== 'absent' && !expected.equals(current?.version)
  if (expected === 'absent' || !(isLive || isAhead)) return { ...write, expected, keep: undefined }

  const { ttl, stale } = lifetimeAfter(current, {}, core.wallClock())
  return { ...write, ttl, stale, expected, keepsOwner: current?.owner !== undefined }
}

/** Compares two versions, where undefined stands for a missing key. */
export function isSameVersion(a: Version | undefined, b: Version | undefined): boolean {
  return a === undefined ? b === undefined : a.equals(b)
}

/**
 * After a version conflict, resolves when this node has seen the write that caused it, so that a retry can succeed.
 * Never rejects: after a timeout, the retry just conflicts again.
 *
 * @param expected the version that the failed write expected; undefined if it expected no value
 */
export async function awaitConflictingWrite(
  core: StoreCore,
  conflict: StoreError,
  expected: Version | undefined,
): Promise<void> {
  const { key, current: winner } = conflict
  // With `keep: 'none'`, the retry reads from the server.
  if (key === undefined || core.remote !== undefined) return

  const hasCaughtUp = (): boolean => {
    if (core.closed) return true
    const current = core.engine.read(key)?.version
    if (current !== undefined) return !current.equals(expected)
    // The winning value may already have been deleted again, which leaves no trace in the key.
    return expected !== undefined || (winner !== undefined && core.engine.status().sequence >= winner.sequence)
  }
  const follow = (changed: () => void): (() => void) => {
    const stops = [core.onKeyChange(key, changed), core.onClose(changed)]
    return () => {
      for (const stop of stops) stop()
    }
  }
  const limits = { clock: core.clock, timeout: CATCH_UP_TIMEOUT_MS }
  await withTimeout(limits, 'no new version', (signal) => until(hasCaughtUp, follow, signal)).catch(() => {})
}
