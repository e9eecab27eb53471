import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor } from '../../../src/index.ts'
import { startHosts } from '../hosts.ts'

/** Starts a payment that sets the status, and meanwhile lets a stream yield what `read` returns. */
async function readDuringPayment(read, status = 'paid') {
  const [started, payment, reading, hasRead] = Array.from({ length: 4 }, () => deferred())
  class Order extends Actor {
    state = { status: 'new' }
    async pay() {
      this.state.status = status
      started.resolve()
      await payment.promise
    }
    async *follow() {
      yield this.state.status
      await reading.promise
      const item = read(this)
      hasRead.resolve()
      yield item
    }
  }
  const order = (await startHosts({ Order })).caller.actor('Order', '1')
  const stream = order.follow()[Symbol.asyncIterator]()
  await stream.next()
  const item = stream.next().catch(({ code }) => ({ value: code }))
  const paying = order.pay().catch(() => {})
  await started.promise
  reading.resolve()
  await hasRead.promise

  return {
    item: item.then(({ value }) => value),
    async settle(isPaid) {
      await setImmediate().then(() => setImmediate())
      if (isPaid) payment.resolve()
      else payment.reject(new RangeError('declined'))
      await paying
    },
  }
}

const readStatus = ({ state }) => state.status

describe('a stream that reads the state while a method is running', () => {
  it.each([
    [true, 'paid'],
    [false, 'ERR_ACTOR_STATE'],
  ])("shows the method's change only if it succeeds: %s", async (isPaid, expected) => {
    const { item, settle } = await readDuringPayment(readStatus)
    await settle(isPaid)
    expect(await item).toBe(expected)
  })

  it('fails even if it yields only after the rollback', async () => {
    const rolledBack = deferred()
    const { item, settle } = await readDuringPayment(({ state: { status } }) => rolledBack.promise.then(() => status))
    await settle(false)
    rolledBack.resolve()
    expect(await item).toBe('ERR_ACTOR_STATE')
  })

  it('does not wait if the method has changed nothing', async () => {
    const { item, settle } = await readDuringPayment(readStatus, 'new')
    expect(await item).toBe('new')
    await settle(false)
  })
})

it('a stream that read the state before a method started does not wait for it', async () => {
  const { item, settle } = await readDuringPayment(() => 'token')
  expect(await item).toBe('token')
  await settle(false)
})
