// Operations of workers, which are driven by hand so that both sides make the same calls.
import { DelayedError, type Job, UnrecoverableError, WaitingChildrenError, WaitingError, Worker } from 'bullmq'
import { HOUR_MS, inHours, LOCK_HOURS, type Processor, type QueueScene, WORKERS } from './application.ts'
import { call, script, type WeightedCommand } from './command.ts'
import * as differences from './differences.ts'
import * as input from './inputs.ts'
import type { Pair } from './pair.ts'

const worker = input.oneOf<number>(0, 0, ...Array.from({ length: WORKERS }, (_, i) => i))
/** How a manual call identifies itself. */
const token = input.oneOf<'own' | 'wrong'>('own', 'own', 'own', 'wrong')

const PROCESSORS = {
  return: async ({ id }) => ({ id }),
  'return nothing': async () => {},
  'return null': async () => null,
  throw: () => Promise.reject(new Error('failed')),
  'throw an object': () => Promise.reject({ code: 5 }),
  'throw a broken string': () => Promise.reject(new Error('😀'.slice(0, 1))),
  'throw unrecoverable': () => Promise.reject(new UnrecoverableError('fatal')),
  async delay(job, token) {
    await job.moveToDelayed(Date.now() + HOUR_MS, token)
    throw new DelayedError()
  },
  async 'wait for children'(job, token) {
    if (await job.moveToWaitingChildren(token as string)) throw new WaitingChildrenError()
  },
  async requeue(job, token) {
    await job.moveToWait(token)
    throw new WaitingError()
  },
  'rate limit': () => Promise.reject(Worker.RateLimitError()),
} satisfies Record<string, Processor>

type Outcome = keyof typeof PROCESSORS
const outcome = input.oneOf<Outcome>(
  'return',
  'return',
  'return',
  'throw',
  'throw',
  'throw',
  ...Object.keys(PROCESSORS),
)

/** Returns a job that a worker has taken. Unless `isStale` is set, it is one that is still active. */
async function heldJob(scene: QueueScene, index: number, isStale = false) {
  const ids = isStale ? [...scene.held.keys()] : await scene.queue.getRanges(['active'], 0, -1)
  return scene.held.get(ids[index % ids.length] ?? '')
}

async function wouldTie({ servers, redis }: Pair, queue: 0 | 1, job: Job | undefined): Promise<boolean> {
  const scene = redis.scenes[queue]
  const priority = (await scene.queue.getJob(job?.id ?? ''))?.priority ?? 0
  return await differences.wouldTieAtFront(servers.redis, scene, priority)
}

/** A call that manual processing makes on a job, possibly after the job has been lost. */
function manual(title: string, weight: number, run: (job: Job, token: string) => Promise<unknown>): WeightedCommand {
  const isStale = input.oneOf<boolean>(false, false, true)
  return script(title, weight, { index: input.index, isStale, token }, async (pair, queue, args) => {
    const expected = await heldJob(pair.redis.scenes[queue], args.index, args.isStale)
    if (expected === undefined || (title === 'moveToWait' && (await wouldTie(pair, queue, expected.job)))) return
    if (await differences.wouldReachLaterJob(pair.redis.scenes[queue], expected.job)) return

    await pair.compare(queue, async (scene) => {
      const job = scene.held.get(expected.job.id as string)?.job as Job
      return [await run(job, args.token === 'own' ? (job.token as string) : 'wrong'), job]
    })
    if (title.endsWith('without a token')) await differences.releaseLeftoverLock(pair.servers.redis, expected.job)
  })
}

export const working = [
  call('getNextJob', 70, { worker }, (scene, args, application) =>
    (scene.workers[args.worker] as Worker).getNextJob(application.unique('token'), { block: false }),
  ),
  script('process', 80, { index: input.index, outcome, fetchNext: input.flag }, async (pair, queue, args) => {
    const expected = await heldJob(pair.redis.scenes[queue], args.index)
    const isRequeued = args.outcome === 'requeue' || args.outcome === 'rate limit'
    if (expected === undefined || (isRequeued && (await wouldTie(pair, queue, expected.job)))) return

    await pair.compare(queue, async (scene) => {
      const { job, worker } = scene.held.get(expected.job.id as string) as typeof expected
      const errors: Error[] = []
      const onError = (error: Error): void => void errors.push(error)
      scene.processor = PROCESSORS[args.outcome]
      worker.on('error', onError)
      const next = await worker.processJob(job, job.token as string, () => args.fetchNext)
      worker.off('error', onError)
      return { job, next, errors }
    })
  }),
  script('run a worker', 3, { worker, failEvery: input.oneOf<number>(100, 2, 1) }, (pair, queue, args) =>
    pair.compareInTurn(queue, (scene) => {
      let runs = 0
      return scene.runWorker(args.worker, (job) => PROCESSORS[++runs % args.failEvery === 0 ? 'throw' : 'return'](job))
    }),
  ),
  manual('moveToCompleted', 5, (job, token) => job.moveToCompleted('done', token, false)),
  manual('moveToFailed', 5, (job, token) => job.moveToFailed(new Error('no'), token, false)),
  manual('moveToDelayed', 2, (job, token) => job.moveToDelayed(Date.now() - 1, token)),
  manual('moveToDelayed without a token', 2, (job) => job.moveToDelayed(Date.now() + HOUR_MS)),
  manual('moveToWait', 2, (job, token) => job.moveToWait(token).then(inHours)),
  manual('moveToWaitingChildren', 3, (job, token) => job.moveToWaitingChildren(token)),
  manual('moveToWaitingChildren for one child', 2, async (job, token) => {
    const [key = 'no:such:child'] = (await job.getDependencies()).unprocessed?.sort() ?? []
    const cut = key.lastIndexOf(':')
    return job.moveToWaitingChildren(token, { child: { queue: key.slice(0, cut), id: key.slice(cut + 1) } })
  }),
  manual('extendLock', 3, (job, token) => job.extendLock(token, 1_000 * LOCK_HOURS * HOUR_MS)),
  call('extendJobLocks', 2, { worker }, (scene, args) => {
    const jobs = [...scene.held.values()].map(({ job }) => job)
    const [ids, tokens] = [jobs.map(({ id }) => id as string), jobs.map(({ token }) => token as string)]
    return (scene.workers[args.worker] as Worker).extendJobLocks(ids, tokens, LOCK_HOURS * HOUR_MS)
  }),
  script('stall', 4, { worker }, async (pair, _, args) => {
    const check = async (scene: QueueScene): Promise<void> =>
      void (await (scene.workers[args.worker] as Worker).getBackend().moveStalledJobsToWait())

    await pair.advance(LOCK_HOURS)
    for (const scene of pair.tsunagi.scenes) await check(scene)
    for (const scene of pair.redis.scenes) {
      await differences.checkStalledOnRedis(pair.servers.redis, scene, () => check(scene))
    }
  }),
]
