/** @module-tag slow */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { ActorRecord } from '../../../src/actors/records/record.ts'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, defineTask, type TsunagiNode } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { collectLogs, EVENTUALLY, range, startHosts } from '../hosts.ts'
import { type Body, type Controls, definePuppet, start } from '../puppet.ts'

afterEach(() => void vi.restoreAllMocks())

const kindsOn = (...nodes: readonly TsunagiNode[]): string[] =>
  nodes.flatMap((node) => (node.closed ? [] : node.conditions.list().map(({ kind }) => kind)))

/** Several hosts on a fake clock. */
async function startTimed(...[classes, setup]: Parameters<typeof startHosts>) {
  const clock = new FakeClock()
  const { logged, logger } = collectLogs()
  const hosts = await startHosts(classes, { ...setup, node: { clock, logger } })

  /** Returns the time that has passed. */
  async function until(isDone: () => unknown, limitMs = 200_000): Promise<number> {
    const since = clock.now()
    while (!isDone()) {
      expect(clock.now() - since).toBeLessThan(limitMs)
      await yieldToEventLoop()
      clock.advance(25)
    }
    return clock.now() - since
  }
  const pass = (ms: number, end = clock.now() + ms) => until(() => clock.now() >= end)
  return { ...hosts, clock, logged, pass, until }
}

async function startPuppets(hosts: number, onStart?: (actor: Controls) => void) {
  const { Puppet, register } = definePuppet(onStart)
  const timed = await startTimed({ Puppet }, { hosts, idleTimeout: 2000 })
  const call = (body: Body) => timed.caller.actor<InstanceType<typeof Puppet>>('Puppet', 'a').run(register(body))
  const attempts: number[] = []
  const crash: Body = (actor, { attempt }) => {
    attempts.push(attempt)
    setImmediate(() => void timed.cluster.stop(timed.named(actor.host())))
    return deferred().promise
  }
  return { ...timed, attempts, call, crash }
}

describe('a task that crashes its host', () => {
  it('holds back the other suspects of its name', async () => {
    const { attempts, call, crash, pass, until } = await startPuppets(3)
    await call((actor) => void ['a', 'b'].map((key) => actor.foreground(crash, { key, delay: 200 })))

    await until(() => attempts.length === 2, 15_000)
    await pass(25_000)

    expect(attempts).toHaveLength(2)
  })

  it('backs off although its hosts leave gracefully after an uncaught exception', async () => {
    const { attempts, call, hosts, named, pass, until } = await startPuppets(3)
    const crash: Body = (actor, { attempt, signal }) => {
      attempts.push(attempt)
      process.emit('uncaughtExceptionMonitor', new Error('no error listener'))
      setImmediate(() => void named(actor.host()).leave({ deadline: 2000 }))
      return new Promise((resolve) => signal.addEventListener('abort', resolve))
    }
    await call((actor) => actor.background(crash))

    await until(() => attempts.length === 2, 15_000)
    await pass(20_000)

    expect(attempts).toEqual([1, 1])
    expect(kindsOn(...hosts)).toContain('crashing-task')
  })

  it.for(['foreground', 'background'] as const)(
    'backs off in the %s, and is named until it is canceled',
    { tags: ['long'] },
    async (kind) => {
      const { attempts, call, crash, hosts, logged, pass, until } = await startPuppets(4)
      const writes = vi.spyOn(ActorRecord.prototype, 'addWrites')
      const wasCommitted: boolean[] = []
      const body: Body = (actor, run) => {
        wasCommitted.push((writes.mock.contexts.at(-1) as ActorRecord).isCommitted)
        return crash(actor, run)
      }
      await call((actor) => actor[kind](body, { key: 'k', delay: 200 }))

      await until(() => attempts.length === 2, 15_000)
      expect(await until(() => attempts.length === 3)).toBeGreaterThanOrEqual(30_000)
      await pass(60_000)
      expect(attempts).toEqual([1, 1, 2])
      // A real crash would lose a record of the start that is not committed yet.
      expect(wasCommitted).toEqual([true, true, true])
      expect(logged).toContainEqual(expect.stringContaining('its host was lost while it ran'))
      expect(kindsOn(...hosts)).toContain('crashing-task')

      await call((actor) => void actor.cancel('k'))
      expect(kindsOn(...hosts)).not.toContain('crashing-task')
    },
  )

  it('backs off even if it schedules its next run first', async () => {
    const { attempts, call, crash, pass } = await startPuppets(4)
    const repeat: Body = async (actor, run) => {
      await actor.exclusive(() => actor.background(repeat, { key: 'k', delay: 3000 }))
      await crash(actor, run)
    }
    await call((actor) => actor.background(repeat, { key: 'k', delay: 200 }))
    await pass(30_000)
    expect(attempts).toHaveLength(2)
  })

  it.for(['thrown', 'scheduled its next run'])('backs off even if the crash comes after it has %s', async (end) => {
    const { attempts, call, clock, crash, hosts, pass } = await startPuppets(4)
    const leak: Body = (actor, run) => {
      clock.after(600, () => void crash(actor, run))
      if (end === 'thrown') throw new Error('down')
      actor.foreground(leak, { delay: 2000 })
    }
    await call((actor) => actor.foreground(leak, { delay: 200 }))
    await pass(20_000)
    expect(attempts).toHaveLength(2)
    expect(kindsOn(...hosts)).toContain('crashing-task')
  })

  it('backs off even if onStart and calls keep replacing it', async () => {
    const replace = (actor: Controls): void => actor.background(crash, { key: 'k', delay: 200 })
    const { attempts, call, crash, pass } = await startPuppets(4, replace)
    for (const _ of range(5)) {
      call(replace).catch(() => {})
      await pass(4000)
    }
    expect(attempts).toHaveLength(2)
  })

  it.for([true, false])('waits for a second copy of the store, which arrives: %s', async (arrives) => {
    const { addHost, attempts, call, crash, pass, until } = await startPuppets(2)
    await call((actor) => actor.background(crash, { delay: 200 }))
    await pass(7000)
    expect(attempts).toHaveLength(1)

    if (arrives) await addHost()
    await until(() => attempts.length === 2, arrives ? 2000 : 9000)
  })

  it('backs off if its host only freezes, and then takes a new lock', async () => {
    const { call, cluster, host, pass } = await startPuppets(1)
    await call((actor) => actor.background(() => deferred().promise))
    for (const _ of range(2)) {
      cluster.pause(host)
      await pass(9000)
      cluster.resume(host)
      await pass(15_000)
    }
    expect(kindsOn(host)).toContain('crashing-task')
  })

  it('is not suspected after a graceful shutdown', async () => {
    const { call, named, until } = await startPuppets(2)
    let hasRun = false
    await call((actor) => actor.foreground(() => (hasRun = true), { delay: 3000 }))
    void named((await call((actor) => actor.host())) as string).leave()
    await until(() => hasRun, 5000)
  })
})

describe("a task that its host's code lacks", () => {
  async function startRolledBack() {
    const ran: unknown[] = []
    class Old extends Actor {
      override state = { calls: 0 }
      readonly #known = defineTask(this, 'known', () => ran.push('known'))
      readonly #close = defineTask(this, 'close', () => this.deleteSelf())
      readonly #purge = defineTask(this, 'purge', () => this.deleteSelf(), { background: true })
      purge(): void {
        this.#purge.schedule(undefined, { delay: 2000 })
      }
      close(): void {
        this.#close.schedule(undefined, { delay: 1000 })
      }
      count(): number {
        return ++this.state.calls
      }
      addKnown(): void {
        this.#known.schedule()
      }
    }
    class New extends Old {
      readonly #added = defineTask(this, 'added', (i: number, { attempt }) => ran.push([i, attempt]))
      add(): void {
        for (const i of range(50)) this.#added.schedule(i, { delay: 1000 })
      }
    }
    const timed = await startTimed({ Shop: New }, { rebalance: false })
    const shop = timed.host.actor<New>('Shop', 'a')
    await shop.add()
    await timed.host.hostActors({ Shop: Old }, { replace: true, rebalance: false })
    await shop.count()
    return { ...timed, New, Old, ran, shop }
  }

  it('retries a background task whose deletion it has held up', async () => {
    const { host, pass, shop } = await startRolledBack()
    await shop.purge()
    await pass(4000)

    expect(host.actors().classes).toMatchObject([{ failingTasks: 1 }])
  })

  it('moves a busy actor to a host that has it, and keeps its order and attempt', async () => {
    const { addHost, cluster, logged, New, Old, ran, shop, until } = await startRolledBack()
    for (const Shop of [Old, New, Old]) await addHost({ Shop })
    const calls: Promise<number>[] = []
    await until(() => calls.push(shop.count()) && ran.length === 50, 20_000)

    expect(ran).toEqual(range(50).map((i) => [i, 1]))
    expect(await Promise.all(calls)).toEqual(calls.map((_, i) => i + 2))
    expect([logged, kindsOn(...cluster.nodes)]).toEqual([[], []])
  })

  it('is not deleted by a later task', async () => {
    const { addHost, New, ran, shop, until } = await startRolledBack()
    await shop.close()
    await addHost({ Shop: New })
    await until(() => ran.length === 50, 20_000)
  })

  it('is reported while no host has it, and does not hold up other tasks', async () => {
    const { addHost, cluster, New, Old, ran, shop, until } = await startRolledBack()
    await addHost({ Shop: Old })
    await until(() => kindsOn(...cluster.nodes).includes('unknown-task'), 30_000)
    await shop.addKnown()
    await expect.poll(() => ran, EVENTUALLY).toEqual(['known'])

    await addHost({ Shop: New })
    await until(() => ran.length === 51 && kindsOn(...cluster.nodes).length === 0, 10_000)
    expect(ran[1]).toEqual([0, 1])
  })
})

describe('operators', () => {
  const fail: Body = () => Promise.reject(new RangeError('ada@example.com'))

  it.for<[string, Body]>([
    ['canceled', (actor) => void actor.cancel('b')],
    ['replaced', (actor) => actor.background(() => {}, { key: 'b', delay: 60_000 })],
    ['deleted', (actor) => actor.remove()],
  ])('see failing tasks, without their messages, until the last one is %s', async ([, end]) => {
    const { call, node, pass } = await start({ idleTimeout: 500 })
    for (const key of ['a', 'b']) await call((actor) => actor.background(fail, { key }))
    await pass(8000)
    expect(node.actors().classes).toMatchObject([{ failingTasks: 2 }])

    await call((actor) => void actor.cancel('a'))
    expect(node.conditions.list()).toMatchObject([
      { reason: expect.stringMatching(/^attempt \d: it throws RangeError$/) },
    ])
    await call(end)
    await pass(500)
    expect([kindsOn(node), node.actors().classes[0]?.failingTasks]).toEqual([[], 0])
  })

  it.for(['k', 'other'])('see a running task that blocks the task %s', async (key) => {
    const { call, node, pass } = await start({}, { limits: { actorBackgroundTasks: key === 'k' ? 2 : 1 } })
    const end = deferred()
    await call((actor) => actor.background(() => end.promise, { key: 'k' }))
    await pass(80_000)
    expect([node.conditions.notices(), node.actors().classes[0]?.runningTasks]).toEqual([[], 1])

    await call((actor) => actor.background(() => {}, { key }))
    await pass(80_000)
    expect(node.conditions.notices()).toMatchObject([{ kind: 'blocking-task' }])
    end.resolve()
    await pass(1000)
    expect([node.conditions.notices(), node.actors().classes[0]?.runningTasks]).toEqual([[], 0])
  })
})

describe.for(['repeating task', 'running task', 'running alarm'])('a %s in a partition', (kind) => {
  it.for([0, 2])('is not blamed for a crash after host %i was cut off', { tags: ['long'] }, async (index) => {
    /** The host of each actor's latest run. */
    const ran = new Map<string, string>()
    class Worker extends Actor {
      readonly #repeating = defineTask(this, 'repeating', () => ran.set(this.id, this.node.name) && this.start())
      readonly #running = defineTask(this, 'running', () => this.onAlarm(), { background: true })
      start(): void {
        if (kind === 'repeating task') this.#repeating.schedule(undefined, { key: 'k', delay: 2000 })
        else if (kind === 'running task') this.#running.schedule()
        else this.setAlarm(1)
      }
      protected override onAlarm() {
        ran.set(this.id, this.node.name)
        return deferred().promise
      }
    }
    const { caller, cluster, hosts, logged, pass, until } = await startTimed({ Worker }, { hosts: 3 })
    for (const id of range(12)) await caller.actor<Worker>('Worker', `${id}`).start()
    await until(() => ran.size === 12)

    const cutOff = hosts[index] as TsunagiNode
    expect([...ran.values()]).toContain(cutOff.name)
    cluster.partition([cutOff], { silent: true })
    await until(() => ![...ran.values()].includes(cutOff.name), 25_000)

    ran.clear()
    await Promise.all([cluster.heal(), pass(15_000)])

    expect(logged.filter((line) => line.includes('its host was lost'))).toEqual([])
    if (kind === 'repeating task') expect(ran.size).toBe(12)
  })
})

describe('an alarm that crashes its host', () => {
  async function startCrashing(hosts: number, crashes: number) {
    const runs: number[] = []
    class Export extends Actor {
      begin() {
        this.setAlarm(1)
      }
      protected override onAlarm() {
        if (runs.push(timed.clock.now()) > crashes) return
        setImmediate(() => void timed.cluster.stop(timed.named(this.node.name)))
        return deferred().promise
      }
    }
    const timed = await startTimed({ Export }, { hosts, idleTimeout: 2000 })
    return { ...timed, runs, begin: () => timed.caller.actor<Export>('Export', 'a').begin() }
  }

  it('backs off after two crashes, and is named until it has run', async () => {
    const { begin, hosts, pass, runs, until } = await startCrashing(4, 2)
    await begin()

    await until(() => runs.length === 2, 15_000)
    await pass(29_000)
    expect(runs).toHaveLength(2)
    expect(kindsOn(...hosts)).toContain('failing-alarm')

    await until(() => runs.length === 3, 30_000)
    expect(kindsOn(...hosts)).not.toContain('failing-alarm')
    await begin()
    await until(() => runs.length === 4, 5000)
  })

  it('gives a second host time to start, if the store has only one copy left', async () => {
    const { begin, runs, until } = await startCrashing(2, 1)
    await begin()

    await until(() => runs.length === 1)
    expect(await until(() => runs.length === 2, 20_000)).toBeGreaterThanOrEqual(12_000)
  })
})
