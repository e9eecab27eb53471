/** @module-tag slow */
import { describe, expect, it, onTestFinished } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { Actor, type StartOptions, startNode, type TsunagiNode } from '../../src/index.ts'
import { freePort } from '../support/otp.ts'

const replace = true
const load = () => ({ pricing: { quote() {} } })

async function startTwo(options: StartOptions = {}) {
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: object, message: string) => void warnings.push(message) }
  const common = { cluster: 'shop', cookie: 'c', epmd: { port: await freePort() }, logger }
  const first = await startNode(common)
  onTestFinished(() => first.close())
  const second = await startNode({ ...common, ...options })
  onTestFinished(() => second.close())
  return { first, second, warnings }
}

describe('a second node in a process', () => {
  it('warns once if the first still runs the old code of a module or an actor class', async () => {
    const { first, second, warnings } = await startTwo()
    for (const node of [first, second, second]) {
      node.expose(load(), { replace })
      await node.hostActors({ Cart: class extends Actor {} }, { replace })
    }
    expect(warnings).toEqual([
      expect.stringMatching(`the module pricing, because ${first.name} .*globalThis`),
      expect.stringMatching(`the actor class Cart, because ${first.name} .*globalThis`),
    ])
  })

  it('is quiet if both run the same code, or replace nothing', async () => {
    const { first, second, warnings } = await startTwo()
    class Cart extends Actor {}
    class Orders {
      place(): void {}
    }
    for (const node of [first, second]) {
      node.expose(load())
      node.expose({ orders: new Orders() }, { replace })
      await node.hostActors({ Cart }, { replace })
    }
    expect(warnings).toEqual([])
  })

  it.each([{ name: 'other' }, { cluster: 'other' }])('is quiet with the options %o', async (options) => {
    const { first, second, warnings } = await startTwo(options)
    for (const node of [first, second]) node.expose(load(), { replace })
    expect(warnings).toEqual([])
  })

  it.each<[string, (node: TsunagiNode) => unknown]>([
    ['has closed', (node) => node.close()],
    ['is leaving', (node) => void node.leave()],
    ['has withdrawn the module', (node) => node.expose(load(), { replace }).close()],
  ])('is quiet if the first %s', async (_title, stop) => {
    const { first, second, warnings } = await startTwo()
    first.expose(load(), { replace })
    await stop(first)
    second.expose(load(), { replace })
    expect(warnings).toEqual([])
  })
})
