// Holders of a lock with a `concurrency`, on any build since 1.1.0. `record.ts` saves their records while they hold it, as
// a crash would leave them.
import type { LockHandle, Store } from '../../src/store/index.ts'
import { aborted } from '../../src/store/locks/roles.ts'
import { WAIT } from './application.ts'

/** The fixtures contain these values, so do not change them. */
export const SEMAPHORE = 'geocoder'
export const KEEPER = { members: ['keeper@127.0.0.1'] }
const CONCURRENCIES = [3, 2]

/** Takes two places until the store closes, queues a third caller, and stores the holders' highest fencing token. */
export async function fillSemaphore(store: Store): Promise<void> {
  const take = (concurrency: number) =>
    new Promise<number>((resolve, reject) => {
      const hold = ({ fence, signal }: LockHandle) => {
        resolve(fence)
        return aborted(signal)
      }
      store.lock(SEMAPHORE, hold, { concurrency, ...WAIT }).catch(reject)
    })

  let fence = 0
  for (const concurrency of CONCURRENCIES) fence = await take(concurrency)
  take(1000).catch(() => {})
  // This write follows the waiter's.
  await store.put('semaphore fence', fence)
}
