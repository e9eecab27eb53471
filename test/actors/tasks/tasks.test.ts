/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, defineTask, type ScheduleOptions, type TaskRun, type TsunagiNode } from '../../../src/index.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { runTasks, scheduledTasks } from '../../../src/testing/index.ts'
import { describeServer, FAST_LEASE, POSTGRES, REDIS } from '../../engines/database/servers.ts'
import { EVENTUALLY, liveActors, range, startHosts } from '../hosts.ts'

const HOUR = 3_600_000

/** `ran` shows the runs without a call, which would wake the actor. `work` is the body of the background task. */
function defineAgenda(work: (data: unknown, run: TaskRun) => unknown = () => {}) {
  const ran: unknown[] = []
  const starts: string[] = []

  class Agenda extends Actor {
    override state = { done: [] as unknown[] }

    #note = defineTask(this, 'note', (data: unknown, { attempt }) => {
      ran.push(data)
      this.state.done.push(data)
      if (data === 'flaky' && attempt === 1) throw new Error('not yet')
      if (data === 'hang' && attempt === 1) return deferred().promise
      if (data === 'delete') this.deleteSelf()
      return undefined
    })
    #work = defineTask(this, 'work', work, { background: true })
    #tick = defineTask(
      this,
      'tick',
      (left: number) => ran.push(left) && left > 0 && this.#tick.schedule(left - 1, { key: '' }),
    )

    note(data: unknown, options?: ScheduleOptions): string {
      return this.#note.schedule(data, options)
    }

    noteAll(items: unknown[], options?: ScheduleOptions): string[] {
      return items.map((item) => this.#note.schedule(item, options))
    }

    work(data: unknown, options?: ScheduleOptions): string {
      return this.#work.schedule(data, options)
    }

    tick(times: number): void {
      this.#tick.schedule(times, { key: '' })
    }

    cancel(...keys: string[]): void {
      for (const key of keys) for (const task of [this.#note, this.#work]) task.cancel(key)
    }

    /** Makes the same changes as other methods, in one turn. */
    steps(...steps: string[]): void {
      for (const step of steps) {
        if (step === 'note') this.note('step')
        else if (step === 'delete') this.deleteSelf()
        else if (step === 'throw') throw new Error('failed')
        else this.cancel(step)
      }
    }

    noteInBackground(): void {
      this.runInBackground(async () => {
        ran.push(catchCode(() => this.note('outside')))
        await this.runExclusive(() => this.note('inside'))
      })
    }

    ring(at: number | null): number | null {
      const previous = this.alarm
      this.setAlarm(at)
      return previous
    }

    read(): unknown[] {
      return this.state.done
    }

    where(): string {
      return this.node.name
    }

    protected override onStart(): void {
      starts.push(this.id)
    }

    protected override onAlarm(): void {
      ran.push('alarm')
    }
  }
  return { Agenda, ran, starts }
}

function catchCode(work: () => unknown): unknown {
  try {
    return work()
  } catch (error) {
    return (error as { code: string }).code
  }
}

async function start(setup: Parameters<typeof startHosts>[1] = {}, work?: Parameters<typeof defineAgenda>[0]) {
  const { Agenda, ran, starts } = defineAgenda(work)
  const logged: string[] = []
  const logger = createLogger((_, data, message) => 'actor' in data && logged.push(message))
  const hosts = await startHosts({ Agenda }, { ...setup, node: { logger, ...setup.node } })
  const agendaOn = (node: TsunagiNode, id = 'a') => node.actor<InstanceType<typeof Agenda>>('Agenda', id)
  const hasRun = (expected: unknown[]) => expect.poll(() => ran, EVENTUALLY).toEqual(expected)
  return { ...hosts, agenda: agendaOn(hosts.caller), agendaOn, hasRun, logged, ran, starts }
}

/** The keys that tasks have in the store. */
async function taskKeys(host: TsunagiNode): Promise<string[]> {
  const keys: string[] = []
  for await (const [key] of storeInternals(host.stores()[0] as Store).core.scan('', false)) keys.push(key)
  return keys.filter((key) => key.startsWith('tasks:') || key.startsWith('\0storage'))
}

/** Background work that lasts until the test ends it, whatever its signal says. */
function heldWork() {
  const runs: { data: unknown; run: TaskRun; end: () => void }[] = []
  const work = (data: unknown, run: TaskRun) => new Promise<void>((end) => runs.push({ data, run, end }))
  const started = (count: number) => expect.poll(() => runs.length, EVENTUALLY).toBe(count)
  return { runs, work, started }
}

describe('tasks', () => {
  it('run in the order of their due times, with a copy of their data, and leave no keys', async () => {
    const { agenda, hasRun, host } = await start()
    const many = range(100)
    await Promise.all([agenda.note(new Set(['late']), { delay: 150 }), agenda.noteAll(many, { at: new Date(1) })])

    await hasRun([...many, new Set(['late'])])
    expect(await agenda.read()).toHaveLength(101)
    await expect.poll(() => taskKeys(host), EVENTUALLY).toEqual([])
  })

  it('wake a stopped actor, independently of its alarm', async () => {
    const { agenda, caller, hasRun } = await start()
    const at = Date.now() + HOUR
    await Promise.all([agenda.ring(at), agenda.note('task', { delay: 100 }), caller.stopActor('Agenda', 'a')])
    await hasRun(['task'])

    await agenda.note('later', { delay: HOUR })
    expect(await agenda.ring(0)).toBe(at)
    await hasRun(['task', 'alarm'])
  })

  it('can be replaced and canceled, also by a later instance', async () => {
    const { agenda, caller, hasRun, host } = await start()
    const keys = await agenda.noteAll(range(50), { delay: HOUR })
    await agenda.note('old', { key: 'k', delay: HOUR })
    await caller.stopActor('Agenda', 'a')

    await Promise.all([agenda.cancel(...keys), agenda.note('first', { key: 'k' }), agenda.note('new', { key: 'k' })])
    await hasRun(['new'])
    await expect.poll(() => taskKeys(host), EVENTUALLY).toEqual([])
  })

  it('keep one entry however often they are postponed', async () => {
    const { agenda, host } = await start()
    await agenda.note('first', { delay: HOUR })
    for (const i of range(20)) await agenda.note(i, { key: 'k', delay: 2 * HOUR + i })
    expect(await taskKeys(host)).toHaveLength(5)
  })

  it('are neither scheduled nor canceled by a method that throws', async () => {
    const { agenda, hasRun } = await start()
    const scheduled = agenda.note('kept', { key: 'k', delay: 50 })
    await expect(agenda.steps('note', 'k', 'throw')).rejects.toThrow('failed')
    await scheduled
    await hasRun(['kept'])
  })

  it('can schedule themselves under the same key', async () => {
    const { agenda, hasRun } = await start()
    await agenda.tick(3)
    await hasRun([3, 2, 1, 0])
  })

  it.each([
    { data: 'flaky', message: 'not yet' },
    { data: 'hang', message: 'turnTimeout' },
  ])(
    'are rolled back and retried after $message, without holding up others',
    { tags: ['long'] },
    async ({ data, message }) => {
      const { agenda, hasRun, logged } = await start({ turnTimeout: data === 'hang' ? 50 : HOUR })
      await agenda.noteAll([data, 'next'])

      await hasRun([data, 'next', data])
      expect(await agenda.read()).toEqual(['next', data])
      expect(logged).toEqual([expect.stringMatching(new RegExp(`Agenda:a: task note failed: .*${message}`))])
    },
  )

  it('cannot be called, or changed outside a turn', async () => {
    const { agenda, caller, ran } = await start()
    const untyped = caller.actor('Agenda', 'a') as unknown as Record<string, () => Promise<unknown>>
    for (const name of ['#note', 'task note', '(tasks)'])
      await expect(untyped[name]?.()).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })

    await agenda.noteInBackground()
    await expect.poll(() => ran, EVENTUALLY).toEqual(['ERR_UNSUPPORTED', 'inside'])
  })

  it('reject invalid options, and too much data', async () => {
    const { agenda, host } = await start({ node: { limits: { actorWriteBytes: 4096 } } })
    const invalid = [{ at: Number.NaN }, { delay: -1 }, { at: 1, delay: 1 }, { key: 'k'.repeat(513) }, { in: 1 }]
    for (const options of invalid) await expect(agenda.note(1, options)).rejects.toThrow(Object.keys(options).at(-1))

    await expect(agenda.note('x'.repeat(4096))).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    expect(await taskKeys(host)).toEqual([])
  })

  it('cannot be scheduled by a method that deletes the actor, in either order', async () => {
    const { agenda } = await start()
    await expect(agenda.steps('note', 'delete')).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    await expect(agenda.steps('delete', 'note')).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
  })

  it('are deleted with their actor, and do not start it again', async () => {
    const { agenda, agendaOn, caller, hasRun, host, starts } = await start()
    await agendaOn(caller, 'b').note('never', { delay: HOUR })
    await caller.stopActor('Agenda', 'b')
    await caller.deleteActor('Agenda', 'b')
    await agenda.noteAll(['delete', 'never'])

    await expect.poll(() => taskKeys(host), EVENTUALLY).toEqual([])
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(0)
    await hasRun(['delete'])
    expect(starts).toEqual(['b', 'a'])
  })

  it('wait for a class that defines them', { tags: ['long'] }, async () => {
    class Empty extends Actor {}
    const { Agenda, ran } = defineAgenda()
    const { agenda, host, logged } = await start()
    await Promise.all([agenda.note('kept', { delay: 3000 }), agenda.read()])
    await host.hostActors({ Agenda: Empty }, { replace: true })
    await expect.poll(() => logged[0], EVENTUALLY).toContain('the class defines no task note')

    await host.hostActors({ Agenda }, { replace: true })
    await expect.poll(() => ran, EVENTUALLY).toEqual(['kept'])
  })
})

describe('background tasks', () => {
  it('are retried with the same key and the next attempt number', async () => {
    const seen: unknown[] = []
    const { agenda, host } = await start({}, (_, { attempt, key }) => {
      if (seen.push([key, attempt]) === 1) throw new Error('not yet')
    })
    const key = await agenda.work(1)

    await expect.poll(() => taskKeys(host), EVENTUALLY).toEqual([])
    expect(seen).toEqual([
      [key, 1],
      [key, 2],
    ])
  })

  it('are reported as a problem while they keep failing', { tags: ['long'] }, async () => {
    const { agenda, host } = await start({}, (_, { attempt }) => attempt <= 3 && Promise.reject(new Error('down')))
    const problems = () => host.conditions.list().map(({ message }) => message)
    await agenda.work(1)

    await expect.poll(problems, EVENTUALLY).toEqual(['the task work of actor Agenda:a keeps failing'])
    await expect.poll(problems, EVENTUALLY).toEqual([])
  })

  it('are aborted when they are replaced, and their replacement waits for them', async () => {
    const { runs, started, work } = heldWork()
    const { agenda, hasRun, host } = await start({}, work)
    await agenda.work('old', { key: 'k' })
    await started(1)
    await Promise.all([agenda.work('new', { key: 'k' }), agenda.note('marker')])
    await hasRun(['marker'])
    expect(runs).toMatchObject([{ run: { signal: { aborted: true } } }])

    runs[0]?.end()
    await started(2)
    expect(runs[1]).toMatchObject({ data: 'new', run: { signal: { aborted: false } } })
    await agenda.cancel('k')
    runs[1]?.end()
    await expect.poll(() => taskKeys(host), EVENTUALLY).toEqual([])
  })

  it('wait for a free slot, without holding up foreground tasks', async () => {
    const { runs, started, work } = heldWork()
    const { agenda, hasRun } = await start({ node: { limits: { actorBackgroundTasks: 2 } } }, work)
    await Promise.all([...range(50).map((i) => agenda.work(i)), agenda.note('marker')])
    await hasRun(['marker'])
    await started(2)

    runs[1]?.end()
    await started(3)
    expect(runs.map(({ data }) => data)).toEqual([0, 1, 2])
  })

  it('fill all slots, however many there are', async () => {
    const { started, work } = heldWork()
    const { agenda } = await start({ node: { limits: { actorBackgroundTasks: 70 } } }, work)
    await Promise.all(range(80).map((i) => agenda.work(i)))
    await started(70)
  })

  it('run again if they return because their actor has stopped', async () => {
    const { runs, started, work } = heldWork()
    const { agenda, caller } = await start({}, work)
    await agenda.work(1)
    await started(1)
    runs[0]?.run.signal.addEventListener('abort', runs[0].end)

    await caller.stopActor('Agenda', 'a')
    await started(2)
  })

  it('start during a grace period until the earlier ones have finished, and then wait for the next host', async () => {
    const { runs, started, work } = heldWork()
    const { addHost, agenda, hasRun, host, logged } = await start({ gracePeriod: 60_000 }, work)
    await agenda.work('running')
    await started(1)
    await addHost()

    const leaving = host.leave()
    await agenda.work('meanwhile')
    await started(2)
    runs[0]?.end()
    await Promise.all([agenda.work('new'), agenda.note('marker')])
    await hasRun(['marker'])
    expect(runs).toMatchObject([{}, { run: { signal: { aborted: false } } }])

    runs[1]?.end()
    await leaving
    await started(3)
    expect([runs[2]?.data, logged]).toEqual(['new', []])
  })

  async function expectFailover(setup: Parameters<typeof startHosts>[1]): Promise<void> {
    const { runs, started, work } = heldWork()
    const { agenda, cluster, hasRun, hosts, named } = await start({ hosts: 2, ...setup }, work)
    await agenda.work('work')
    await started(1)
    const owner = named(await agenda.where())
    await agenda.noteAll(range(40), { delay: 300 })
    await cluster.stop(owner)

    await started(2)
    await hasRun(range(40))
    runs[1]?.end()
    await expect.poll(() => taskKeys(hosts.find((host) => host !== owner) as TsunagiNode), EVENTUALLY).toEqual([])
  }

  it('resume after a crash, without a call', { tags: ['long'] }, () => expectFailover({}))

  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'on a server', (server) => {
      it('resume after a crash, without a call', { tags: ['long'] }, () =>
        expectFailover({ store: FAST_LEASE, node: { stores: { engine: kind.engine(server().url) } } }),
      )
    })
  }
})

describe('the tasks of an actor without a host', () => {
  it('are listed, and run on request', async () => {
    const { Agenda, ran } = defineAgenda()
    const agenda = new Agenda('a')
    agenda.note('replaced', { key: 'k' })
    agenda.note('flaky', { key: 'k', at: 2 })
    agenda.note('first', { key: 'j', at: 1 })
    agenda.cancel(agenda.note('canceled'))
    expect(scheduledTasks(agenda)).toEqual([
      { name: 'note', key: 'j', data: 'first', at: 1 },
      { name: 'note', key: 'k', data: 'flaky', at: 2 },
    ])

    await expect(runTasks(agenda)).rejects.toThrow('not yet')
    agenda.tick(1)
    await runTasks(agenda)
    expect(ran).toEqual(['first', 'flaky', 'flaky', 1])
    expect(scheduledTasks(agenda)).toMatchObject([{ name: 'tick', data: 0 }])
  })

  it('get a copy of their data, which must be a value that can be sent', () => {
    class Money {}
    const agenda = new (defineAgenda().Agenda)('a')
    const data = { items: new Set([1]), price: new Money() }
    agenda.note(data)
    data.items.clear()

    expect(() => agenda.note(() => {})).toThrow('function')
    expect(scheduledTasks(agenda)[0]?.data).toStrictEqual({ items: new Set([1]), price: new Money() })
  })

  it('need a valid, unused name', () => {
    const agenda = new (defineAgenda().Agenda)('a')
    expect(() => defineTask(agenda, 'note', () => {})).toThrow('already has a task note')
    expect(() => defineTask(agenda, 'a:b', () => {})).toThrow('the name of a task')
    expect(() => defineTask({} as Actor, 'a', () => {})).toThrow('an actor')
  })
})
