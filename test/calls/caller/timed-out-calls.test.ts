import { expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { IncomingCall } from '../../../src/calls/provider/incoming.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { openScene } from '../../observe/fake-time-scene.ts'

/** `b` provides a method that hangs until `recover` is called. */
async function setUp() {
  const scene = await openScene()
  const gate = deferred()
  onTestFinished(() => gate.resolve())
  scene.b.expose({ shop: { pay: () => gate.promise } })
  const shop = scene.a.proxy<{ pay(): void }>('shop', { timeout: 500 })
  await scene.elapse(1)
  return { ...scene, pay: () => shop.pay(), recover: gate.resolve }
}

const timedOut = (node: TsunagiNode): string[] =>
  node.conditions.list().flatMap(({ kind, subject }) => (kind.startsWith('timed-out') ? subject : []))

it('a method whose calls all time out is reported instead of its provider, until it replies', async () => {
  const { a, elapse, elapseUntil, pay, recover } = await setUp()
  await elapse(25, pay)
  expect(timedOut(a)).toEqual(['shop:pay/0'])
  recover()
  await elapseUntil(pay())
  expect(timedOut(a)).toEqual([])
})

it('a provider that times out while others reply is reported, until it replies', async () => {
  const { a, b, elapse, pay, recover } = await setUp()
  a.expose({ shop: { pay() {} } })
  await elapse(35, pay)
  expect(timedOut(a)).toEqual([`shop:pay/0 on ${b.name}`])
  recover()
  await elapse(8, pay)
  expect(timedOut(a)).toEqual([])
})

it('a provider that explains its delay is left to report the cause itself', async () => {
  const { a, elapse, pay } = await setUp()
  a.expose({ shop: { pay() {} } })
  const { run } = IncomingCall.prototype
  // Of the real providers, only the hosts of actors explain a delay.
  using _ = vi.spyOn(IncomingCall.prototype, 'run').mockImplementation(function (this: IncomingCall, ...args) {
    this.explainDelay('it is busy')
    return run.apply(this, args)
  })
  await elapse(35, pay)
  expect(timedOut(a)).toEqual([])
})
