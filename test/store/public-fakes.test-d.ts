import { expectTypeOf, it } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import type { RetainedValues } from '../../src/pubsub/index.ts'
import type { Leader, ServiceClient, Store, StoreOptions } from '../../src/store/index.ts'

type Public<T> = { [K in keyof T]: T[K] }

it('a fake needs no internal members that were added later', () => {
  expectTypeOf<Pick<ServiceClient, 'name' | 'node' | 'call'>>().toExtend<Public<ServiceClient>>()
  expectTypeOf<Omit<RetainedValues, 'isTooFarAhead'>>().toExtend<Public<RetainedValues>>()
})

it('node.store takes a name, and a fake of it needs to take only options', () => {
  expectTypeOf(({} as TsunagiNode).store('carts')).toEqualTypeOf<Store>()
  expectTypeOf<Parameters<TsunagiNode['store']>>().toExtend<[options?: StoreOptions | undefined]>()
  expectTypeOf<[options?: StoreOptions | undefined]>().toExtend<Parameters<TsunagiNode['store']>>()
  expectTypeOf<{ store(options: StoreOptions): Store }>().toExtend<Pick<TsunagiNode, 'store'>>()
  expectTypeOf<(options?: StoreOptions) => Store>().toExtend<TsunagiNode['store']>()
  const store: TsunagiNode['store'] = (options) => ({ name: options?.name }) as Store
  expectTypeOf(store).returns.toEqualTypeOf<Store>()
})

it('a wrapper of node.store can spread its options', () => {
  const node = {} as TsunagiNode
  const wrapper: Pick<TsunagiNode, 'store'> = { store: (options) => node.store({ ...options, name: 'isolated' }) }
  expectTypeOf(wrapper.store(process.env.STORE)).toEqualTypeOf<Store>()
  const named: TsunagiNode['store'] = (options) => node.store({ ttl: 1, ...options }.name)
  expectTypeOf(named).returns.toEqualTypeOf<Store>()
  // @ts-expect-error options are still checked
  node.store({ nmae: 'carts' })
})

it('the parameters of a fake listener method are inferred', () => {
  const on: Leader['on'] = (_event, _listener) => ({}) as Leader
  expectTypeOf<Parameters<typeof on>[0]>().toEqualTypeOf<'change'>()
})
