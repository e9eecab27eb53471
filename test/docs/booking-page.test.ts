/** @module-tag long */
/** Runs the booking recipe as printed, and kills its process at each step. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it } from 'vitest'
import { TASKS_PREFIX } from '../../src/store/engine/actor-keys.ts'
import { Scene } from '../support/scene.ts'
import { blocksOf } from './pages.ts'
import { installRecipe } from './recipe-process.ts'

const [definitions, hosting, booking] = blocksOf('docs/actors/booking.md')
  .filter(({ hidden }) => !hidden)
  .map(({ text }) => text)

/** Goes between the page's blocks. It wraps each operation, so that the process can be killed before and after it. */
const CRASH_POINTS = `
  const [, , providerUrl, fatalStep, task] = process.argv
  const PAYMENTS_URL = providerUrl + '/charge'
  const step = (name) => name === fatalStep && process.kill(process.pid, 'SIGKILL')
  const around = (name, run) => async function (...args) {
    step('before ' + name)
    const result = await run.apply(this, args)
    step('after ' + name)
    return result
  }

  const post = fetch
  const sendTicket = around('the email', (_, key) => post(providerUrl + '/email', { headers: { 'Idempotency-Key': key } }))
  globalThis.fetch = around('the charge', post)
  tickets.add = around('the job is added', tickets.add)
  Seat.prototype.book = around('book runs', Seat.prototype.book)
  const { runExclusive } = Actor.prototype
  Actor.prototype.runExclusive = async function (change) {
    await runExclusive.call(this, around('the result is recorded', change))
    // A reply is sent only after all earlier changes have been committed.
    await node.actor('Seat', this.id).status('')
    step('after the result is committed')
  }`

/** A customer repeats only a booking that was not confirmed. */
const CUSTOMER = `
  ${booking?.replace('console.log(await', "if (task === 'book') console.log(await")}
  step('after book replies')
  const until = async (isDone) => { while (!(await isDone())) await new Promise((resolve) => setTimeout(resolve, 50)) }
  await until(async () => (await seat.status(order.id)) !== 'paying')
  const status = await seat.status(order.id)
  if (status === 'paid') await until(() => tickets.getCompletedCount())
  await until(() => [...node.store('tsunagi_actor_store').keys({ prefix: '${TASKS_PREFIX}' })].length === 0)

  const jobs = (await tickets.getJobs()).length
  const again = await seat.book(order)
  console.log('result', JSON.stringify({ status, jobs, again, rival: await seat.book({ ...order, id: 'rival' }) }))`

/** Books a seat, kills the process at a step, and restarts it. The provider answers charges with `statuses`, then repeats the last. */
async function book(fatalStep: string, statuses: number[]) {
  await using scene = await Scene.open()
  const keys = { '/charge': new Set(), '/email': new Set() }
  const provider = createServer(({ headers, url }, response) => {
    if (headers['idempotency-key'] !== 'rival') keys[url as '/charge'].add(headers['idempotency-key'])
    const status = url === '/email' ? 200 : statuses.length > 1 ? statuses.shift() : statuses[0]
    response.writeHead(status as number, { connection: 'close' }).end()
  })
  await once(scene.own(provider).listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(provider.address() as AddressInfo).port}`
  const start = await installRecipe(scene, [definitions, CRASH_POINTS, hosting, CUSTOMER].join('\n'))

  const first = start(url, fatalStep, 'book')
  await first.waitUntil(() => first.exit, 'to be killed', 60_000)
  expect(first.exit?.signal, first.output.join('\n')).toBe('SIGKILL')

  const second = start(url, '', first.output.includes('paying') ? 'wait' : 'book')
  const result = await second.waitForOutput(/^result /, { timeout: 100_000 })
  return { ...JSON.parse(result.slice('result '.length)), charged: [...keys['/charge']], emailed: [...keys['/email']] }
}

const SLOW = { timeout: 180_000 }
const SOLD = {
  status: 'paid',
  again: 'paid',
  rival: 'not booked',
  jobs: 1,
  charged: ['f81d4fae'],
  emailed: ['f81d4fae'],
}
const DECLINED = { ...SOLD, status: 'declined', again: 'declined', rival: 'paying', jobs: 0, emailed: [] }

it.concurrent.each([
  'before book runs',
  'after book runs',
  'after book replies',
  'before the charge',
  'after the charge',
  'after the result is recorded',
  'after the result is committed',
  'before the job is added',
  'after the job is added',
  'before the email',
  'after the email',
])('sells the seat once if the process is killed %s', SLOW, async (step) => {
  expect(await book(step, [200])).toEqual(SOLD)
})

it.concurrent.each(['after the charge', 'after the result is committed'])(
  'frees the seat of a declined card if the process is killed %s',
  SLOW,
  async (step) => {
    expect(await book(step, [402])).toEqual(DECLINED)
  },
)

it.concurrent('keeps the seat while the provider fails', SLOW, async () => {
  expect(await book('after the charge', [503, 503, 200])).toEqual(SOLD)
})
