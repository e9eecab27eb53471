import { EventEmitter, on } from 'node:events'
import { describe, expect, it } from 'vitest'
import { Actor } from '../../src/index.ts'
import { Log, range } from './hosts.ts'
import { startObservedHost } from './observed-host.ts'

describe('a field that refers to a part of the state', () => {
  class Cart extends Actor {
    override state = { items: new Set<string>(), visits: 0 }
    readonly #items = this.state.items

    add(item: string): number {
      this.#items.add(item)
      if (item === '') throw new Error('empty')
      return this.state.items.size
    }

    visitAndFail(): void {
      throw new Error(`visit ${++this.state.visits}`)
    }

    attach(): void {
      for (const item of this.state.items) this.#items.add(item)
      this.state.items = this.#items
    }
  }
  const LOST = { code: 'ERR_ACTOR_STATE', message: expect.stringContaining('state.items') }

  it('fails a write after a restart, unless the object is back in the state', async () => {
    const { node, passUntil } = await startObservedHost({ Cart })
    const cart = node.actor<Cart>('Cart', 'a')
    await cart.add('tea')
    await node.stopActor('Cart', 'a')

    await expect(cart.add('cake')).rejects.toMatchObject(LOST)
    await expect(passUntil(cart.add('cake'))).rejects.toMatchObject(LOST)
    await passUntil(cart.attach())
    expect(await cart.add('cake')).toBe(2)
  })

  it('works after a rollback of another part, and fails after a rollback of its own', async () => {
    const cart = (await startObservedHost({ Cart })).node.actor<Cart>('Cart', 'a')

    for (const _ of range(5)) await expect(cart.visitAndFail()).rejects.toThrow('visit 1')
    expect(await cart.add('tea')).toBe(1)

    await expect(cart.add('')).rejects.toThrow('empty')
    await expect(cart.add('cake')).rejects.toMatchObject(LOST)
  })

  it('does not cause a shared initial value to be changed or frozen', async () => {
    const initial = { items: [] as unknown[] }
    class Shared extends Log {
      override state = initial
      reset(): void {
        this.state = { items: ['own'] }
      }
    }
    const { node } = await startObservedHost({ Shared })
    const shared = node.actor<Shared>('Shared', 'a')
    await shared.reset()
    await node.stopActor('Shared', 'a')

    expect(await shared.add(1)).toBe(2)
    expect(initial.items.push('other')).toBe(1)
    expect(await shared.add(2)).toBe(3)
  })
})

describe('a host', () => {
  class Careless extends Log {
    share(): void {
      const player = {}
      this.state.items.push(player, player)
    }
    changeLater(): void {
      queueMicrotask(() => this.add(1))
    }
    remind(): void {
      this.setAlarm(Date.now() + 3_600_000)
    }
    overflow(): void {
      this.add('x'.repeat(2000))
    }
  }

  it.for([
    ['share', 'state.items[0] and state.items[1] are the same object'],
    ['changeLater', 'changed outside a turn'],
    ['remind', 'no onAlarm()'],
    ['overflow', 'limits.actorStateBytes'],
  ] as const)('reports the mistake in %s() once, even after many correct turns', async ([method, message]) => {
    const { node, logged } = await startObservedHost({ Careless }, {}, { limits: { actorStateBytes: 1000 } })
    await Promise.all(range(150).map((item) => node.actor<Log>('Careless', 'correct').add(item)))

    for (const id of ['a', 'b']) {
      await node
        .actor<Careless>('Careless', id)
        [method]()
        .catch(() => {})
      await node.stopActor('Careless', id)
    }

    expect(logged).toEqual([expect.stringContaining(message)])
  })

  it('reports stored actors whose class no node hosts', async () => {
    const { node, logged, pass } = await startObservedHost({ Log })
    await node.actor<Log>('Log', 'a').add(1)
    for (const id of ['a', 'b']) await node.stores()[0]?.put(`actor:Renamed:${id}`, [1, null, null, [1], []])

    await pass(35_000)

    expect(logged).toEqual([expect.stringContaining('class Renamed has stored actors')])
  })

  it('lets a stream keep up with an actor that always has a commit pending', async () => {
    class Ticker extends Actor {
      override state = 0
      readonly #events = new EventEmitter()
      listen(): AsyncIterable<unknown> {
        return on(this.#events, 'tick')
      }
      run(): void {
        const tick = (): void => {
          for (const _ of range(10)) this.#events.emit('tick', ++this.state)
          setImmediate(() => this.signal.aborted || this.runExclusive(tick))
        }
        tick()
      }
      count(): number {
        return this.state
      }
    }
    const ticker = (await startObservedHost({ Ticker })).node.actor<Ticker>('Ticker', 'a')
    const stream = await ticker.listen()
    await ticker.run()

    for (const i of range(1000)) expect((await stream.next()).value).toEqual([i + 1])
    expect(await ticker.count()).toBeLessThan(2000)
  })
})
