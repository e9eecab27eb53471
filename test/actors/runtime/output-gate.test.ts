import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { ConnectedActor, silentLogger } from '../../../src/index.ts'
import { startCluster, TestSocket } from '../../../src/testing/index.ts'

/** Hosts an order whose payment is pending. The test's own code then plays the actor's timer. */
async function startPayment(status = 'paid') {
  const cluster = await startCluster(1, { logger: silentLogger })
  onTestFinished(() => cluster.close())
  const [node] = cluster.nodes
  const [instance, started, payment, polled, yielded] = Array.from({ length: 5 }, () => deferred())
  class Order extends ConnectedActor {
    state = { status: 'new' }
    onConnect(connection) {
      instance.resolve(this)
      connection.send('hello')
    }
    onMessage() {}
    onReattach(connection) {
      connection.send(`still ${this.state.status}`)
    }
    async pay() {
      this.state.status = status
      started.resolve()
      await payment.promise
    }
    async *follow() {
      yield this.state.status
      yield await polled.promise.then((read) => read(this))
      yielded.resolve()
    }
  }
  await node.hostActors({ Order })

  const socket = new TestSocket()
  node.connectActor('Order', '1', socket)
  await socket.next()
  const order = node.actor('Order', '1')
  const stream = order.follow()[Symbol.asyncIterator]()
  await stream.next()
  const paying = order.pay().catch(() => {})
  await started.promise

  return {
    socket,
    actor: await instance.promise,
    async poll(read = ({ state }) => state.status) {
      const item = stream.next().catch((error) => ({ value: error.code }))
      polled.resolve(read)
      await yielded.promise
      return { item: item.then(({ value }) => value) }
    },
    async settle(isPaid) {
      await setImmediate()
      await setImmediate()
      if (isPaid) payment.resolve()
      else payment.reject(new RangeError('declined'))
      await paying
    },
  }
}

describe("output that may show a running method's change", () => {
  it.each([
    [true, 'paid'],
    [false, 'ERR_ACTOR_STATE'],
  ])('leaves a stream only if the method succeeds: %s', async (isPaid, expected) => {
    const { poll, settle } = await startPayment()
    const { item } = await poll()
    await settle(isPaid)
    expect(await item).toBe(expected)
  })

  it.each([
    [true, ['paid', 'later']],
    [false, ['later', 'still new']],
  ])('reaches a socket only if the method succeeds, and keeps its order: %s', async (isPaid, expected) => {
    const { actor, settle, socket } = await startPayment()
    actor.broadcast(actor.state.status)
    await setImmediate()
    await setImmediate()
    actor.broadcast('later')
    await settle(isPaid)
    expect([await socket.next(), await socket.next()]).toEqual(expected)
  })
})

describe('other output does not wait for a running method', () => {
  it('if it follows no read of the state', async () => {
    const { actor, poll, settle, socket } = await startPayment()
    actor.broadcast('tick')
    expect([await socket.next(), await (await poll(() => 'token')).item]).toEqual(['tick', 'token'])
    await settle(false)
  })

  it('if the method has changed nothing', async () => {
    const { actor, poll, settle, socket } = await startPayment('new')
    actor.broadcast(actor.state.status)
    expect([await socket.next(), await (await poll()).item]).toEqual(['new', 'new'])
    await settle(false)
  })
})
