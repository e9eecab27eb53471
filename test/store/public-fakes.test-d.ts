import { expectTypeOf, it } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import type { Leader, ServiceClient, Store, StoreOptions } from '../../src/store/index.ts'

it('a fake needs no internal members', () => {
  expectTypeOf<Pick<ServiceClient, 'name' | 'node' | 'call'>>().toExtend<ServiceClient>()
})

it('wrappers and fakes of node.store get exactly the options', () => {
  expectTypeOf<TsunagiNode['store']>().toEqualTypeOf<(options?: StoreOptions) => Store>()
})

it('the parameters of a fake listener method are inferred', () => {
  const on: Leader['on'] = (_event, _listener) => ({}) as Leader
  expectTypeOf<Parameters<typeof on>[0]>().toEqualTypeOf<'change'>()
})
