/** @module-tag slow */
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { silentLogger } from '../../../src/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

/** Starts a service whose `run` executes any handler in a call. */
async function serve(options = {}) {
  const cluster = await startCluster(1, { logger: silentLogger })
  const [node] = cluster.nodes
  const handlers: ((state) => unknown)[] = []
  const instances: unknown[] = []
  node.store().service('x', (shared) => {
    instances.push(shared)
    return { ...options, handleCall: (index, { state }) => handlers[index](state) }
  })
  const run = (handler) => node.service('x').call(handlers.push(handler) - 1)
  await run((state) => void state.set('cart', { items: ['tea'] }).set('ids', new Set(['a'])))
  return {
    run,
    instances,
    get shared() {
      return instances.at(-1)
    },
    items: () => run((state) => state.get('cart')?.items),
    sequence: () => storeInternals(node.store()).core.engine.status().sequence,
    [Symbol.asyncDispose]: () => cluster.close(),
  }
}

describe('an edit of an object that a handler has read', () => {
  it.each([
    ['get()', (state) => state.get('cart').items.push('cake')],
    ['entries()', (state) => new Map(state).get('cart').items.push('cake')],
    ['the shared state', (_, shared) => shared.get('cart').items.push('cake')],
    ['get() after an await', (state) => setImmediate().then(() => state.get('cart').items.push('cake'))],
  ])('is stored if the object comes from %s', async (_, edit) => {
    await using service = await serve()
    await service.run((state) => edit(state, service.shared))
    expect(await service.items()).toEqual(['tea', 'cake'])
  })

  it('is seen by its own call and by the next, before it is committed', async () => {
    await using service = await serve()
    const add = (id) => service.run((state) => state.get('ids').add(id) && [...state.get('ids')].join())
    expect(await Promise.all([add('b'), add('c')])).toEqual(['a,b', 'a,b,c'])
  })

  it.each([
    ['throws', () => expect.unreachable('declined')],
    ['adds what cannot be stored', (cart) => void cart.items.push(() => {})],
    ['has a reply that cannot be sent', () => () => {}],
  ])('is dropped if the handler %s', async (_, fail) => {
    await using service = await serve()
    const failed = service.run((state) => state.get('cart').items.push('cake') && fail(state.get('cart')))
    await expect(failed).rejects.toMatchObject({ code: 'ERR_SERVICE' })
    expect(await service.items()).toEqual(['tea'])
  })

  it.each([
    ['sets that object', (state, cart) => state.set('cart', cart), ['tea', 'before', 'after']],
    ['sets another', (state) => state.set('cart', { items: [] }), []],
    ['deletes the key', (state) => state.delete('cart'), undefined],
  ])('follows a Map if the handler also %s', async (_, write, expected) => {
    await using service = await serve()
    await service.run((state) => {
      const cart = state.get('cart')
      cart.items.push('before')
      write(state, cart)
      cart.items.push('after')
    })
    expect(await service.items()).toEqual(expected)
  })

  it('fails its call instead of overwriting a newer value', async () => {
    await using service = await serve({ longPolls: true })
    const gate = deferred()
    const wait = (then) =>
      service.run(async (state) => {
        const cart = state.get('cart')
        await gate.promise
        return then(cart, state)
      })
    const [editor, reader] = [wait((cart) => cart.items.push('old')), wait((_, state) => state.get('cart').items)]
    await service.run((state) => state.get('cart').items.push('new'))
    gate.resolve()

    await expect(editor).rejects.toThrow('"cart", which other code has used meanwhile')
    expect([await reader, await service.items()]).toEqual([
      ['tea', 'new'],
      ['tea', 'new'],
    ])
  })
})

it('a handler that only reads objects writes nothing', async () => {
  await using service = await serve()
  const before = service.sequence()
  await service.run((state) => [...state].length)
  expect(service.sequence()).toBe(before)
})

it('an object that was passed to set() is a copy', async () => {
  await using service = await serve()
  const defaults = { items: [] }
  await service.run((state) => {
    state.set('cart', defaults).get('cart').items.push('cake')
  })
  expect([await service.items(), defaults.items]).toEqual([['cake'], []])
})

describe('an edit of an object that a handler has passed to set()', () => {
  const replace = (state, cart = { items: [] }) => state.set('cart', cart) && cart

  it.each([
    ['is new', (state) => replace(state).items.push('cake')],
    ['is edited after an await', (state) => setImmediate(replace(state)).then((cart) => cart.items.push('cake'))],
    ['was read from another key', (state) => state.set('old', state.get('cart')).get('cart').items.pop()],
  ])('fails the call if the object %s', async (_, edit) => {
    await using service = await serve()
    await expect(service.run(edit)).rejects.toThrow('call set() after it')
    expect(await service.items()).toEqual(['tea'])
  })

  it.each([
    ['sets it again', (state, cart) => state.set('cart', cart), ['cake']],
    ['deletes the key', (state) => state.delete('cart'), undefined],
  ])('succeeds if the handler then %s', async (_, write, expected) => {
    await using service = await serve()
    await service.run((state) => {
      const cart = replace(state)
      cart.items.push('cake')
      write(state, cart)
    })
    expect(await service.items()).toEqual(expected)
  })

  it.each([
    ['that copy', (copy) => copy],
    ['a part of that copy', (copy) => ({ items: copy.items.slice(-100) })],
  ])('fails the call if the handler has read the key since, and has set %s', async (_, derive) => {
    await using service = await serve()
    const failed = service.run((state) => {
      const cart = replace(state)
      state.set('cart', derive(state.get('cart')))
      state.set('cart', derive(state.get('cart')))
      cart.items.push('cake')
    })
    await expect(failed).rejects.toThrow('call set() after it')
    expect(await service.items()).toEqual(['tea'])
  })

  it.each([
    ['the object', (cart) => cart],
    ['a shallow copy', (cart) => ({ ...cart })],
  ])('succeeds if the handler reads the key, and sets %s after each edit', async (_, wrap) => {
    await using service = await serve()
    await service.run((state) => {
      const cart = { items: [] }
      for (const item of ['cake', 'jam', 'milk']) {
        cart.items.push(item)
        state.set('cart', wrap(cart)).get('cart')
      }
    })
    expect(await service.items()).toEqual(['cake', 'jam', 'milk'])
  })
})

it('state.size throws instead of being undefined', async () => {
  await using service = await serve()
  await expect(service.run((state) => state.size)).rejects.toThrow('[...state.keys()].length')
})

it.each([
  ['get', 'missing', 5],
  ['has', 'cart', 'ids'],
  ['delete', 'cart', 'ids'],
  ['set', 'cart', 1, { expected: 'absent' }],
  ['keys', { prefix: 'c' }],
  ['entries', { prefix: 'c' }],
])('state.%s() refuses an argument that it would ignore', async (method, ...args) => {
  await using service = await serve()
  await expect(service.run((state) => void state[method](...args)?.next?.())).rejects.toThrow('does not take')
  expect(await service.items()).toEqual(['tea'])
})

it('an assignment to the state throws, even outside strict mode', async () => {
  await using service = await serve()
  const assign = new Function('state', 'state.count = 1')
  await expect(service.run(assign)).rejects.toThrow("call state.set('count', value)")
  expect(() => assign(service.shared)).toThrow(TypeError)
})

/** Runs `work` in the test's own async context, while a handler waits for it. */
async function whileHandlerWaits(service, work, before = (_state) => {}, after = (_state) => {}) {
  const [started, done] = [deferred(), deferred()]
  const call = service.run(async (state) => {
    before(state)
    started.resolve()
    await done.promise
    after(state)
  })
  await started.promise
  await work(service.shared)
  done.resolve()
  return call
}

const EDITS_AT_ONCE = [
  ['get()', (shared) => shared.get('cart').items.push('cake')],
  ['entries()', (shared) => new Map(shared).get('cart').items.push('cake')],
  ['the first of two reads', (shared) => [shared.get('cart'), shared.get('cart')][0].items.push('cake')],
]
const markAsPaid = (state) => void state.set('cart', { ...state.get('cart'), isPaid: true })

describe('a timer', () => {
  const decline = () => expect.unreachable('declined')

  it.each(EDITS_AT_ONCE)('can edit an object from %s, even while a handler waits', async (_, edit) => {
    await using service = await serve()
    edit(service.shared)
    expect(await service.items()).toEqual(['tea', 'cake'])

    await whileHandlerWaits(service, edit, undefined, markAsPaid)
    expect(await service.run((state) => state.get('cart'))).toEqual({ items: ['tea', 'cake', 'cake'], isPaid: true })
  })

  it('can go on editing an object that it has set again', async () => {
    await using service = await serve()
    const cart = service.shared.get('cart')
    service.shared.set('cart', cart)
    cart.items.push('cake')
    expect(await service.items()).toEqual(['tea', 'cake'])
  })

  it('can edit an object with longPolls, while no call is waiting', async () => {
    await using service = await serve({ longPolls: true })
    service.shared.get('cart').items.push('cake')
    expect(await service.items()).toEqual(['tea', 'cake'])
  })

  it.each([
    ['adds what cannot be stored', (shared) => shared.get('cart').items.push(() => {})],
    ['edits an object that set() has copied', (shared, log = []) => shared.set('log', log) && log.push('lost')],
  ])('fails its instance if it %s', async (_, edit) => {
    await using service = await serve()
    edit(service.shared)
    await expect.poll(() => service.instances).toHaveLength(2)
    expect(await service.items()).toEqual(['tea'])
  })

  it.each([
    ['get()', (shared) => shared.set('total', shared.get('pending')).set('pending', 0)],
    ['has()', (shared) => shared.set('total', shared.has('pending'))],
    ['keys()', (shared) => shared.set('total', [...shared.keys()].length)],
  ])('is named by the error of a failed call on which it has built through %s', async (_, settle) => {
    await using service = await serve()
    const call = whileHandlerWaits(service, settle, (state) => state.set('pending', 100), decline)

    await expect(call).rejects.toThrow(/declined.* A timer or a queue had already read this call's change to "pending"/)
    expect(await service.run((state) => state.has('total'))).toBe(true)
  })

  it('keeps what it has built on a call that succeeds', async () => {
    await using service = await serve()
    const settle = (shared) => shared.set('total', shared.get('pending'))
    await whileHandlerWaits(service, settle, (state) => state.set('pending', 100))
    expect(await service.run((state) => state.get('total'))).toBe(100)
  })

  it.each([
    ['has only read its change', (shared) => shared.get('pending'), undefined],
    ['has read other keys', (shared) => shared.set('total', shared.get('ids').size), 1],
    ['runs after one that has', (shared) => setImmediate(shared.get('pending')).then(() => shared.set('total', 2)), 2],
  ])('is not affected by a failed call if it %s', async (_, work, total) => {
    await using service = await serve()
    const call = whileHandlerWaits(service, work, (state) => state.set('pending', 100), decline)

    await expect(call).rejects.toThrow(/declined[^.]*$/)
    expect(await service.run((state) => [state.get('total'), state.has('pending')])).toEqual([total, false])
  })
})

describe.each([false, true])('with longPolls: %s, code in another async context', (longPolls) => {
  const editLater = (shared) => setImmediate(shared.get('cart')).then((cart) => cart.items.push('cake'))

  it.each([...(longPolls ? EDITS_AT_ONCE : []), ['before an await', editLater]])(
    'fails the waiting call if it edits an object from %s and does not set it',
    async (_, edit) => {
      await using service = await serve({ longPolls })
      const call = whileHandlerWaits(service, edit, (state) => state.set('count', 1))
      await expect(call).rejects.toThrow('state.set("cart", value)')
      const rest = await service.run(async (state) => [state.get('cart').items, state.has('count')])
      expect(rest).toEqual([['tea'], false])
    },
  )

  it('fails the waiting call if that then overwrites the edit with what it has read', async () => {
    await using service = await serve({ longPolls })
    const call = whileHandlerWaits(service, editLater, undefined, markAsPaid)
    await expect(call).rejects.toThrow('state.set("cart", value)')
  })

  it('can read objects, and set the ones that it edits', async () => {
    await using service = await serve({ longPolls })
    await whileHandlerWaits(service, (shared) => {
      const { cart } = Object.fromEntries(shared)
      cart.items.push('cake')
      shared.set('cart', cart)
    })
    expect(await service.items()).toEqual(['tea', 'cake'])
  })

  it("sees the waiting handler's edit", async () => {
    await using service = await serve({ longPolls })
    const look = (shared) => expect(new Map(shared).get('cart').items).toEqual(['tea', 'cake'])
    await whileHandlerWaits(service, look, (state) => state.get('cart').items.push('cake'))
  })
})

describe('a long poll', () => {
  async function startPoll(service) {
    const [started, woken] = [deferred(), deferred()]
    const items = service.run(async (state) => {
      started.resolve(state.get('cart'))
      await woken.promise
      return state.get('cart').items
    })
    await started.promise
    return { items, wake: () => woken.resolve() }
  }

  it('sees the edit of the async handler that wakes it', async () => {
    await using service = await serve({ longPolls: true })
    const poll = await startPoll(service)
    await service.run(async (state) => state.get('cart').items.push('cake') && poll.wake())
    expect([await poll.items, await service.items()]).toEqual([
      ['tea', 'cake'],
      ['tea', 'cake'],
    ])
  })

  it("fails if it edits the shared state's object after another call has ended", async () => {
    await using service = await serve({ longPolls: true })
    const [started, gate] = [deferred(), deferred()]
    const editor = service.run(async () => {
      await setImmediate()
      const cart = service.shared.get('cart')
      started.resolve()
      await gate.promise
      cart.items.push('cake')
    })
    await started.promise
    await service.run(async () => {})
    gate.resolve()
    await expect(editor).rejects.toThrow('state.set("cart", value)')
  })

  it('cannot miss the edit of an object that was read before it, because that edit fails', async () => {
    await using service = await serve({ longPolls: true })
    const gate = deferred()
    const sender = service.run(async (state) => {
      const cart = state.get('cart')
      await gate.promise
      cart.items.push('cake')
      poll.wake()
    })
    const poll = await startPoll(service)
    gate.resolve()

    await expect(sender).rejects.toThrow('without an await in between')
    expect([await poll.items, await service.items()]).toEqual([['tea'], ['tea']])
  })
})
