/** @module-tag slow */
import { setImmediate, setTimeout } from 'node:timers/promises'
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
    client: node.service('wallet'),
    call: (...requests: number[]) => Promise.all(requests.map(call)),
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

describe.each([true, false])("a call's view of the state, with longPolls: %s,", (longPolls) => {
  it.each(longPolls ? ['before'] : ['before', 'after'])(
    'undoes only a queued call that fails %s its change',
    async (when) => {
      const enqueue = serialQueue()
      await using wallet = await serve(() => ({
        longPolls,
        handleCall: (amount, { state }) =>
          enqueue(async () => {
            if (amount >= 0) return add(state, amount)
            await setImmediate()
            if (when === 'after') add(state, amount)
            throw new Error('declined')
          }),
      }))
      expect(await wallet.call(-50, 500)).toEqual(['failed', 500])
      expect(await wallet.call(0)).toEqual([500])
    },
  )

  it('ignores late changes if the call has failed, and keeps them otherwise', async () => {
    const gate = deferred()
    await using wallet = await serve(() => ({
      longPolls,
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
})

describe('one handler runs at a time', () => {
  it.each(['view', 'shared state'])('so no call builds on a change to the %s that then fails', async (kind) => {
    await using wallet = await serve((shared) => ({
      async handleCall(amount, { state }) {
        await setImmediate()
        const balance = add(kind === 'view' ? state : shared, amount)
        await setTimeout(amount < 0 ? 20 : 0)
        if (amount < 0) throw new Error('declined')
        return balance
      },
    }))
    expect(await wallet.call(1, -100, 1, -100, 0)).toEqual([1, 'failed', 2, 'failed', 2])
  })

  it("but a failure does not undo a timer's change, and the node's other code can call the service", async () => {
    const [entered, gate] = [deferred<ServiceState>(), deferred()]
    await using wallet = await serve((shared) => ({
      handleCall(amount, { state }) {
        if (amount >= 0) return add(state, amount)
        entered.resolve(shared)
        return gate.promise
      },
    }))
    const failed = wallet.call(-1)
    add(await entered.promise, 10)
    const next = wallet.call(1)
    await setTimeout(5)
    gate.reject(new Error('declined'))
    expect([await failed, await next]).toEqual([['failed'], [11]])
  })

  it.each([
    ['at once', false, (call) => call(), 'ERR_UNSUPPORTED'],
    ['after an await', false, (call) => setTimeout(1).then(call), 'ERR_UNSUPPORTED'],
    ['with longPolls', true, (call) => call(), 1],
  ])('so a handler that waits for its own service %s does not deadlock', async (_, longPolls, run, expected) => {
    await using wallet = await serve(() => ({
      longPolls,
      handleCall: (amount, { state }) =>
        amount === 0 ? run(() => wallet.client.call(1)).catch(({ code }) => code) : add(state, amount),
    }))
    expect(await wallet.call(0)).toEqual([expected])
    expect(await wallet.call(5)).toEqual([longPolls ? 6 : 5])
  })

  it('but a handler can leave a call to its own service behind', async () => {
    const followUp = deferred()
    await using wallet = await serve(() => ({
      async handleCall(amount, { state }) {
        if (amount === 1) followUp.resolve(wallet.client.call(10))
        return add(state, amount)
      },
    }))
    expect([await wallet.call(1), await followUp.promise]).toEqual([[1], 11])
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
