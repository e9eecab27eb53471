// Operations that add jobs: `Queue`, `FlowProducer` and job schedulers.
import type { FlowJob, Job, JobNode, JobsOptions } from 'bullmq'
import fc from 'fast-check'
import { expect } from 'vitest'
import { type Application, HOUR_MS, type QueueScene, type Target } from './application.ts'
import { call, script } from './command.ts'
import * as differences from './differences.ts'
import * as input from './inputs.ts'

const newJob = { name: input.name, data: input.data, opts: input.jobOptions.map(differences.withoutHeldBackId) }
const parent = fc.record({ queue: input.queueIndex, job: input.target('active', 'waiting-children') })

function remember<T extends Job | undefined>(scene: QueueScene, job: T): T {
  if (job?.id !== undefined) scene.ids.push(job.id)
  return job
}

async function flowMemberId(scene: QueueScene, target: Target): Promise<string> {
  const id = await scene.id(target)
  return differences.isScheduledId(id) ? 'missing' : id
}

async function parentOption(application: Application, of: { queue: 0 | 1; job: Target }): Promise<JobsOptions> {
  const scene = application.scenes[of.queue]
  return { parent: { id: await flowMemberId(scene, of.job), queue: scene.queue.qualifiedName } }
}

/** @param adopted the ids that were reused so far. Undefined forbids reuse, where it could create a cycle */
async function toFlow(application: Application, shape: input.FlowShape, adopted?: Set<string>): Promise<FlowJob> {
  const scene = application.scenes[shape.queue]
  let jobId = application.unique('flow')
  if (adopted !== undefined && shape.adopt !== undefined && shape.children.length === 0) {
    const id = await flowMemberId(scene, shape.adopt)
    if (!adopted.has(id) && (await scene.queue.getJob(id)) !== undefined) jobId = id
    adopted.add(id)
  }

  const children: FlowJob[] = []
  for (const child of shape.children) children.push(await toFlow(application, child, adopted))
  scene.ids.push(jobId)
  return { name: 'step', queueName: scene.queue.name, opts: { ...shape.opts, jobId }, children }
}

function sortedTree(node: JobNode | undefined): unknown {
  const children = node?.children?.toSorted((a, b) => `${a?.job.id}`.localeCompare(`${b?.job.id}`))
  return { job: node?.job, children: children?.map(sortedTree) }
}

export const producing = [
  call('add', 60, newJob, async (scene, { name, data, opts }) =>
    remember(scene, await scene.queue.add(name, data, opts)),
  ),
  call('addBulk', 8, { jobs: fc.array(fc.record(newJob), { maxLength: 4 }) }, async (scene, { jobs }) =>
    (await scene.queue.addBulk(jobs)).map((job) => remember(scene, job)),
  ),
  call('add child', 10, { parent, opts: input.childOptions, inBulk: input.flag }, async (scene, args, application) => {
    const opts = { ...args.opts, ...(await parentOption(application, args.parent)) }
    if (!args.inBulk) return remember(scene, await scene.queue.add('child', {}, opts))

    const jobs = await scene.queue.addBulk([{ name: 'child', data: {}, opts }])
    differences.rejectMissingParent(jobs)
    return remember(scene, jobs[0])
  }),
  script('add invalid', 2, { opts: input.invalidOptions }, async ({ redis, tsunagi, servers }, queue, { opts }) => {
    for (const { scenes } of [redis, tsunagi]) await expect(scenes[queue].queue.add('bad', {}, opts)).rejects.toThrow()
    await differences.returnUnusedId(servers.redis, redis.scenes[queue])
  }),

  call('flow.add', 14, { shape: input.flowShape(2) }, async (_, { shape }, application) =>
    application.flows.add(await toFlow(application, shape, new Set())),
  ),
  call('flow.add under a job', 3, { shape: input.flowShape(1), parent }, async (_, args, application) => {
    const flow = await toFlow(application, args.shape)
    return application.flows.add({ ...flow, opts: { ...flow.opts, ...(await parentOption(application, args.parent)) } })
  }),
  call(
    'flow.addBulk',
    3,
    { shape: input.flowShape(1), jobId: input.oneOf<string>('x', 'y') },
    async (_, args, application) => {
      const [first, second] = [await toFlow(application, args.shape), await toFlow(application, args.shape)]
      return application.flows.addBulk([{ ...first, opts: { ...first.opts, jobId: args.jobId } }, second])
    },
  ),
  call('getFlow', 4, { job: input.target('waiting-children') }, async (scene, { job }, { flows, prefix }) => {
    const id = await scene.id(job)
    const maxChildren = differences.WHOLE_PAGE.count
    return sortedTree(await flows.getFlow({ id, queueName: scene.queue.name, prefix, maxChildren }))
  }),

  script(
    'upsertJobScheduler',
    12,
    { id: input.schedulerId, repeat: input.repeatOptions, data: input.data, opts: input.templateOptions },
    async (pair, queue, { id, repeat, data, opts }) => {
      if (repeat.pattern !== undefined && (await differences.hasRunEarly(pair.redis.scenes[queue], `${id}`))) return

      const dates = (['startDate', 'endDate'] as const).flatMap((field) => {
        const hours = repeat[field]
        return typeof hours === 'number' ? [[field, new Date(Date.now() + hours * HOUR_MS)]] : []
      })
      const options = { ...repeat, ...Object.fromEntries(dates) }
      await pair.compare(queue, async (scene) =>
        remember(scene, await scene.queue.upsertJobScheduler(id, options, { data, opts })),
      )
    },
  ),
  call('removeJobScheduler', 3, { id: input.schedulerId }, ({ queue }, { id }) => queue.removeJobScheduler(id)),
]
