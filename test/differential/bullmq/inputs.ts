// The values that applications pass, including those that BullMQ's types forbid.
import type { JobsOptions, RepeatOptions } from 'bullmq'
import fc from 'fast-check'
import { HOUR_MS, STATES, type Target } from './application.ts'

/** One of `values`, typed as whatever the API expects. The first one is the simplest, for shrinking. */
export function oneOf<T>(...values: unknown[]): fc.Arbitrary<T> {
  return fc.constantFrom(...values) as fc.Arbitrary<T>
}

/** An object that has each field with a probability of one in `odds`. */
function sparse<T>(odds: number, fields: Record<string, fc.Arbitrary<unknown>>): fc.Arbitrary<T> {
  const entries = Object.entries(fields).map(([name, value]) =>
    fc.oneof(
      { weight: odds - 1, arbitrary: fc.constant([]) },
      { weight: 1, arbitrary: value.map((it) => [[name, it]]) },
    ),
  )
  return fc.tuple(...entries).map((all) => Object.fromEntries(all.flat()) as T)
}

export const index = fc.nat(30)
export const flag = fc.boolean()

/** Usually a job in one of `states`, and sometimes any job. */
export function target(...states: Target['state'][]): fc.Arbitrary<Target> {
  const likely = states.length === 0 ? STATES : [...states, ...states, ...states]
  return fc.record({ state: oneOf<Target['state']>(...likely, 'any'), index }, { noNullPrototype: true })
}

const BROKEN_EMOJI = '😀'.slice(0, 1)
const LARGE = { html: '<p>é</p>'.repeat(400) }

export const name = oneOf<string>('mail', 'a:b', '', 'ünï 😀', BROKEN_EMOJI, 7)
export const data = oneOf<object>({}, { to: 'ada' }, undefined, null, 0, 'text', [1, null], { at: new Date(0) }, LARGE)
export const progress = oneOf<number>(50, 0, '50', true, null, Number.NaN, { at: new Date(0), left: undefined })
export const text = oneOf<string>('text', '', 42, BROKEN_EMOJI, undefined, null, { an: 'object' })
export const duration = oneOf<number>(HOUR_MS, 2 * HOUR_MS, `${HOUR_MS}`)
export const deduplicationId = oneOf<string>('d', 'd', '42', 42)
export const schedulerId = oneOf<string>('s', 'a:b', '7', 7)

const keep = oneOf(
  ...[true, false, 0, 1, 2, '2', null],
  ...[
    { count: 1 },
    { count: 2, age: null },
    { age: 3_600 },
    { age: 3_600, limit: 1 },
    { age: '3600', count: 2 },
    { count: null },
  ],
)

const common = {
  priority: oneOf(1, 1, 2, 0, null),
  lifo: oneOf(true, false, 1),
  attempts: oneOf(2, 3, '2', 0),
  backoff: oneOf(HOUR_MS, { type: 'exponential', delay: HOUR_MS }, { type: 'fixed', delay: `${HOUR_MS}` }),
  removeOnComplete: keep,
  removeOnFail: keep,
  keepLogs: oneOf(1, 2, '2'),
  stackTraceLimit: oneOf(0, 1),
}
const delay = oneOf(HOUR_MS, HOUR_MS, 2 * HOUR_MS, 0, -HOUR_MS, HOUR_MS + 0.5, `${HOUR_MS}`, null)

const deduplication = fc
  .tuple(
    deduplicationId,
    sparse<object>(3, {
      ttl: oneOf(HOUR_MS, 3 * HOUR_MS, 0, null),
      extend: flag,
      replace: flag,
      reschedule: flag,
      keepLastIfActive: fc.constant(true),
    }),
  )
  .map(([id, rest]) => ({ id, ...rest }))

function merged(...parts: fc.Arbitrary<object>[]): fc.Arbitrary<JobsOptions> {
  return fc.tuple(...parts).map((all) => Object.assign({}, ...all))
}

export const templateOptions = sparse<JobsOptions>(5, common)

export const jobOptions = merged(
  templateOptions,
  sparse(3, { delay, deduplication }),
  sparse(8, { jobId: oneOf('x', 'y', '5', 5), custom: oneOf({ tenant: 1, plan: null }, 'tag') }),
)

export const childOptions = merged(
  templateOptions,
  sparse(6, { delay }),
  oneOf(
    {},
    { failParentOnFailure: true },
    { continueParentOnFailure: true },
    { ignoreDependencyOnFailure: true },
    { removeDependencyOnFailure: true },
  ),
)

/** Options that Redis cannot store. */
export const invalidOptions = oneOf<JobsOptions>(
  { attempts: Number.POSITIVE_INFINITY },
  { delay: Number.NaN },
  { delay: Number.POSITIVE_INFINITY },
  { removeOnComplete: { age: Number.POSITIVE_INFINITY } },
)

/** `startDate` and `endDate` are in hours from now. */
export const repeatOptions = fc
  .tuple(
    oneOf<RepeatOptions>(
      { every: HOUR_MS },
      { every: 2 * HOUR_MS },
      { every: HOUR_MS, offset: 0 },
      { every: HOUR_MS, offset: 60_000 },
      { pattern: '0 * * * *' },
      { pattern: '30 */2 * * *', tz: 'Asia/Tokyo' },
      { pattern: '0 * * * *', immediately: true },
    ),
    sparse<{ startDate?: number; endDate?: number }>(5, {
      limit: oneOf(1, 2, '3'),
      startDate: oneOf(2, -2),
      endDate: oneOf(3),
    }),
  )
  .map(([schedule, limits]) => ({ ...schedule, ...limits }))

/** A flow whose ids are assigned when it is added. */
export interface FlowShape {
  readonly queue: 0 | 1
  readonly opts: JobsOptions
  /** Uses the id of an existing job for this leaf. */
  readonly adopt?: Target | undefined
  readonly children: readonly FlowShape[]
}

export const queueIndex = oneOf<0 | 1>(0, 0, 0, 1)

export function flowShape(depth: number): fc.Arbitrary<FlowShape> {
  const children = depth === 0 ? fc.constant([]) : fc.array(flowShape(depth - 1), { maxLength: depth === 1 ? 2 : 3 })
  const adopt = fc.oneof({ weight: 6, arbitrary: fc.constant(undefined) }, { weight: 1, arbitrary: target() })
  return fc.record({ queue: queueIndex, opts: childOptions, adopt, children })
}

export const range = oneOf<[start: number, end: number]>([0, -1], [0, 0], [1, 2], [0, -2], [2, 1], [5, 50], ['1', '10'])
