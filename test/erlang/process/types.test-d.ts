import { expectTypeOf, it } from 'vitest'
import type { Destination } from '../../../src/erlang/process/address.ts'
import { GenServer } from '../../../src/erlang/process/gen-server.ts'
import type { Process } from '../../../src/erlang/process/process.ts'
import type { ProcessSystem } from '../../../src/erlang/process/process-system.ts'
import type { Pid } from '../../../src/erlang/term/identifiers.ts'
import { isTuple, type Term, type Tuple } from '../../../src/erlang/term/term.ts'

declare const system: ProcessSystem
declare const self: Process

class Adder extends GenServer<number, number, 'reset'> {
  #sum = 0

  override handleCall(request: number) {
    this.#sum += request
    return this.#sum
  }

  override handleCast(_reset: 'reset') {
    this.#sum = 0
  }
}

it('a server types its calls and casts', async () => {
  const adder = await system.start(Adder)
  expectTypeOf(await adder.call(1)).toEqualTypeOf<number>()
  adder.cast('reset')
  // @ts-expect-error the request must be a number
  await adder.call('1')
  // @ts-expect-error not a declared cast
  adder.cast('other')
})

it('a call is typed by its server reference', async () => {
  const adder = await system.start(Adder)
  expectTypeOf(await system.call(adder, 1)).toEqualTypeOf<number>()
  system.cast(adder, 'reset')
  // @ts-expect-error the request must be a number
  await system.call(adder, '1')
  // @ts-expect-error not a declared cast
  system.cast(adder, 'other')
  expectTypeOf(await self.call(adder, 1)).toEqualTypeOf<number>()
  // @ts-expect-error the request must be a number
  await self.call(adder, '1')
  // Other servers can be registered there, so the type is unknown.
  expectTypeOf(await system.call(adder.pid, '1')).toEqualTypeOf<Term>()
  expectTypeOf(await system.call({ name: 'adder', node: 'b@host' }, '1')).toEqualTypeOf<Term>()
  expectTypeOf(await system.call('adder' as Destination, '1')).toEqualTypeOf<Term>()
  system.cast('adder', 1)
})

it('a child specification has exactly one kind', async () => {
  const supervisor = await system.supervise({
    strategy: 'rest_for_one',
    children: [
      { id: 'adder', server: Adder, name: 'adder' },
      { id: 'handlers', server: { handleCall: (request: number) => request } },
      { id: 'loop', process: async (self) => void (await self.receive()), restart: 'transient' },
      { id: 'inner', supervisor: { children: [] }, shutdown: 1000 },
      { id: 'http', start: (self) => ({ close: () => self.pid }) },
    ],
  })
  expectTypeOf(await supervisor.startChild({ process: () => {} })).toEqualTypeOf<Pid>()
  // @ts-expect-error nothing to start
  await supervisor.startChild({ id: 'none' })
  // @ts-expect-error invalid restart type
  await supervisor.startChild({ process: () => {}, restart: 'always' })
  // @ts-expect-error nothing to close
  await supervisor.startChild({ start: () => 5 })
})

it('an untyped server accepts and returns terms', async () => {
  class Plain extends GenServer {
    override async handleCall(request: Term) {
      return request
    }
  }
  const plain = await system.start(() => new Plain(), { name: 'plain' })
  expectTypeOf(await plain.call('anything')).toEqualTypeOf<Term>()
  // @ts-expect-error a function is not a valid term
  await plain.call(() => 1)
})

it('a type guard narrows the received message', async () => {
  expectTypeOf(await self.receive(isTuple)).toEqualTypeOf<Tuple>()
  expectTypeOf(await self.receive()).toEqualTypeOf<Term>()
  expectTypeOf(await self.receive((message) => message === 1)).toEqualTypeOf<1>()
  expectTypeOf(await self.receive((message) => String(message) === '1')).toEqualTypeOf<Term>()
  for await (const message of self) expectTypeOf(message).toEqualTypeOf<Term>()
})

it('exit never returns with one argument, and sends a signal with two', () => {
  expectTypeOf(() => self.exit('reason')).returns.toEqualTypeOf<never>()
  expectTypeOf((pid: Pid) => self.exit(pid, 'reason')).returns.toEqualTypeOf<void>()
})

it('spawn options are checked', () => {
  system.spawn(() => {}, { name: 'a', trapExit: true, overflow: 'drop' })
  // @ts-expect-error invalid overflow policy
  system.spawn(() => {}, { overflow: 'grow' })
})

it('messages can be typed with interfaces as well as type aliases', async () => {
  interface Sale {
    item: string
    price: number
  }
  class Shop extends GenServer<Sale, Sale> {
    override handleCall(sale: Sale) {
      return sale
    }
  }
  const sale: Sale = { item: 'tea', price: 4.5 }
  const shop = await system.start(Shop)
  expectTypeOf(await shop.call(sale)).toEqualTypeOf<Sale>()
  self.send('shop', sale)
  self.cast('shop', sale)
  expectTypeOf(await self.call<Sale>('shop', sale)).toEqualTypeOf<Sale>()
  expectTypeOf((await self.call('shop', sale)) as Sale).toEqualTypeOf<Sale>()
  expectTypeOf(await self.call('shop', sale)).toEqualTypeOf<Term>()
})
