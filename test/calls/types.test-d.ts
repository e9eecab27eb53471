import { EventEmitter } from 'node:events'
import { expectTypeOf, it } from 'vitest'
import type {
  CurrentCall,
  Interceptor,
  Pid,
  RemoteStream,
  StandardSchemaV1,
  Term,
  TsunagiNode,
} from '../../src/index.ts'
import type { Money as RegisteredMoney } from './backend/domain.ts'

declare const node: TsunagiNode
declare function schemaOf<Output>(): StandardSchemaV1<unknown, Output>

interface Player {
  name: string
  since: Date
  friends?: Player[]
}
type Json = string | number | boolean | null | Json[] | { [key: string]: Json }

class Money {
  format(): string {
    return ''
  }
}

class Token {
  readonly #value = ''
  readonly length = this.#value.length
}

class Rooms extends EventEmitter {
  readonly size = 4
  join(_player: Player, seat?: number): number {
    return seat ?? this.secret()
  }
  async players(): Promise<Map<string, Player>> {
    return new Map()
  }
  async *watch(_signal?: AbortSignal): AsyncGenerator<bigint> {
    yield 1n
  }
  private secret(): number {
    return 1
  }
}

const pricing = {
  quote: (sku: string, at = new Date(), _signal?: AbortSignal) => ({ sku, at }),
  search: (text: string, _options: { limit: number; signal?: AbortSignal }) => [text],
  reserve: (sku: string, _signal: AbortSignal) => sku,
  anything: (value: unknown) => value,
  terms: (_json: Json, _term: Term, ..._pids: Pid[]) => new Set([new URL('a:b'), /a/, new Float32Array()]),
  nothing(): void {},
  fail(): never {
    throw new Error('no')
  },
}

const player: Player = { name: 'ada', since: new Date() }
const rooms = node.proxy<Rooms>('rooms')
const prices = node.proxy<typeof pricing>('pricing')

it('a proxy has the methods of an object or class, with promises and streams as results', () => {
  node.expose({ pricing, rooms: new Rooms() })
  const inject = <Input, Result = Input>(Class: new () => Input) => new Class() as unknown as Result
  node.expose({ rooms: inject(Rooms), inline: { find: () => ({ id: 1 }) } })

  expectTypeOf(rooms.join(player)).toEqualTypeOf<Promise<number>>()
  expectTypeOf(rooms.players()).toEqualTypeOf<Promise<Map<string, Player>>>()
  expectTypeOf(rooms.watch(AbortSignal.timeout(1))).toEqualTypeOf<RemoteStream<bigint>>()
  expectTypeOf(prices.quote('tea')).toEqualTypeOf<Promise<{ sku: string; at: Date }>>()
  expectTypeOf(prices.anything(1)).toEqualTypeOf<Promise<unknown>>()
  expectTypeOf(prices.nothing()).toEqualTypeOf<Promise<void>>()
  expectTypeOf(prices.fail()).toEqualTypeOf<Promise<never>>()
  expectTypeOf<keyof typeof rooms>().toEqualTypeOf<'join' | 'players' | 'watch'>()
})

it('a call with a mistake does not compile', async () => {
  // @ts-expect-error a misspelled method
  void rooms.jion
  // @ts-expect-error a wrong argument
  void rooms.join('ada')
  // @ts-expect-error a missing argument
  void rooms.join()
  // @ts-expect-error an extra argument
  void rooms.players(1)
  // @ts-expect-error an argument that may be undefined
  void prices.quote(process.env.SKU)
  // @ts-expect-error a wrong result
  void ((await rooms.join(player)) satisfies string)
  // @ts-expect-error a missing await
  void (rooms.join(player) satisfies number)
  // @ts-expect-error a field is not remote
  void rooms.size
  // @ts-expect-error neither is a private method
  void rooms.secret
  // @ts-expect-error nor a method of EventEmitter
  void rooms.emit
  // @ts-expect-error a module is not a function
  void prices('a')
  // @ts-expect-error the result is not a stream
  for await (const _ of rooms.players());
  // @ts-expect-error a misspelled idempotent method
  node.proxy<Rooms>('rooms', { idempotent: ['playrs'] })
  // @ts-expect-error the same with a selector
  node.proxy<Rooms>({ nodes: 'game@*' }, 'rooms', { idempotent: ['playrs'] })
})

it('a value that cannot be sent does not compile', () => {
  // @ts-expect-error a result with methods
  node.expose({ bad: { total: () => ({ sum: new Money() }) } })
  // @ts-expect-error a result with private fields
  node.expose({ bad: { token: () => new Token() } })
  // @ts-expect-error a callback
  node.expose({ bad: { each: (_then: () => void) => 1 } })
  // @ts-expect-error a callback next to an unknown argument
  node.expose({ bad: { each: (_value: unknown, _options?: { onItem: () => void }) => 1 } })
  // @ts-expect-error a promise within a result
  node.expose({ bad: { all: () => [Promise.resolve(1)] } })
  // @ts-expect-error a symbol within a map
  node.expose({ bad: { all: () => new Map([['a', Symbol()]]) } })
  // @ts-expect-error a stream of values that cannot be sent
  node.expose({ bad: { all: (): AsyncIterable<Money> => ({}) as never } })
  // @ts-expect-error an upload of values that cannot be sent
  node.expose({ bad: { upload: (_chunks: AsyncIterable<Money>) => 1 } })
  // @ts-expect-error a class instead of an instance
  node.expose({ Rooms })
  // @ts-expect-error a function instead of a module
  node.expose(pricing)
  // @ts-expect-error the caller is checked too
  void node.proxy<{ total(): Money }>('bad').total()
})

it('a registered type compiles, and the error for any other names its field', () => {
  const shop = node.proxy<{
    total(): { sum: RegisteredMoney }
    lines(): Promise<{ id: number; lines?: { token: Token | null }[] }>
    each(id: number, options?: { onItem: () => void; all: Map<string, Promise<1>> }): void
  }>('shop')

  expectTypeOf(shop.total()).toEqualTypeOf<Promise<{ sum: RegisteredMoney }>>()
  expectTypeOf(shop.lines.field).toEqualTypeOf<'result.lines[].token'>()
  expectTypeOf(shop.each.field).toEqualTypeOf<'args[1].onItem' | 'args[1].all[]'>()
})

it('schemas must fit their methods, without the signals', () => {
  const quote = { args: schemaOf<[string, Date?]>(), result: schemaOf<{ sku: string; at: Date }>() }
  const search = { args: schemaOf<[string, { limit: number }]>() }
  const reserve = { args: schemaOf<[string]>() }
  const watch = { args: schemaOf<[]>(), result: schemaOf<bigint>() }
  node.expose({ pricing, rooms: new Rooms() }, { schemas: { pricing: { quote, search, reserve }, rooms: { watch } } })

  // @ts-expect-error a schema that does not fit the arguments
  node.expose({ pricing }, { schemas: { pricing: { quote: { args: schemaOf<[number]>() } } } })
  // @ts-expect-error a schema that does not fit the result
  node.expose({ pricing }, { schemas: { pricing: { quote: { result: schemaOf<string>() } } } })
  // @ts-expect-error a schema for no method
  node.expose({ pricing }, { schemas: { pricing: { qoute: quote } } })
  // @ts-expect-error a schema for no module
  node.expose({ pricing }, { schemas: { prices: { quote } } })
})

it('an interceptor returns the result or nothing', () => {
  const logging: Interceptor = async (_, next) => {
    await next()
  }
  // @ts-expect-error: the caller expects the method's result.
  const replacing: Interceptor = async () => 1
  expectTypeOf([logging, replacing]).toBeArray()
})

it('a test can fake the current call with a caller and a signal', () => {
  expectTypeOf<{ caller: string; signal: AbortSignal }>().toExtend<CurrentCall>()
})
