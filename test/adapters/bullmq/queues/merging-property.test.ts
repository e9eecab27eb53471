/** @module-tag slow */
import { expect, it } from 'vitest'
import { Random } from '../../../support/random.ts'
import { seed } from '../../../support/seed.ts'
import { Side } from './partition.ts'

const RUNS = Number(process.env.TSUNAGI_MERGE_RUNS ?? 300)
const QUEUE = 'bull:mails'

/** Random application behavior, with a record of what the queues have acknowledged. Each job has a unique name. */
class Application {
  /** The id that each job was given, by name. */
  readonly added = new Map<string, string>()
  /** The jobs that have completed or were removed on request, on any side. */
  readonly done = new Set<string>()
  /** The children of each flow. */
  readonly flows = new Map<string, string[]>()
  readonly #random: Random
  #count = 0

  constructor(random: Random) {
    this.#random = random
  }

  run(side: Side, maxSteps: number): void {
    for (let left = this.#random.below(maxSteps + 1); left > 0; left--) this.#step(side)
  }

  /** Takes and completes a job. Returns its name, or undefined if none is ready. */
  work(side: Side): string | undefined {
    const id = side.take()
    return id ? this.#complete(side, id) : undefined
  }

  #step(side: Side): void {
    const random = this.#random
    const job = random.pick([...side.queues.get(QUEUE).jobs.values()].filter(({ name }) => name !== 'tick'))
    side.now += random.below(300)

    random.pick([
      () => this.#add(side),
      () => this.#add(side),
      () => this.#addFlow(side),
      () => this.work(side),
      () => this.work(side),
      () => side.take(),
      () => job?.place === 'active' && this.#complete(side, job.id),
      () => job?.place === 'active' && side.do('moveToDelayed', job.id, side.now, 200, 'token'),
      () => job && side.do('updateProgress', job.id, random.below(100)),
      () => job && side.do('addLog', job.id, `row ${++this.#count}`),
      () => job?.name.startsWith('job') && side.do('remove', job.id, false) === 1 && this.done.add(job.name),
      () => random.chance(0.3) && side.do('pause', random.chance(0.3)),
      () => random.chance(0.3) && side.upsertScheduler(random.pick([1000, 2000])),
      () => random.chance(0.3) && failOver(side),
    ])()
  }

  #add(side: Side): void {
    const random = this.#random
    const name = `job ${++this.#count}`
    const opts = random.pick([
      {},
      {},
      { delay: 500 },
      { priority: 2 },
      { jobId: `custom-${this.#count}` },
      { deduplication: { id: `key ${random.below(3)}` } },
    ])
    const data = JSON.stringify('x'.repeat(random.pick([1, 1, 2000])))

    const id = side.do('addJob', { name, data, opts, timestamp: side.now }, opts.jobId)
    if (side.nameOf(id) === name) this.added.set(name, id)
  }

  #addFlow(side: Side): void {
    const parent = `flow-${++this.#count}`
    const children = ['a', 'b'].map((suffix) => `${parent}-${suffix}`)
    side.addFlow(parent, children)

    this.flows.set(parent, children)
    for (const name of [parent, ...children]) this.added.set(name, name)
  }

  #complete(side: Side, id: string): string {
    const name = side.nameOf(id) as string
    const results = Object.keys(side.do('getChildren', id, 'processed')).sort()
    expect(results, `the inputs of ${name}`).toEqual((this.flows.get(name) ?? []).map((it) => `${QUEUE}:${it}`))

    side.do('finish', id, 'completed', '1', this.#random.chance(0.5), 'token', false)
    this.done.add(name)
    return name
  }
}

/** A failover within one side. The previous server has exited, but the other side may still be running. */
function failOver(side: Side): void {
  const { isContested } = side.queues.ids
  side.takeOver()
  side.queues.ids.isContested = isContested
}

/** Everything that a failover must preserve. */
function snapshot(side: Side): unknown {
  const { children, deduplications, lists, logs, meta, schedulers } = side.queues.get(QUEUE)
  const plain = {
    jobs: Object.values(lists).map((line) => line.slice()),
    children: [...children].map(([id, all]) => [id, [...all].sort()]).sort(),
    logs: [...logs].map(([id, { rows }]) => [id, rows]).sort(),
    deduplications: Object.fromEntries(deduplications),
    schedulers: Object.fromEntries(schedulers),
    meta,
  }
  return JSON.parse(JSON.stringify(plain))
}

function check(random: Random): void {
  const app = new Application(random)
  const isRelated = random.chance(0.75)
  const first = new Side()
  app.run(first, 30)
  const second = isRelated ? first.split() : new Side()
  const [winner, loser] = random.chance(0.5) ? [first, second] : [second, first]
  app.run(winner, 30)
  app.run(loser, 30)
  winner.now = Math.max(winner.now, loser.now)

  const jobsOf = (side: Side) => [...side.queues.get(QUEUE).jobs.values()].filter(({ name }) => name !== 'tick')
  const existing = new Set([...jobsOf(winner), ...jobsOf(loser)].map(({ name }) => name))
  const completed = [...jobsOf(winner), ...jobsOf(loser)].filter(({ place }) => place === 'completed')
  const hasScheduler = winner.do('getJobSchedulersCount') + loser.do('getJobSchedulersCount') > 0
  const changes = winner.changesOf(loser)

  // A crash can interrupt the merge, and the winner keeps serving while it merges.
  const workPerStep = random.pick([0, 0, 0.05, 0.5, 1])
  if (random.chance(0.5)) {
    for (const _ of winner.merging(changes)) if (random.chance(0.02)) break
    failOver(winner)
  }
  for (const _ of winner.merging(changes)) if (random.chance(workPerStep)) app.work(winner)

  const merged = snapshot(winner)
  failOver(winner)
  expect(snapshot(winner), 'the stored state').toEqual(merged)

  // Unrelated sides cannot tell which ids the other side gave to jobs that no longer exist.
  for (const [name, id] of app.added) {
    if (isRelated || existing.has(name)) expect([name, undefined], `the id ${id}`).toContain(winner.nameOf(id))
    if (isRelated && !app.done.has(name)) expect(winner.nameOf(id), `the id ${id}`).toBe(name)
  }

  winner.do('pause', false)
  winner.now += 60_000
  winner.as({ maxStalled: 10 }, 'moveStalledJobsToWait')
  const ran: string[] = []
  for (let name = app.work(winner); name !== undefined; name = app.work(winner)) ran.push(name)

  const jobRuns = ran.filter((name) => name !== 'tick')
  const queue = winner.queues.get(QUEUE)
  expect(
    [...app.added.keys()].filter((name) => !app.done.has(name)),
    'lost jobs',
  ).toEqual([])
  expect(
    completed.filter(({ name }) => ran.includes(name)),
    'completed jobs that ran again',
  ).toEqual([])
  expect(jobRuns, 'duplicates').toEqual([...new Set(jobRuns)])
  expect([queue.children.size > queue.jobs.size, queue.deduplications.size], 'leftovers').toEqual([false, 0])
  expect(winner.do('getCounts', ['waiting-children', 'active', 'delayed']), 'pending jobs').toEqual([
    0,
    0,
    hasScheduler ? 1 : 0,
  ])
}

it('a merge of two diverged sides runs every job, and no id resolves to another job', {
  timeout: 60_000 + RUNS * 100,
}, () => {
  for (let run = 0; run < RUNS; run++) {
    try {
      check(new Random(seed + run))
    } catch (error) {
      throw new Error(`failed with TSUNAGI_SEED=${seed + run}`, { cause: error })
    }
  }
})
