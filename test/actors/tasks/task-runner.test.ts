import { describe, expect, it } from 'vitest'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import { type ActorTask, defineTask, type TaskRun } from '../../../src/index.ts'
import { ADDRESS, type Self, startLoneHost } from '../lone-host.ts'

/** An actor with one running task. Each attempt lasts until the test ends it. */
async function runningTask(background: boolean) {
  const attempts: (Deferred<void> & { readonly run: TaskRun })[] = []
  let task: ActorTask | undefined
  const onStart = (self: Self): void => {
    const attempt = (_: unknown, run: TaskRun): Promise<void> => {
      const result = deferred()
      attempts.push({ ...result, run })
      return result.promise
    }
    task = defineTask(self as never, 'send', attempt, { background })
  }
  const lone = startLoneHost({ onStart })
  await lone.call(() => task?.schedule(undefined, { key: 'key' }))

  function finish(error?: Error): Promise<void> {
    if (error === undefined) attempts.at(-1)?.resolve()
    else attempts.at(-1)?.reject(error)
    return lone.settle()
  }
  const running = () => lone.host.report().classes[0]?.runningTasks
  const isStored = (): boolean => lone.store.withPrefix('').some(([key]) => key.endsWith('tsend:key'))
  return { ...lone, attempts, cancel: () => task?.cancel('key'), finish, isStored, running }
}

describe.for([
  ['a background task', true],
  ['a foreground task', false],
] as const)('%s', ([, background]) => {
  it('is deleted once it has succeeded, and no longer counts as running', async () => {
    const { finish, isStored, running } = await runningTask(background)
    expect([running(), isStored()]).toEqual([1, true])
    await finish()
    expect([running(), isStored()]).toEqual([0, false])
  })

  it('is retried after a delay that doubles from a second to a minute', async () => {
    const { attempts, finish, pass, running } = await runningTask(background)
    const delays = [1, 2, 4, 8, 16, 32, 60, 60]
    for (const [index, seconds] of delays.entries()) {
      await finish(new Error('failed'))
      await pass(seconds * 1000 - 1)
      expect([running(), attempts.length]).toEqual([0, index + 1])
      await pass(1)
      expect(attempts.at(-1)?.run.attempt).toBe(index + 2)
    }
  })
})

describe('a background task', () => {
  it('stays stored if it returns after its signal has aborted', async () => {
    const { attempts, finish, host, isStored } = await runningTask(true)
    const signal = attempts[0]?.run.signal
    // A leaving host aborts the run while its actor is still running.
    host.departure.advance('handover')
    expect([signal?.aborted, host.isRunning(ADDRESS)]).toEqual([true, true])
    await finish()
    expect(isStored()).toBe(true)
  })

  it('has its failure logged, but not retried, once it has been canceled', async () => {
    const { call, cancel, finish, isStored, logged } = await runningTask(true)
    await call(cancel)
    await finish(new Error('too late'))
    expect([isStored(), logged]).toEqual([false, [expect.stringContaining('too late')]])
  })
})
