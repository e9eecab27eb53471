// What dashboards and maintenance scripts do: change, remove and inspect jobs and queues.
import type { FinishedStatus, JobType, Queue } from 'bullmq'
import fc from 'fast-check'
import { HOUR_MS, inHours, type QueueScene, STATES, type Target } from './application.ts'
import { call, script } from './command.ts'
import * as differences from './differences.ts'
import * as input from './inputs.ts'
import type { Pair, Step } from './pair.ts'

const { flag, oneOf, range, target } = input
const job = target()
const finished = oneOf<FinishedStatus>('failed', 'completed')
const count = oneOf<number>(undefined, 1, 2, '2')

/** Applications often keep automatic ids in integer columns. */
async function idOf(scene: QueueScene, args: { job: Target; asNumber: boolean }): Promise<string> {
  const id = await scene.id(args.job)
  return (args.asNumber && /^\d+$/.test(id) ? Number(id) : id) as string
}
const byId = { job, asNumber: flag }

async function removeTree(pair: Pair, queue: 0 | 1, step: Step): Promise<void> {
  await pair.compareEvents()
  await pair.compare(queue, step)
  await pair.compareEvents('any')
}

const SETTINGS = {
  pause: (queue) => queue.pause(),
  resume: (queue) => queue.resume(),
  'concurrency 2': (queue) => queue.setGlobalConcurrency(2),
  'concurrency "3"': (queue) => queue.setGlobalConcurrency('3' as never),
  'concurrency 0': (queue) => queue.setGlobalConcurrency(0),
  'concurrency Infinity': (queue) => queue.setGlobalConcurrency(Number.POSITIVE_INFINITY),
  'global rate limit': (queue) => queue.setGlobalRateLimit(2, HOUR_MS),
  rateLimit: (queue) => differences.limitAllWorkers(queue).then(() => queue.rateLimit(HOUR_MS)),
  'rateLimit as a string': (queue) =>
    differences.limitAllWorkers(queue).then(() => queue.rateLimit(`${HOUR_MS}` as never)),
} satisfies Record<string, (queue: Queue) => Promise<unknown>>

const changing = [
  call('updateData', 4, { job, data: input.data }, async (scene, args) =>
    (await scene.job(args.job)).updateData(args.data),
  ),
  call('updateProgress', 2, { job, progress: input.progress }, async (scene, args) =>
    (await scene.job(args.job)).updateProgress(args.progress),
  ),
  call('updateJobProgress', 2, { ...byId, progress: input.progress }, async (scene, args) =>
    scene.queue.updateJobProgress(await idOf(scene, args), args.progress),
  ),
  call('log', 6, { job, row: input.text }, async (scene, args) => (await scene.job(args.job)).log(args.row)),
  call('addJobLog', 4, { ...byId, keep: count }, async (scene, args) =>
    scene.queue.addJobLog(await idOf(scene, args), `at ${Date.now()}`, args.keep),
  ),
  call('clearLogs', 2, { job, keep: count }, async (scene, args) => (await scene.job(args.job)).clearLogs(args.keep)),
  call(
    'changeDelay',
    4,
    { job: target('delayed'), delay: fc.oneof(input.duration, oneOf<number>(0, -5)) },
    async (scene, args) => (await scene.job(args.job)).changeDelay(args.delay),
  ),
  script(
    'changePriority',
    5,
    { job, priority: oneOf<number>(1, 2, 0, '2', undefined), lifo: flag },
    async (pair, queue, args) => {
      const { priority, lifo } = args
      if (lifo && (await differences.wouldTieAtFront(pair.servers.redis, pair.redis.scenes[queue], priority ?? 0)))
        return
      await pair.compare(queue, async (scene) => (await scene.job(args.job)).changePriority({ priority, lifo }))
    },
  ),
  call('promote', 5, { job: target('delayed') }, async (scene, args) => (await scene.job(args.job)).promote()),
  call('promoteJobs', 2, { count }, ({ queue }, args) => queue.promoteJobs(args)),
  call('retry', 10, { job: target('failed', 'completed'), reset: flag }, async (scene, args) => {
    const found = await scene.job(args.job)
    const state = args.job.state === 'completed' ? 'completed' : 'failed'
    return found.retry(state, { resetAttemptsMade: args.reset, resetAttemptsStarted: args.reset })
  }),
  call('retryJobs', 3, { state: finished, count, hoursAgo: oneOf<number>(0, 1) }, ({ queue }, { hoursAgo, ...opts }) =>
    queue.retryJobs({ ...opts, timestamp: Date.now() - hoursAgo * HOUR_MS }),
  ),
  call('configure', 6, { setting: oneOf<keyof typeof SETTINGS>(...Object.keys(SETTINGS)) }, ({ queue }, { setting }) =>
    SETTINGS[setting](queue),
  ),
  call('remove limits', 10, {}, async ({ queue }) => [
    await queue.resume(),
    await queue.removeGlobalConcurrency(),
    await queue.removeGlobalRateLimit(),
    await queue.removeRateLimitKey(),
  ]),
  call('publishEvent', 2, { value: input.text }, ({ producer }, { value }) =>
    producer.publishEvent({ eventName: 'custom', value }, 10_000),
  ),
]

const removing = [
  script('queue.remove', 5, { ...byId, removeChildren: flag }, (pair, queue, args) =>
    removeTree(pair, queue, async (scene) => scene.queue.remove(await idOf(scene, args), args)),
  ),
  script('job.remove', 4, { job }, (pair, queue, args) =>
    removeTree(pair, queue, async (scene) => (await scene.job(args.job)).remove()),
  ),
  script('removeUnprocessedChildren', 3, { job: target('waiting-children', 'active') }, (pair, queue, args) =>
    removeTree(pair, queue, async (scene) => (await scene.job(args.job)).removeUnprocessedChildren()),
  ),
  call('removeChildDependency', 4, { job }, async (scene, args) => (await scene.job(args.job)).removeChildDependency()),
  call('job.removeDeduplicationKey', 2, { job }, async (scene, args) =>
    (await scene.job(args.job)).removeDeduplicationKey(),
  ),
  call('removeDeduplicationKey', 2, { id: input.deduplicationId }, ({ queue }, { id }) =>
    queue.removeDeduplicationKey(id),
  ),
  call(
    'clean',
    8,
    {
      grace: oneOf<number>(0, 5, HOUR_MS, `${HOUR_MS}`),
      limit: oneOf<number>(0, 1, 2, '2', Number.POSITIVE_INFINITY),
      state: oneOf<'wait'>('completed', 'failed', 'wait', 'waiting', 'active', 'paused', 'prioritized', 'delayed'),
    },
    ({ queue }, { grace, limit, state }) => queue.clean(grace, limit, state),
  ),
  script('drain', 2, { delayed: flag }, async (pair, queue, { delayed }) => {
    if (await differences.hasWaitingScheduledJob(pair.redis.scenes[queue])) return
    await pair.compare(queue, (scene) => scene.queue.drain(delayed))
  }),
  script('obliterate', 2, { force: flag, count: oneOf<number>(1_000, 2) }, async (pair, queue, args) => {
    const scene = pair.redis.scenes[queue]
    if (await differences.hasWaitingParents(scene)) return

    await pair.compareEvents()
    await pair.compare(queue, (it) => it.queue.obliterate(args).catch(differences.withoutCode))
    if (await scene.queue.isPaused()) return

    await differences.removeLeftovers(pair.servers.redis, scene)
    for (const { scenes } of [pair.redis, pair.tsunagi]) {
      const { queue: emptied } = scenes[queue]
      await emptied.getBackend().setQueueMeta(emptied.metaValues)
      // Readers race with the deletion of the `paused` event.
      await scenes[queue].takeEvents()
    }
  }),
  script('trimEvents', 1, {}, async (pair, queue) => {
    await pair.compareEvents()
    await pair.compare(queue, async (scene) => typeof (await scene.queue.trimEvents(5)))
  }),
  call('removeDeprecatedPriorityKey', 1, {}, ({ queue }) => queue.removeDeprecatedPriorityKey()),
  script('removeOrphanedJobs', 1, {}, async (pair, queue) => {
    if (await differences.hasFailureMetrics(pair.redis.scenes[queue])) return
    await pair.compare(queue, (scene) => scene.queue.removeOrphanedJobs())
  }),
]

const types = fc.subarray<JobType>([...STATES.filter((it) => it !== 'waiting-children'), 'paused' as JobType], {
  minLength: 1,
})

const reading = [
  call('getJob', 4, byId, async (scene, args) => {
    const id = await idOf(scene, args)
    return Promise.all([scene.queue.getJob(id), scene.queue.getJobState(id)])
  }),
  call('job state', 2, { job }, async (scene, args) => {
    const it = await scene.job(args.job)
    const checks = [
      it.isWaiting(),
      it.isActive(),
      it.isDelayed(),
      it.isCompleted(),
      it.isFailed(),
      it.isWaitingChildren(),
    ]
    return Promise.all([it.getState(), ...checks])
  }),
  call('waitUntilFinished', 2, { job: target('completed', 'failed') }, async (scene, args) => {
    const found = await scene.job(args.job)
    const isSettled = ['completed', 'failed', 'unknown'].includes(await found.getState())
    // An event of an earlier attempt that is still in transit would settle the wait on one side only.
    await scene.catchUp()
    return isSettled && found.waitUntilFinished(scene.events)
  }),
  call('getJobs', 4, { types, range, asc: flag, reversed: flag }, ({ queue }, args) =>
    queue.getJobs(args.reversed ? args.types.toReversed() : args.types, ...args.range, args.asc),
  ),
  call(
    'getJobLogs',
    3,
    { ...byId, range: range.filter(([start]) => typeof start === 'number'), asc: flag },
    async (scene, args) => scene.queue.getJobLogs(await idOf(scene, args), ...args.range, args.asc),
  ),
  call('children', 4, { job: target('waiting-children', 'active') }, async (scene, args) => {
    const found = await scene.job(args.job)
    const page = differences.WHOLE_PAGE
    const { processed, unprocessed = [] } = await found.getDependencies({ processed: page, unprocessed: page })
    const pages = (['processed', 'pending'] as const).map(async (type) => {
      const { items, jobs, total } = await scene.queue.getDependencies(found.id as string, type, 0, -1)
      return [differences.inAnyOrder(items), jobs.flatMap(({ name }) => name ?? []).sort(), total]
    })
    const counts = [found.getDependenciesCount(), found.getDependenciesCount({ failed: true })]
    const values = [found.getChildrenValues(), found.getIgnoredChildrenFailures()]
    return [processed, unprocessed.sort(), await Promise.all([...pages, ...counts, ...values])]
  }),
  call('counts', 3, {}, ({ queue }) =>
    Promise.all([
      queue.count(),
      queue.getJobCounts('wait', 'paused' as JobType, 'repeat'),
      queue.getDelayedCount(Date.now() + HOUR_MS),
      queue.getCountsPerPriority([0, 1, '2' as never]),
      queue.exportPrometheusMetrics(),
    ]),
  ),
  call('limits', 4, { max: count }, ({ queue }, { max }) =>
    Promise.all([
      queue.getRateLimitTtl(max).then(inHours),
      queue.getGlobalConcurrency(),
      queue.getGlobalRateLimit(),
      queue.isPaused(),
      queue.isMaxed(),
    ]),
  ),
  call('schedulers', 3, { id: input.schedulerId, range, asc: flag }, ({ queue }, args) =>
    Promise.all([
      queue.getJobScheduler(args.id),
      queue.getJobSchedulers(...args.range, args.asc),
      queue.getJobSchedulersCount(),
    ]),
  ),
  call('getMetrics', 2, { type: finished, range }, ({ queue }, args) => queue.getMetrics(args.type, ...args.range)),
  call('getDeduplicationJobId', 3, { id: input.deduplicationId }, ({ queue }, { id }) =>
    queue.getDeduplicationJobId(id),
  ),
  // Redis notices a closed connection a little later, so the worker of `run a worker` may still be listed.
  call('clients', 1, {}, async ({ queue }) => {
    const clients = [...(await queue.getWorkers()), ...(await queue.getQueueEvents())]
    return [...new Set(clients.map(({ rawname }) => rawname))].sort()
  }),
]

export const managing = [...changing, ...removing, ...reading]
