// The operations of workload.mjs that use calls, broadcasts, computed values, a distributed function and locks.
import { randomUUID } from 'node:crypto'
import { appendFileSync, existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

const COMPUTATION_MS = 100
const CHARGE_MS = 50

const now = () => Number(process.hrtime.bigint()) / 1e6

/** @param options.authors the names of the nodes that may define functions */
export function openCoordination(node, { authors, jobLog, port }) {
  const report = (effect) => appendFileSync(jobLog, `${effect}\n`)

  node.expose({
    pricing: {
      quote(id) {
        report(id)
        return `price of ${id}`
      },
    },
  })
  const pricing = node.proxy('pricing')

  const pubsub = node.pubsub('shop')
  pubsub.subscribe('news', { onMessage: (id) => report(`${id} at ${port}`) })

  const store = node.store({ name: 'shop', functions: { from: authors } })
  const prices = store.namespace('prices')
  const reminders = store.singleton('reminders', () => {})
  const leader = store.leader('billing')

  /** The source of a price is outside the cluster: a file exists once the price has changed. */
  async function computePrice(id) {
    const isChanged = existsSync(join(dirname(jobLog), id))
    await sleep(COMPUTATION_MS)
    return { isChanged, by: randomUUID() }
  }
  const getPrice = (id) => prices.get(id, () => computePrice(id), { ttl: 3_600_000 })
  const listCharges = async () => (await store.get('charges', { consistent: 'strict' })) ?? []

  return {
    quote: ({ id }) => pricing.quote(id),
    broadcast: ({ id }) => void pubsub.broadcast('news', id),
    'get-prices': ({ ids }) => Promise.all(ids.split(',').map(getPrice)),
    'invalidate-price': ({ id }) => prices.delete(id),
    /** Only the first request should find the function missing. */
    'add-tax': ({ net }) =>
      store.run('add-tax', [Number(net)]).catch(async (error) => {
        if (error.code !== 'ERR_FUNCTION_MISSING') throw error
        report('definition')
        await store.define('add-tax', (amount) => amount * 1.25)
        return store.run('add-tax', [Number(net)])
      }),

    /** Only the lock keeps this read-modify-write from losing a concurrent charge. */
    charge: ({ id }) =>
      store.lock('charges', async ({ fence }) => {
        const heldFrom = now()
        const charges = [...(await listCharges()), id]
        await sleep(CHARGE_MS)
        const heldTo = now()
        await store.put('charges', charges, { fence })
        return { number: charges.length, fence: String(fence), heldFrom, heldTo }
      }),
    'list-charges': listCharges,
    'runs-singleton': () => reminders.isRunning,
    async 'list-owners'() {
      const inspecting = node.actor('Counter', '0', { timeout: 2000 }).inspect()
      return { actor: await inspecting.then(() => 'reachable', String), isLeader: leader.isSelf }
    },
  }
}
