/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { pickOwner } from '../../../src/store/locks/rendezvous-hash.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { Log, range, startHosts } from '../hosts.ts'

/** Starts an actor on each id, and then adds a host that hashing prefers for some of them, but that goes silent. */
async function startWithSilentHost(Class: typeof Log, clock: FakeClock) {
  const { addHost, caller, cluster, host } = await startHosts({ Log: Class }, { idleTimeout: 600_000, node: { clock } })
  // A third voter keeps the quorum.
  await caller.store({ name: 'tsunagi_actor_store' }).ready()
  const ids = range(8).map(String)
  for (const id of ids) await host.actor<Log>('Log', id).add(0)

  // Actors move only to newer hosts.
  clock.advance(50)
  const silent = await addHost()
  expect(ids.some((id) => pickOwner([host.name, silent.name], `Log:${id}`) === silent.name)).toBe(true)
  cluster.pause(silent)

  async function pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 50) {
      clock.advance(50)
      await yieldToEventLoop()
    }
  }
  return { ids, pass }
}

describe("while a host is silent, another host's actors", () => {
  it('fire their alarms on time, and are not stopped to be moved there', async () => {
    const clock = new FakeClock()
    const fired: string[] = []
    const stopped: string[] = []
    class Ticker extends Log {
      protected override onStart(): void {
        this.setAlarm(Date.now() + 1000)
      }
      protected override onAlarm(): void {
        fired.push(this.id)
        this.onStart()
      }
      protected override onStop(): void {
        stopped.push(this.id)
      }
    }
    const { ids, pass } = await startWithSilentHost(Ticker, clock)
    await pass(20_000)
    fired.length = 0
    await pass(4000)

    expect(ids.filter((id) => fired.filter((each) => each === id).length < 3)).toEqual([])
    expect(stopped).toEqual([])
  })
})
