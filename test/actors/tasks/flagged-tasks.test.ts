/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { Actor, defineTask } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { range, startHosts } from '../hosts.ts'

const IDLE_TIMEOUT_MS = 4000
const STEP_MS = 500
const SCOUT_INTERVAL_MS = 15_000
/** One scout, the takeover of other hosts' actors, and the idle stop of the last scout. The backoff is minutes by then. */
const RECOVERY_MS = 30_000

interface Instance {
  readonly id: string
  readonly host: string
  readonly task: string
}

/** Starts actors that each have a due task, which their class has not defined for five minutes. */
async function startWaiting(count: number, hosts = 1, taskOf = (_id: string) => 'remind') {
  const flag = { isOn: (_instance: Instance) => true }
  const ran: string[] = []
  const starts: Instance[] = []
  class User extends Actor {
    #schedule = () => {}
    protected override onStart(): void {
      const instance = { id: this.id, host: this.node.name, task: taskOf(this.id) }
      starts.push(instance)
      if (!flag.isOn(instance)) return
      const task = defineTask(this, instance.task, () => ran.push(this.id))
      this.#schedule = () => task.schedule(undefined, { delay: 10_000 })
    }
    schedule(): void {
      this.#schedule()
    }
    touch(): void {}
  }

  const clock = new FakeClock()
  const started = await startHosts({ User }, { idleTimeout: IDLE_TIMEOUT_MS, rebalance: false, hosts, node: { clock } })
  const ids = range(count).map(String)
  const user = (id: string) => started.caller.actor<User>('User', id)

  /** Keeps the `busy` actors live meanwhile. */
  async function pass(ms: number, busy: readonly string[] = []): Promise<void> {
    for (let left = ms; left > 0; left -= STEP_MS) {
      for (const id of busy) await user(id).touch()
      for (const _ of range(4)) {
        clock.advance(STEP_MS / 4)
        await yieldToEventLoop()
      }
    }
  }

  async function nextScout(): Promise<Instance> {
    starts.length = 0
    for (let left = RECOVERY_MS; left > 0 && starts.length === 0; left -= STEP_MS) await pass(STEP_MS)
    expect(starts).not.toEqual([])
    return starts[0] as Instance
  }

  for (const id of ids) await user(id).schedule()
  flag.isOn = () => false
  await pass(300_000)
  const expectRuns = (expected: readonly string[]) => expect(ran.toSorted()).toEqual(expected.toSorted())
  expectRuns([])
  return { ...started, expectRuns, flag, ids, nextScout, pass, starts, user }
}

describe('tasks that a feature flag has removed', () => {
  it.for([1, 3])(
    'cost each of %i hosts one start per interval, and all run soon after the flag returns',
    async (hosts) => {
      const { expectRuns, flag, ids, pass, starts } = await startWaiting(30, hosts)
      starts.length = 0
      await pass(4 * SCOUT_INTERVAL_MS)
      // Besides four scouts per host, a few actors reach the end of their backoff.
      expect(starts.length).toBeLessThanOrEqual(8 * hosts)

      flag.isOn = () => true
      await pass(RECOVERY_MS)
      expectRuns(ids)
    },
  )

  it.for([0, 1])('run if the flag returns only on host %i', async (index) => {
    const { expectRuns, flag, hosts, ids, pass } = await startWaiting(1, 2)
    flag.isOn = ({ host }) => host === hosts[index]?.name
    await pass(2 * RECOVERY_MS)
    expectRuns(ids)
  })

  it('run although the scout has been deleted', async () => {
    const { expectRuns, flag, host, ids, nextScout, pass } = await startWaiting(5)
    const scout = await nextScout()
    await host.deleteActor('User', scout.id)
    flag.isOn = () => true
    await pass(RECOVERY_MS)
    expectRuns(ids.filter((id) => id !== scout.id))
  })

  it('run although the scout has moved, and stays live with its old definitions', async () => {
    const { caller, expectRuns, flag, ids, nextScout, pass, starts, user } = await startWaiting(8, 2)
    let scout: Instance
    // A call starts an actor on its preferred host, where only some scouts run.
    do {
      scout = await nextScout()
      await caller.stopActor('User', scout.id)
      await user(scout.id).touch()
    } while (starts.findLast(({ id }) => id === scout.id)?.host === scout.host)

    flag.isOn = () => true
    await pass(2 * RECOVERY_MS, [scout.id])
    expectRuns(ids.filter((id) => id !== scout.id))
  })

  it('run although calls keep most actors live', async () => {
    const { expectRuns, flag, ids, pass } = await startWaiting(8)
    await pass(STEP_MS, ids.slice(1))
    flag.isOn = () => true
    await pass(RECOVERY_MS, ids.slice(1))
    expectRuns(['0'])
  })

  it('run although most actors wait for a task that never returns', async () => {
    const { expectRuns, flag, pass } = await startWaiting(20, 1, (id) => (id === '7' ? 'remind' : 'retired'))
    flag.isOn = ({ task }) => task === 'remind'
    await pass(SCOUT_INTERVAL_MS + RECOVERY_MS)
    expectRuns(['7'])
  })

  it("run at once for an actor that restarts with its own flag, and leave the others' backoff alone", async () => {
    const { expectRuns, flag, host, nextScout, pass, starts, user } = await startWaiting(5)
    const { id } = await nextScout()
    await pass(STEP_MS)
    flag.isOn = (instance) => instance.id === id
    starts.length = 0
    await host.stopActor('User', id)
    await user(id).touch()
    await pass(5000)

    expectRuns([id])
    expect(starts).toHaveLength(1)
  })
})
