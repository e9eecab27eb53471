import { expectTypeOf, it } from 'vitest'
import { type Atom, atom, type Term, type TsunagiNode, type Tuple, type TupleOf, tuple } from '../src/index.ts'
import { deleteKey, noChange, type StoreEntry } from '../src/store/index.ts'

declare const node: TsunagiNode
interface User {
  id: number
  email: string
}
declare const user: User

it('keeps atoms and tuples wide unless a type is asked for', () => {
  expectTypeOf(atom('ok')).toEqualTypeOf<Atom>()
  expectTypeOf(tuple(atom('ok'), user)).toEqualTypeOf<Tuple>()
  expectTypeOf(['a', 'b'].map(atom)).toEqualTypeOf<Atom[]>()
})

it('adds undefined to the result of an update only if it may delete its key', async () => {
  const store = node.store()
  const kept = await store.update<number>('n', (n = 0) => n + 1)
  expectTypeOf(kept.value).toEqualTypeOf<number>()
  const declared = await store.update<number>('n', (n = 0) => (n > 1 ? n - 1 : deleteKey))
  expectTypeOf(declared.value).toEqualTypeOf<number | undefined>()
  const awaited = await store.update<User>('user', async (old) => old ?? deleteKey)
  expectTypeOf(awaited.value).toEqualTypeOf<User | undefined>()
  const inferred = await store.update('n', (n: number | undefined) => n ?? deleteKey)
  expectTypeOf(inferred.value).toEqualTypeOf<number | undefined>()
  await store.update('n', (old) => (old === 1 ? deleteKey : 1))
  await store.update<number>('n', (_old) => deleteKey)
})

it('infers the value of an update that may return noChange, whose key may be missing', async () => {
  const store = node.store()
  const declared = await store.update<number>('n', (n = 0) => (n > 1 ? noChange : n + 1))
  expectTypeOf(declared.value).toEqualTypeOf<number | undefined>()
  const awaited = await store.update<User>('user', async (old) => (old ? noChange : user))
  expectTypeOf(awaited.value).toEqualTypeOf<User | undefined>()
  const inferred = await store.update('n', (n: number | undefined) => (n === 0 ? deleteKey : (n ?? noChange)))
  expectTypeOf(inferred.value).toEqualTypeOf<number | undefined>()
  // @ts-expect-error the other results are still checked
  await store.update<number>('n', (n) => (n ? noChange : 'one'))
})

it('keeps the inferred types of updates that return no symbol', async () => {
  const store = node.store()
  expectTypeOf(await store.update('n', (n: number | undefined) => (n ?? 0) + 1)).toEqualTypeOf<StoreEntry<number>>()
  expectTypeOf(await store.update<User>('user', async (old) => old ?? user)).toEqualTypeOf<StoreEntry<User>>()
  expectTypeOf(await store.update('user', () => user)).toEqualTypeOf<StoreEntry<User>>()
  expectTypeOf(await store.update('any', (old) => old ?? null)).toEqualTypeOf<StoreEntry<Term>>()
  // @ts-expect-error the key may be missing
  await store.update('any', (old) => old)
  // @ts-expect-error one branch returns nothing
  await store.update('list', (list: string[] = []) => (list.length > 0 ? undefined : ['tea']))
  // @ts-expect-error the function returns nothing
  await store.update<User>('user', async () => {})
})

it('checks the name of a typed atom', () => {
  const role: Atom<'admin' | 'member'> = atom('admin')
  expectTypeOf(role.name).toEqualTypeOf<'admin' | 'member'>()
  // @ts-expect-error not one of the names
  atom<'admin' | 'member'>('amdin')
})

it('checks the elements of a typed tuple', () => {
  const reply = tuple<[Atom<'ok'>, User]>(atom('ok'), user)
  expectTypeOf(reply).toEqualTypeOf<TupleOf<[Atom<'ok'>, User]>>()
  expectTypeOf(reply[1].email).toEqualTypeOf<string>()
  expectTypeOf(reply).toExtend<Term>()
  // @ts-expect-error an element is missing
  tuple<[Atom<'ok'>, User]>(atom('ok'))
})

it('checks both sides of a typed service', async () => {
  node.store().service<User, number>('users', () => ({ handleCall: async ({ id }) => id }))
  node.store().service('inferred', () => ({ handleCall: (request: User) => request.id }))
  node.store().service('untyped', () => ({ handleCall: (request) => expectTypeOf(request).toEqualTypeOf<Term>() }))
  // @ts-expect-error the reply is not a number
  node.store().service<User, number>('users', () => ({ handleCall: ({ email }) => email }))

  const users = node.service<User, number>('users')
  expectTypeOf(await users.call(user)).toEqualTypeOf<number>()
  // @ts-expect-error the request is not a user
  await users.call('ada')
})

it('checks the metadata of a typed presence', () => {
  const presence = node.pubsub('Shop').presence<User>({ name: 'Online' })
  presence.track('lobby', 'ada', user).update((meta) => ({ ...meta, id: meta.id + 1 }))
  presence.on('join', ({ meta }) => expectTypeOf(meta).toEqualTypeOf<User>())
  expectTypeOf(presence.get('lobby', 'ada')).toEqualTypeOf<User[]>()
  // @ts-expect-error `email` is missing
  presence.track('lobby', 'ada', { id: 1 })
})
