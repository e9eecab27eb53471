/** @module-tag long */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { TaskStore } from '../../../src/actors/tasks/task-store.ts'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, defineTask } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { liveActors, startHosts } from '../hosts.ts'

const [STOPPED, LIVE] = [1000, 3_600_000]

afterEach(() => void vi.restoreAllMocks())

/** Starts hosts whose code has lost the task that their only actor has scheduled. */
async function startWaiting(idleTimeout: number, count = 1) {
  const ran: string[] = []
  const workEnded = deferred()
  class Without extends Actor {
    readonly #kept = defineTask(this, 'kept', () => ran.push('kept'))
    scheduleKept(delay: number): void {
      this.#kept.schedule(undefined, { delay })
    }
    define(): void {
      defineTask(this, 'removed', () => ran.push('removed'))
    }
    work(): void {
      this.runInBackground(() => workEnded.promise)
    }
    async *stream(): AsyncGenerator<void> {
      yield await workEnded.promise
    }
  }
  class With extends Without {
    readonly #removed = defineTask(this, 'removed', () => ran.push('removed'))
    scheduleRemoved(): void {
      this.#removed.schedule(undefined, { delay: 1000 })
    }
  }

  const clock = new FakeClock()
  const options = { idleTimeout, rebalance: false }
  const started = await startHosts({ User: With }, { ...options, hosts: count, node: { clock } })
  const { caller, hosts } = started
  const user = caller.actor<With>('User', 'a')
  const problems = () =>
    hosts.flatMap((host) => host.conditions.list().map(({ kind }) => kind)).filter((kind) => kind.endsWith('task'))
  const replace = (User: typeof Without, host = started.host) =>
    host.hostActors({ User }, { ...options, replace: true })

  async function pass(ms: number, stepMs = 50): Promise<void> {
    for (let left = ms; left > 0; left -= stepMs) {
      clock.advance(stepMs)
      await yieldToEventLoop()
    }
  }
  /** Allows too little time for any periodic retry. */
  async function expectRun(name: string): Promise<void> {
    await pass(400, 2)
    expect(ran).toEqual([name])
  }

  await user.scheduleRemoved()
  for (const host of hosts) await replace(Without, host)
  await pass(30_000)
  return { ...started, expectRun, pass, problems, ran, replace, user, With, workEnded }
}

describe.for([
  ['stopped', STOPPED],
  ['live', LIVE],
] as const)('a task that no host defines, of a %s actor', ([, idleTimeout]) => {
  it('backs off, and stays reported', async () => {
    const { pass, problems } = await startWaiting(idleTimeout)
    const passes = vi.spyOn(TaskStore.prototype, 'readWakeTime')
    for (let elapsed = 0; elapsed < 300_000; elapsed += 10_000) {
      expect(problems()).toEqual(['unknown-task'])
      await pass(10_000, 200)
    }

    // The retries come after one, two and four minutes. A stopped actor is its class's scout every 15 seconds.
    expect(passes).toHaveBeenCalledTimes(idleTimeout === LIVE ? 3 : 20)
  })

  it('does not delay another task', async () => {
    const { expectRun, host, pass, ran, user } = await startWaiting(idleTimeout)
    await user.scheduleKept(9000)
    await pass(8950)
    expect([ran, liveActors(host)]).toEqual([[], idleTimeout === LIVE ? 1 : 0])
    await expectRun('kept')
  })

  it('runs at once when a host with the task joins', async () => {
    const { addHost, expectRun, problems, With } = await startWaiting(idleTimeout)
    await addHost({ User: With })
    await expectRun('removed')
    expect(problems()).toEqual([])
  })

  it.for([0, 1])('runs at once when host %i replaces the class', async (index) => {
    const { expectRun, hosts, pass, problems, replace, With } = await startWaiting(idleTimeout, 2)
    await replace(With, hosts[index])
    await expectRun('removed')
    await pass(6000)
    expect(problems()).toEqual([])
  })

  it('is no longer reported once the actor is deleted', async () => {
    const { host, pass, problems } = await startWaiting(idleTimeout)
    await host.deleteActor('User', 'a')
    await pass(40_000, 200)
    expect(problems()).toEqual([])
  })
})

describe('a waiting task', () => {
  it('does not delay a task that was scheduled just before its actor stopped', async () => {
    const { expectRun, host, pass, user } = await startWaiting(STOPPED, 2)
    await user.scheduleKept(9000)
    await host.stopActor('User', 'a')
    await pass(8950)
    await expectRun('kept')
  })

  it.for(['work', 'stream'] as const)(
    'runs at once when the %s that kept its actor from moving ends',
    async (method) => {
      const { addHost, expectRun, pass, ran, user, With, workEnded } = await startWaiting(LIVE)
      await user[method]()
      await addHost({ User: With })
      await pass(3500)
      expect(ran).toEqual([])

      workEnded.resolve()
      await expectRun('removed')
    },
  )

  it('runs when a method defines it', async () => {
    const { pass, ran, user } = await startWaiting(LIVE)
    await user.define()
    await pass(6000)
    expect(ran).toEqual(['removed'])
  })
})
