import { describe, expectTypeOf, it } from 'vitest'
import type { TsunagiNode } from '../../../src/index.ts'
import { type AccountsClient, createAccountsClient, type User } from './fixtures/accounts.ts'
import type { CatalogClient } from './fixtures/catalog.ts'

declare const node: TsunagiNode
declare const accounts: AccountsClient
declare const catalog: CatalogClient
declare const user: User

describe('a generated client', () => {
  it('rejects misspelled enum values, options and fields', async () => {
    // @ts-expect-error: no such role
    await accounts.listUsers({ role: 'admni' })
    // @ts-expect-error: no such option
    await accounts.listUsers({ pageSzie: 1 })
    // @ts-expect-error: no such role
    await accounts.updateUser(user, { role: 'admni' })
    // @ts-expect-error: no such field
    await accounts.createUser({ email: 'ada@example.com', addresses: [{ zip: '12345' }] })
    // @ts-expect-error: no such function
    createAccountsClient(node, 'my_app@*', { idempotent: ['listUser'] })
  })

  it('requires a check before a result is used', async () => {
    const result = await accounts.createUser(new Map([['terms_accepted', true]]))
    // @ts-expect-error: the result may be an error
    result.value

    if (result.ok) expectTypeOf(result.value.insertedAt).toEqualTypeOf<Date>()
    else expectTypeOf(result.error.errors.email).toEqualTypeOf<readonly string[] | undefined>()
  })

  it('relates results to arguments', async () => {
    expectTypeOf(await catalog.first(['tea'], null)).toEqualTypeOf<string | null>()
    expectTypeOf((await catalog.find(1)).unitPrice).toEqualTypeOf<number>()
    expectTypeOf(await catalog.untyped(1)).toBeUnknown()
    // @ts-expect-error: only Elixir can create an opaque value
    await catalog.isStart(['at', 1])
  })
})
