/** @module-tag slow */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { ActorRecord } from '../../../src/actors/records/record.ts'
import { TaskStore } from '../../../src/actors/tasks/task-store.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, defineTask } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { EVENTUALLY, liveActors, range, startHosts } from '../hosts.ts'
import { startObservedHost } from '../observed-host.ts'
import { type Body, type Controls, definePuppet, start } from '../puppet.ts'

afterEach(() => void vi.restoreAllMocks())

describe('foreground tasks', () => {
  it('let a task that one of them schedules for an earlier time go first', async () => {
    const { call, pass, ran } = await start()
    await call((actor) => {
      actor.foreground(() => actor.foreground(() => ran.push(2), { at: 2 }), { at: 1 })
      actor.foreground(() => ran.push(3), { at: 3 })
    })
    await pass(2000)
    expect(ran).toEqual([2, 3])
  })

  it('do not run if they are canceled while their turn waits', async () => {
    const { call, pass, ran, sleep } = await start()
    await call((actor) => actor.foreground(() => ran.push('canceled'), { key: 'k', delay: 1000 }))
    await call((actor) => sleep(3000).then(() => void actor.cancel('k')))
    await pass(2000)
    expect(ran).toEqual([])
  })

  it('share the time with calls, however many of either wait', async () => {
    const { call, pass, passUntil, ran, send, sleep } = await start()
    await call((actor) => {
      for (const _ of range(200)) actor.foreground(() => ran.push('quick'), { delay: 1000 })
      for (const _ of range(10)) actor.foreground(() => sleep(500).then(() => ran.push('slow')), { delay: 1000 })
    })
    await passUntil(Promise.all(range(80).map(() => send(() => sleep(50).then(() => ran.push('call'))))))
    const slow = ran.filter((each) => each === 'slow').length

    expect(ran.filter((each) => each === 'quick')).toHaveLength(200)
    expect(slow).toBeGreaterThan(1)
    expect(slow).toBeLessThan(8)
    await pass(6000)
  })

  it('run at once if they are scheduled for a time before 1970', async () => {
    const { call, pass, ran } = await start()
    await call((actor) => {
      for (const at of [1.5, -1, -1e15]) actor.foreground(() => ran.push(Math.sign(at)), { at })
    })
    await pass(1000)
    expect(ran).toEqual([-1, -1, 1])
  })

  it('are retried after twice as long each time', async () => {
    const { call, clock, passUntil } = await start()
    const [times, done] = [[] as number[], deferred()]
    await call((actor) =>
      actor.foreground(() => {
        if (times.push(clock.now()) < 4) throw new Error('not yet')
        done.resolve()
      }),
    )
    await passUntil(done.promise)
    expect(times.slice(1).map((time, i) => Math.floor((time - (times[i] as number)) / 1000))).toEqual([1, 2, 4])
  })
})

describe.for(['foreground', 'background'] as const)('a keyed %s task that onStart schedules', (kind) => {
  /** Records which start has scheduled each run. */
  async function startWith(body: Body = () => {}, prepare = (_actor: Controls, _start: number) => {}) {
    let starts = 0
    const host = await start({ idleTimeout: 200 }, {}, (actor) => {
      const number = ++starts
      prepare(actor, number)
      actor[kind]((self, run) => host.ran.push(number) && body(self, run), { key: 'k', delay: 10_000 })
    })
    await host.call(() => {})
    return host
  }

  it('runs when it wakes the actor, and then its replacement does', async () => {
    const { logged, pass, ran } = await startWith()
    await pass(28_000)
    expect([ran, logged]).toEqual([[1, 2], []])
  })

  it('is replaced by a start before it is due', async () => {
    const { call, pass, ran } = await startWith()
    await pass(6000)
    await call(() => {})
    await pass(14_000)
    expect(ran).toEqual([2])
  })

  it('does not run if onStart cancels it first', async () => {
    const { pass, ran } = await startWith(undefined, (actor, number) => number === 2 && actor.cancel('k'))
    await pass(28_000)
    expect(ran).toEqual([2])
  })

  it.for([
    ['cancels its key', (actor: Controls) => actor.cancel('k')],
    ['deletes the actor', (actor: Controls) => actor.remove()],
  ] as const)('has no replacement if its run %s', async ([, end]) => {
    const { pass, ran } = await startWith((actor) =>
      kind === 'foreground' ? end(actor) : actor.exclusive(() => end(actor)),
    )
    await pass(28_000)
    expect(ran).toEqual([1])
  })
})

describe('background tasks', () => {
  it("are not a part of a class's first turn that returns a promise", async () => {
    const { call, pass, ran, sleep } = await start()
    await call((actor) => actor.background(() => ran.push('task'), { delay: 1000 }))
    await expect(call(() => sleep(3000).then(() => Promise.reject(new Error('declined'))))).rejects.toThrow('declined')
    await pass(1000)
    expect(ran).toEqual(['task'])
  })

  it('keep their changes if such a turn fails meanwhile', async () => {
    const { call, node, pass, sleep } = await start()
    await call((actor) => {
      actor.foreground(() => {}, { delay: 3_600_000 })
      actor.background(() => sleep(1500).then(actor.remove))
    })
    await expect(call(() => sleep(3000).then(() => Promise.reject(new Error('declined'))))).rejects.toThrow('declined')
    await pass(1000)
    expect(liveActors(node)).toBe(0)
  })

  it('see an aborted signal in the first turn after their cancellation', async () => {
    const { call, pass, ran, sleep } = await start()
    const work: Body = (actor, { signal }) => sleep(1500).then(() => actor.exclusive(() => ran.push(signal.aborted)))
    await call((actor) => actor.background(work, { key: 'k' }))
    await call((actor) => sleep(3000).then(() => void actor.cancel('k')))
    await pass(1000)
    expect(ran).toEqual([true])
  })

  it.for(['return', 'throw'])('finish a run that reschedules itself, and then may %s', async (end) => {
    const { call, logged, pass, ran, sleep } = await start()
    const repeat: Body = async (actor, { signal }) => {
      await sleep(10)
      await actor.exclusive(() => actor.background(() => ran.push('next'), { key: 'k' }))
      await sleep(500)
      ran.push(signal.aborted ? 'aborted' : 'finished')
      if (end === 'throw') throw new Error('invalid key')
    }
    await call((actor) => actor.background(repeat, { key: 'k' }))
    await pass(4000)
    expect(ran).toEqual(['finished', 'next'])
    expect(logged).toEqual(end === 'throw' ? [expect.stringContaining('invalid key')] : [])
  })

  it('can be canceled after rescheduling themselves, and then log errors other than the abort', async () => {
    const { call, logged, pass, ran, sleep } = await start()
    await call((actor) => {
      for (const key of ['honors', 'fails']) {
        const repeat: Body = async (_, { signal }) => {
          await actor.exclusive(() => actor.background(() => ran.push('next'), { key }))
          await sleep(3000)
          ran.push(signal.aborted)
          throw key === 'honors' ? signal.reason : new Error('invalid key')
        }
        actor.background(repeat, { key })
      }
    })
    await pass(1000)
    await call((actor) => void ['honors', 'fails'].map(actor.cancel))
    await pass(4000)
    expect([ran, logged]).toEqual([[true, true], [expect.stringContaining('invalid key')]])
  })

  it.for([
    ['replaced', 'retry'],
    ['replaced', 'cancel'],
    ['replaced', 'listener'],
    ['replaced', 'deletion'],
    ['canceled', 'deletion'],
    ['canceled', 'retry'],
  ])('that were %s cannot change their task through a %s, but can change others', async ([event, reaction]) => {
    const { call, logged, pass, ran, sleep } = await start()
    const outdated: Body = async (actor, { signal }) => {
      const react = () =>
        actor.exclusive(() => {
          if (reaction === 'cancel') actor.cancel('k')
          else if (reaction === 'deletion') actor.remove()
          else actor.background(() => ran.push('retry'), { key: 'k' })
          actor.foreground(() => ran.push('other name'), { key: 'k' })
          actor.background(() => ran.push('other key'))
        })
      if (reaction === 'listener') signal.addEventListener('abort', react)
      await sleep(3000)
      if (reaction !== 'listener') await react()
    }
    await call((actor) => actor.background(outdated, { key: 'k' }))
    await pass(1000)
    await call(
      (actor) =>
        void (event === 'canceled' ? actor.cancel('k') : actor.background(() => ran.push('new'), { key: 'k' })),
    )
    await pass(4000)
    expect(ran.toSorted()).toEqual([...(event === 'canceled' ? [] : ['new']), 'other key', 'other name'])
    if (reaction === 'retry') expect(logged).toEqual([expect.stringContaining('has no effect')])
  })

  it('do not fill the queue for calls with their exclusive functions', async () => {
    const { call, pass, sleep } = await start({ queue: 2 })
    await call((actor) => void range(8).map(() => actor.background(() => actor.exclusive(() => sleep(500)))))
    await pass(1000)
    expect(await call(() => 'answered')).toBe('answered')
  })

  it('leave timers behind that can schedule their task, even if they were replaced', async () => {
    const { call, pass, ran, sleep } = await start()
    const connect: Body = (actor) => {
      void sleep(5000).then(() => actor.exclusive(() => actor.background(() => ran.push('again'), { key: 'k' })))
      return sleep(3000)
    }
    await call((actor) => actor.background(connect, { key: 'k' }))
    await pass(1000)
    await call((actor) => actor.background(() => ran.push('new'), { key: 'k' }))
    await pass(6000)
    expect(ran).toEqual(['new', 'again'])
  })

  it('can schedule their task again after replacing and canceling it themselves', async () => {
    const { call, pass, ran } = await start()
    const fickle: Body = async (actor) => {
      await actor.exclusive(() => actor.background(() => ran.push('first'), { key: 'k' }))
      await actor.exclusive(() => actor.cancel('k'))
      await actor.exclusive(() => actor.background(() => ran.push('last'), { key: 'k' }))
    }
    await call((actor) => actor.background(fickle, { key: 'k' }))
    await pass(3000)
    expect(ran).toEqual(['last'])
  })

  it('do not delete their replacement if they return right after it was scheduled', async () => {
    const { call, pass, ran } = await start()
    const end = deferred()
    await call((actor) => actor.background(() => end.promise, { key: 'k' }))
    await pass(1000)
    await call((actor) => {
      actor.background(() => ran.push('new'), { key: 'k' })
      end.resolve()
    })
    await pass(1000)
    expect(ran).toEqual(['new'])
  })

  it.for([10, 1])(
    'are not finished before the deletion that they have queued, in a mailbox for %i',
    async (actorMailbox) => {
      const { call, node, pass, passUntil, send, sleep } = await start({}, { limits: { actorMailbox } })
      const finish = vi.spyOn(TaskStore.prototype, 'finish')
      await call((actor) => actor.background(() => sleep(1000).then(actor.remove)))
      const slow = send(() => sleep(4000))
      await pass(3000)
      expect(finish).not.toHaveBeenCalled()

      await passUntil(slow)
      await pass(1000)
      expect(liveActors(node)).toBe(0)
    },
  )

  it('do not overfill a commit if they fail together', async () => {
    const [attempts, fail] = [[] as number[], deferred()]
    class Upload extends Actor {
      readonly #send = defineTask(
        this,
        'send',
        (_: Buffer, { attempt }) => attempts.push(attempt) && attempt === 1 && fail.promise,
        { background: true },
      )
      add(): void {
        for (const _ of range(4)) this.#send.schedule(Buffer.alloc(1_100_000))
      }
    }
    const clock = new FakeClock()
    const { node, pass, passUntil } = await startObservedHost({ Upload }, {}, { clock })
    await passUntil(node.actor<Upload>('Upload', 'a').add())
    await pass(1000)
    const commits = vi.spyOn(ActorRecord.prototype, 'takeWrites')
    fail.reject(new Error('down'))
    await pass(4000)

    expect(attempts).toEqual([1, 1, 1, 1, 2, 2, 2, 2])
    expect(Math.max(...commits.mock.results.map(({ value }) => value?.bytes ?? 0))).toBeLessThan(2_000_000)
  })
})

describe('tasks and several hosts', () => {
  async function startSeveral(setup: Parameters<typeof startHosts>[1]) {
    const { Puppet, register } = definePuppet()
    const logged: string[] = []
    const logger = createLogger((_, data, message) => ('actor' in data || 'cutShort' in data) && logged.push(message))
    const hosts = await startHosts({ Puppet }, { ...setup, node: { logger } })
    const call = (body: Body, id = 'a') =>
      hosts.caller.actor<InstanceType<typeof Puppet>>('Puppet', id).run(register(body))
    return { ...hosts, call, logged }
  }

  it('start during a grace period if running work may be waiting for them', async () => {
    const { addHost, call, host, logged } = await startSeveral({ gracePeriod: 60_000 })
    const [started, proceed, child] = [deferred(), deferred(), deferred<string>()]
    const parent: Body = async (actor) => {
      started.resolve()
      await proceed.promise
      await actor.exclusive(() => actor.background(() => child.resolve(actor.host())))
      await child.promise
    }
    await call((actor) => actor.background(parent))
    await started.promise
    const next = await addHost()
    const leaving = host.leave()
    await expect
      .poll(() => Promise.all(range(8).map((i) => call((actor) => actor.host(), `${i}`))), EVENTUALLY)
      .toEqual(range(8).map(() => next.name))

    proceed.resolve()
    await leaving
    expect([await child.promise, logged]).toEqual([host.name, []])
  })

  it("move to the next host while another actor's work delays the handover", async () => {
    const { addHost, call, host } = await startSeveral({ gracePeriod: 60_000 })
    const [finish, proceed, entered, ranOn] = [deferred(), deferred(), deferred(), deferred<string>()]
    await call((actor) => actor.inBackground(() => finish.promise), 'other')
    const scheduling = call((actor) => {
      entered.resolve()
      return proceed.promise.then(() => actor.background((again) => ranOn.resolve(again.host())))
    })
    await entered.promise
    const next = await addHost()
    const leaving = host.leave()
    await expect
      .poll(() => Promise.all(range(8).map((i) => call((actor) => actor.host(), `${i}`))), EVENTUALLY)
      .toEqual(range(8).map(() => next.name))

    proceed.resolve()
    await scheduling
    await expect.poll(() => liveActors(host), EVENTUALLY).toBe(1)
    finish.resolve()
    await leaving
    expect(await ranOn.promise).toBe(next.name)
  })
})
