import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import type {
  InlineService,
  ServiceCallContext,
  ServiceInstance,
  ServiceState,
  StartService,
} from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'

async function serve(start: StartService<number, unknown, InlineService<number>>) {
  const cluster = await Cluster.create()
  const node = await cluster.start('a')
  node.store().service('wallet', start)
  const call = (request: number) =>
    node
      .service('wallet')
      .call(request)
      .catch(() => 'failed')
  return {
    call: (...requests: number[]) => Promise.all(requests.map(call)),
    warnings: () => cluster.log.filter(({ text }) => text.includes('handleCall(request, { state })')).length,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  }
}

/** Like p-queue, this starts each task in the async context of the previous one. */
function serialQueue() {
  const tasks: (() => void)[] = []
  return <T>(task: () => Promise<T>): Promise<T> =>
    new Promise((resolve, reject) => {
      const next = (): void => {
        tasks.shift()
        tasks[0]?.()
      }
      const run = (): void => void task().finally(next).then(resolve, reject)
      if (tasks.push(run) === 1) run()
    })
}

function add(state: ServiceState, amount: number): number {
  const balance = (state.get<number>('balance') ?? 0) + amount
  state.set('balance', balance)
  return balance
}

describe.each([true, false])("a call's view of the state, with asyncRollback: %s,", (asyncRollback) => {
  it.each(['before', 'after'])('undoes only a queued call that fails %s its change', async (when) => {
    const enqueue = serialQueue()
    await using wallet = await serve(() => ({
      asyncRollback,
      handleCall: (amount, { state }) =>
        enqueue(async () => {
          if (amount >= 0) return add(state, amount)
          await setImmediate()
          if (when === 'after') add(state, amount)
          throw new Error('declined')
        }),
    }))
    expect(await wallet.call(-50, 500)).toEqual(['failed', 500])
    expect([await wallet.call(0), wallet.warnings()]).toEqual([[500], 0])
  })

  it('ignores late changes if the call has failed, and keeps them otherwise', async () => {
    const gate = deferred()
    await using wallet = await serve(() => ({
      asyncRollback,
      async handleCall(amount, { state }) {
        if (amount === 0) return [...state]
        void gate.promise.then(() => add(state, amount))
        if (amount < 0) throw new Error('declined')
        return 'booked'
      },
    }))
    expect(await wallet.call(-50, 500)).toEqual(['failed', 'booked'])
    gate.resolve()
    expect(await wallet.call(0)).toEqual([[['balance', 500]]])
  })

  it('is what a warning recommends once, if a change to the shared state after an await can be rolled back', async () => {
    await using wallet = await serve((state) => ({
      asyncRollback,
      handleCall: (amount) => (amount === 0 ? add(state, 0) : setImmediate().then(() => add(state, amount))),
    }))
    await wallet.call(0)
    expect(wallet.warnings()).toBe(0)
    await wallet.call(1, 2)
    expect(wallet.warnings()).toBe(asyncRollback ? 1 : 0)
  })
})

it("a handler's second argument is a plain, sendable object, whose state a direct caller can omit", async () => {
  const instance: ServiceInstance<number, Term> = { handleCall: (_, caller) => caller }
  expect(instance.handleCall(0, { node: 'test' })).toEqual({ node: 'test' })
  await using wallet = await serve(() => instance)
  expect(await wallet.call(0)).toStrictEqual([{ node: 'a@127.0.0.1' }])
})

it('keeps the types of handlers that are declared on their own', () => {
  const old: ServiceInstance<number> = { handleCall: (_, caller = { node: 'none' }) => caller.node }
  const withView: ServiceInstance<number> = { handleCall: (_, { state }: ServiceCallContext) => state.get('total') }
  const accepted: InlineService<number>[] = [old, withView]
  expect(old.handleCall.call(accepted[0], 1, { node: 'a@host' })).toBe('a@host')
})

it('keeps the types of inline handlers that supply their own caller', () => {
  const withDefault: InlineService<number> = { handleCall: (_, caller = { node: 'none' }) => caller.node }
  const recursive: InlineService<number> = {
    handleCall(depth, caller) {
      return depth === 0 ? (caller satisfies Term) : this.handleCall(depth - 1, { node: 'self' })
    },
  }
  expect([withDefault, recursive].map((it) => it.handleCall(1, { node: 'a' }))).toEqual(['a', { node: 'self' }])
})
