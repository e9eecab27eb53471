// An actor with pending tasks, which runs on any build since 0.6.0. `record.ts` saves its data as fixtures.
import type * as tsunagi from '../../src/index.ts'
import type { Cluster } from '../support/cluster.ts'
import { WAIT } from './application.ts'
import type { Build } from './build.ts'

/** The fixtures contain this value, so do not change it. */
export const PARCEL = { city: 'Köln 繋ぎ', packedAt: new Date('2026-01-02T03:04:05.678Z') }
const FAR_FUTURE = Date.UTC(2100, 0)
/** Long enough for the writer to leave first. */
const DELAY_MS = 20_000

/** Hosts the `Order` actor on a node. Each task reports its name and payload to `onRun`, which may throw. */
export async function hostOrders(
  node: tsunagi.TsunagiNode,
  { Actor, defineTask }: Build,
  onRun: (task: string, payload: unknown) => void,
) {
  class Order extends Actor {
    #bill = defineTask(this, 'bill', (cents: number) => onRun('bill', cents))
    #ship = defineTask(this, 'ship', (parcel: typeof PARCEL) => onRun('ship', parcel), { background: true })
    #notify = defineTask(this, 'notify', (address: string) => onRun('notify', address))
    #archive = defineTask(this, 'archive', () => onRun('archive', undefined))

    place() {
      this.#bill.schedule(1250, { key: 'invoice', delay: DELAY_MS })
      this.#ship.schedule(PARCEL, { delay: DELAY_MS })
      this.#notify.schedule('ada@example.com')
      this.#archive.schedule(undefined, { key: 'old', at: FAR_FUTURE })
    }
  }

  await node.hostActors({ Order })
  return (id: string) => node.actor<Order>('Order', id, WAIT)
}

/** Writes the data that the fixtures contain: two tasks that are due soon, one that has failed, and a distant one. */
export async function writeOrders(cluster: Cluster, stores: string, build: Build): Promise<void> {
  const host = await cluster.start('orders', { stores }, build.startNode)
  let onFailure = (): void => {}
  const failed = new Promise<void>((resolve) => (onFailure = resolve))
  const order = await hostOrders(host, build, () => {
    onFailure()
    throw new Error('the mail server is down')
  })

  await order('first').place()
  await failed
  await host.leave()
}
