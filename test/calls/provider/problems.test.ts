/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { Actor, type TsunagiNode } from '../../../src/index.ts'
import { type Log, range, startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf } from '../support.ts'

/** Reports a node's conditions without the usual delay. Returns a function that lists their messages. */
function watchConditions({ conditions }: TsunagiNode): () => string[] {
  const record = conditions.reportFailure.bind(conditions)
  vi.spyOn(conditions, 'reportFailure').mockImplementation((condition) => record({ ...condition, after: 0 }))
  return () => conditions.list().map(({ message }) => message)
}

describe('a node reports', () => {
  it.each(['proxy', 'rpc'])('a method that nearly always fails through %s, until it recovers', async (route) => {
    class Declined extends Error {}
    const [node] = (await clusterOf(1, { types: { Declined } })).nodes
    const messages = watchConditions(node)
    const payments = {
      charge: (ok: boolean) => ok || Promise.reject(new Error('secret')),
      decline: () => Promise.reject(new Declined()),
    }
    node.expose({ payments })
    const remote =
      route === 'rpc' ? node.proxy<typeof payments>(node.name, 'payments') : node.proxy<typeof payments>('payments')

    for (const i of range(30)) await Promise.allSettled([remote.charge(i % 3 === 0), remote.decline()])
    expect(messages()).toEqual([])
    for (const i of range(40)) await Promise.allSettled([remote.charge(i % 20 === 19)])
    expect(messages()).toEqual(['payments.charge() fails on nearly every call'])
    expect(JSON.stringify(node.conditions.list())).not.toContain('secret')
    for (const _ of range(3)) await remote.charge(true)
    expect(messages()).toEqual([])
  })

  it('one failing actor among healthy ones, and a class that fails for every id', async () => {
    class Cart extends Actor {
      add() {
        if (this.id !== 'healthy') throw new Error('broken')
      }
    }
    const { caller, host } = await startHosts({ Cart })
    const messages = watchConditions(host)
    const add = (id: string) => Promise.allSettled([caller.actor<Cart>('Cart', id).add()])

    for (const i of range(10)) await add(i % 2 === 0 ? 'broken' : 'healthy')
    expect(messages()).toContain('add() of actor Cart:broken fails on nearly every call')
    expect(messages()).not.toContain('Cart.add() fails on nearly every call')
    for (const i of range(5)) await add(`${i}`)
    expect(messages()).toContain('Cart.add() fails on nearly every call')
  })

  it('a module or class without a provider', async () => {
    const { caller } = await startHosts({})
    await caller.hostActors({})
    const messages = watchConditions(caller)
    await failure(caller.proxy<Log>('log', { timeout: 1 }).where())
    await failure(caller.actor<Log>('Log', 'a', { timeout: 1 }).where())

    const expected = ['log', 'Log'].map((name) => `calls to ${name}:where/0 find no provider`)
    expect(messages()).toEqual(expect.arrayContaining(expected))
  })
})
