/** @module-tag long */

import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Worker } from 'node:worker_threads'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { systemClock } from '../../../../src/base/clock.ts'
import * as timers from '../../../../src/base/timers.ts'
import {
  type DirectoryHolder,
  DirectoryLock,
  Heartbeats,
} from '../../../../src/engines/embedded/disk/directory-lock.ts'
import { startNodeProcess } from '../../../support/child.ts'
import type { OsProcess } from '../../../support/os-process.ts'
import { describeWithProc } from '../../../support/system.ts'
import { describeSkipped } from '../../../support/tools.ts'

const HOLDER = fileURLToPath(new URL('./lock-holder.ts', import.meta.url))

let directory: string
let heartbeats: Heartbeats
const locks: DirectoryLock[] = []

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-lock-'))
  heartbeats = new Heartbeats()
})

afterEach(() => {
  for (const lock of locks.splice(0)) lock.release()
  rmSync(directory, { recursive: true })
})

function tryToTake(): DirectoryLock | DirectoryHolder {
  const taken = DirectoryLock.take(directory, 'sessions', heartbeats)
  if (taken instanceof DirectoryLock) locks.push(taken)
  return taken
}

function take(): DirectoryLock {
  const taken = tryToTake()
  if (!(taken instanceof DirectoryLock)) throw new Error(`the directory is in use by ${taken.process}`)
  return taken
}

/** A lock whose process is suspended and sends no heartbeats. */
function takeAsleep(): DirectoryLock {
  using _neverFires = vi.spyOn(systemClock, 'after').mockReturnValue({ cancel: () => {} })
  return take()
}

/** Backdates the last heartbeat by the given number of milliseconds. */
function age(milliseconds: number): void {
  utimesSync(join(directory, 'lock'), new Date(), new Date(Date.now() - milliseconds))
}

/** Changes fields of the lock file. */
function rewrite(changes: object): void {
  const path = join(directory, 'lock')
  writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), ...changes }))
}

function start(within: readonly string[] = []): OsProcess {
  return startNodeProcess(['--import', 'tsx', HOLDER, directory], { within })
}

async function firstLine(holder: OsProcess): Promise<string | undefined> {
  await holder.waitUntil(() => holder.output.length > 0 || undefined, 'to say whether it has the directory', 60_000)
  return holder.output[0]
}

describe('a directory lock', () => {
  it('has one holder at a time, even within one process', async () => {
    const first = take()
    const { pid } = process
    expect(tryToTake()).toMatchObject({ isRunning: true, store: 'sessions', busy: true })
    expect(tryToTake()).toMatchObject({ process: expect.stringContaining(`process ${pid} on `) })
    await first.setBusy(false)
    await vi.waitUntil(() => (tryToTake() as DirectoryHolder).busy === false)
    expect(await first.isHeld()).toBe(true)
    first.release()
    const second = take()
    first.release()
    expect(tryToTake()).toMatchObject({ isRunning: true })
    second.release()
    expect(readdirSync(directory)).toEqual([])
  })

  it('is kept while its process runs, and taken over as soon as the process was killed', {
    timeout: 120_000,
  }, async () => {
    const holder = start()
    try {
      expect(await firstLine(holder)).toBe('taken')
      expect(tryToTake()).toMatchObject({ isRunning: true, process: expect.stringContaining(`${holder.pid} on `) })
      const other = start()
      expect(await firstLine(other)).toContain(`in use by process ${holder.pid} on `)
      await other[Symbol.asyncDispose]()
      holder.kill('SIGKILL')
      await holder.exited
      expect(take().isContested).toBe(false)
    } finally {
      await holder[Symbol.asyncDispose]()
    }
  })

  describeWithProc(() => {
    it('is held by a worker thread until that thread is terminated', async () => {
      const startThread = async (): Promise<[Worker, string]> => {
        const code = `require('tsx/cjs'); require(${JSON.stringify(HOLDER)})`
        const thread = new Worker(code, { eval: true, argv: [directory], execArgv: [], stdout: true })
        onTestFinished(async () => void (await thread.terminate()))
        return [thread, String(await once(thread.stdout, 'data'))]
      }
      const [holder, first] = await startThread()
      const [, second] = await startThread()
      expect([first, second]).toEqual(['taken\n', expect.stringContaining('in use')])
      expect(tryToTake()).toMatchObject({ isRunning: true })

      await holder.terminate()
      expect(take().isContested).toBe(false)
    })

    it('is taken over if its pid has been reused', () => {
      take()
      rewrite({ started: '1' })
      take()
      expect(tryToTake()).toMatchObject({ isRunning: true })
    })
  })

  it.each([
    { title: 'another host', change: () => rewrite({ host: 'elsewhere' }) },
    { title: 'another container, or from before a restart', change: () => rewrite({ system: 'another one' }) },
    { title: 'a process that a power cut has ended', change: () => writeFileSync(join(directory, 'lock'), '') },
  ])('of $title is taken over after 10 s without a heartbeat', async ({ change }) => {
    const first = takeAsleep()
    change()
    age(9000)
    expect(tryToTake()).toMatchObject({ isRunning: false })
    await vi.waitUntil(() => tryToTake() instanceof DirectoryLock, { timeout: 5000 })
    const [second] = locks.slice(-1) as [DirectoryLock]
    expect(second.isContested).toBe(true)
    // The first process may only have been suspended.
    expect(await first.isHeld()).toBe(false)
    expect(await second.isHeld()).toBe(true)
    first.release()
    expect(tryToTake()).toMatchObject({ isRunning: true })
  })

  it('sends heartbeats, which show that a process is alive when it cannot be checked directly', async () => {
    const lock = take()
    const { mtimeMs } = statSync(join(directory, 'lock'))
    await vi.waitUntil(() => statSync(join(directory, 'lock')).mtimeMs > mtimeMs, { timeout: 30_000 })
    rewrite({ host: 'elsewhere' })
    expect(tryToTake()).toMatchObject({ isRunning: false })
    await lock.setBusy(false)
    await vi.waitUntil(() => (tryToTake() as DirectoryHolder).isRunning)
  }, 60_000)

  it('does not expire while the process that waits for it sleeps too', () => {
    takeAsleep()
    rewrite({ host: 'elsewhere' })
    expect(tryToTake()).toMatchObject({ isRunning: false })

    age(3_600_000)
    using _afterSleep = vi.spyOn(timers, 'wallClock').mockReturnValue(Date.now() + 3_600_000)
    // The first attempt takes the changed time for a heartbeat.
    for (const taken of [tryToTake(), tryToTake()]) expect(taken).not.toBeInstanceOf(DirectoryLock)
  })

  it.each(['wallClock', 'monotonicNow'] as const)('is overdue once %s shows a pause', (clock) => {
    const lock = take()
    expect(lock.isOverdue).toBe(false)
    const later = (clock === 'wallClock' ? timers.wallClock() : timers.monotonicNow()) + 8000
    using _afterPause = vi.spyOn(timers, clock).mockReturnValue(later)
    expect(lock.isOverdue).toBe(true)
  })

  it('is taken over 10 s after the last heartbeat, even if the clock was set back', { timeout: 30_000 }, async () => {
    takeAsleep()
    rewrite({ host: 'elsewhere' })
    age(-3_600_000)
    const since = performance.now()
    await vi.waitUntil(() => tryToTake() instanceof DirectoryLock, { timeout: 20_000, interval: 200 })
    expect(performance.now() - since).toBeGreaterThan(9000)
  })
})

/** The command prefix that runs a process in a separate pid namespace, as a container does. */
const CONTAINER = ['unshare', '--pid', '--fork', '--kill-child', '--mount-proc']
const missing = spawnSync('unshare', [...CONTAINER.slice(1), 'true']).status === 0 ? [] : ['the right to use unshare']

function container(): void {
  it('is taken over 10 s after its process was killed', { timeout: 120_000 }, async () => {
    await using holder = start(CONTAINER)
    expect(await firstLine(holder)).toBe('taken')
    expect(tryToTake()).toMatchObject({ isRunning: false, process: expect.stringMatching(/^process \d on /) })
    await vi.waitUntil(() => (tryToTake() as DirectoryHolder).isRunning, { timeout: 10_000 })
    holder.kill('SIGKILL')
    await holder.exited
    await vi.waitUntil(() => tryToTake() instanceof DirectoryLock, { timeout: 30_000 })
  })
}

if (missing.length === 0) describe('the lock of another container', container)
else describeSkipped('the lock of another container', missing, container)
