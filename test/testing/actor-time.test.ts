/** @module-tag slow */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { createLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, defineTask } from '../../src/index.ts'
import { FakeClock, runTasks, scheduledTasks, startCluster } from '../../src/testing/index.ts'
import { EVENTUALLY, range, startHosts } from '../actors/hosts.ts'
import { type Body, definePuppet } from '../actors/puppet.ts'

const HOUR = 3_600_000

describe('a fake clock', () => {
  it("measures times from the application's Date, even if that is faked too", () => {
    const { fake } = new FakeClock()
    using _ = vi.spyOn(Date, 'now').mockReturnValue(0)
    expect((fake.fromDate(HOUR) - fake.wallClock()) / HOUR).toBeCloseTo(1)
  })

  it.for([1, 3])('runs idle stops, tasks and repeating alarms on %i hosts', async (count) => {
    const events: string[] = []
    class Trial extends Actor {
      readonly #note = defineTask(this, 'note', (text: string) => events.push(text))
      begin(): boolean {
        const at = Date.now() + 2 * HOUR
        this.#note.schedule('delay', { delay: HOUR })
        this.#note.schedule('at', { at: at - HOUR / 2 })
        this.setAlarm(at)
        return this.alarm === at
      }
      protected override onAlarm(): void {
        events.push('alarm')
        this.setAlarm(Date.now() + HOUR)
      }
      protected override onStop(): void {
        events.push('stop')
      }
    }
    const clock = new FakeClock()
    const logger = createLogger((level, _, message) => ['warn', 'error'].includes(level) && events.push(message))
    // The caller knows all hosts, so the actor starts on the one that wakes it. A move could need a retry, in fake time.
    const { caller, host } = await startHosts({ Trial }, { hosts: count, node: { clock, logger } })
    expect(await caller.actor<Trial>('Trial', 'a').begin()).toBe(true)

    const steps = { stop: HOUR - 1, delay: 1, at: HOUR / 2 }
    const later = [
      ['stop', HOUR / 4],
      ['alarm', HOUR / 4],
      ['stop', HOUR / 2],
      ['alarm', HOUR / 2],
    ] as const
    for (const [event, ms] of [...Object.entries(steps), ...later]) {
      clock.advance(ms)
      await expect.poll(() => events, EVENTUALLY).toEqual([event])
      events.length = 0
    }
    expect(host.nodes()).toHaveLength(count)

    // The cost of a jump must not depend on its length.
    using timers = vi.spyOn(clock, 'after')
    clock.advance(24 * HOUR)
    expect(timers.mock.calls.length).toBeLessThan(1000)
  })
})

describe('a test cluster', () => {
  it.for(['stop', 'close'])('prints no stack traces if it has running tasks during %s()', async (how) => {
    let waiting = 0
    class Sender extends Actor {
      readonly #send = (): Promise<void> => this.node.actor<Sender>('Sender', crypto.randomUUID()).hang()
      readonly #tasks = [true, false].map((background) => defineTask(this, `${background}`, this.#send, { background }))
      begin(): void {
        for (const task of this.#tasks) task.schedule()
        this.runInBackground(this.#send)
      }
      async hang(): Promise<void> {
        waiting++
        await sleep(HOUR, undefined, { signal: this.signal })
      }
    }
    using printed = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    const cluster = await startCluster(2)
    await Promise.all(cluster.nodes.map((node) => node.hostActors({ Sender })))
    for (const id of range(4)) await cluster.nodes[0].actor<Sender>('Sender', `${id}`).begin()
    await expect.poll(() => waiting, EVENTUALLY).toBe(12)

    if (how === 'stop') await cluster.stop(cluster.nodes[0])
    await cluster.close()
    expect(printed.mock.calls.join()).not.toMatch(/\n +at /)
  })
})

describe('runTasks', () => {
  function create(first: Body) {
    const { Puppet, register } = definePuppet()
    const puppet = new Puppet('a')
    const call = (body: Body) => puppet.run(register(body))
    call(first)
    return { call, puppet }
  }

  it('gives a retry the original data', async () => {
    class Sender extends Actor {
      readonly task = defineTask(this, 'send', (names: string[]) => Promise.reject(new Error(names.shift())))
    }
    const sender = new Sender()
    sender.task.schedule(['ada', 'bob'])
    for (let attempt = 0; attempt < 2; attempt++) await expect(runTasks(sender)).rejects.toThrow('ada')
  })

  it('rejects tasks that wait for themselves', async () => {
    class Waiter extends Actor {
      readonly task = defineTask(this, 'wait', async () => await this.waitForState(() => false))
    }
    const waiter = new Waiter()
    waiter.task.schedule()
    const bodies: Body[] = [
      (actor) => actor.foreground(async () => await actor.exclusive(actor.change)),
      (actor) => actor.foreground(() => actor.exclusive(actor.change).catch(() => {})),
      (actor) => actor.background(() => actor.exclusive(() => actor.exclusive(actor.change))),
    ]
    const actors = [waiter, ...bodies.map((body) => create(body).puppet)]
    await Promise.all(actors.map((actor) => expect(runTasks(actor)).rejects.toMatchObject({ code: 'ERR_ACTOR_CYCLE' })))
  })

  it('runs the exclusive functions that a host would run', async () => {
    const { puppet } = create((actor) => {
      actor.foreground(() => actor.inBackground(() => actor.exclusive(actor.change)))
      actor.foreground(() => void actor.exclusive(actor.change).then(() => {}))
      actor.background(() => actor.exclusive(actor.change))
    })
    await runTasks(puppet)
    expect(puppet.state.changes).toBe(3)
  })

  it('aborts a canceled run, and ignores its retry', async () => {
    const deliver: Body = async (actor, { signal }) => {
      const aborted = deferred<unknown>()
      signal.addEventListener('abort', aborted.resolve)
      await aborted.promise
      await actor.exclusive(() => actor.background(deliver, { key: 'k' }))
    }
    const { call, puppet } = create((actor) => actor.background(deliver, { key: 'k' }))
    const running = runTasks(puppet)
    call((actor) => actor.cancel('k'))
    await running
    expect(scheduledTasks(puppet)).toEqual([])
  })
})
