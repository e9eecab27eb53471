import { expectTypeOf, it } from 'vitest'
import type { AccountsClient, CatalogClient, Product, ScopeClient } from './fixtures/generated-app.ts'

declare const accounts: AccountsClient
declare const catalog: CatalogClient
declare const scopes: ScopeClient

it('a program for generated contexts needs no cast', async () => {
  const registered = await accounts.registerUser({ email: 'ada@example.com' })
  if (!registered.ok) return
  const changed = await accounts.updateUserPassword(registered.value, { password: 'a', passwordConfirmation: 'a' })
  if (!changed.ok) return

  const scope = await scopes.forUser(changed.value[0])
  const created = await catalog.createProduct(scope, { name: 'Tea', addressLine1: 'a', meta: { fontSize: 1 } })
  if (!created.ok) return
  await catalog.updateProduct(scope, created.value, { status: 'live' })
  // @ts-expect-error: the schema has no such field
  await catalog.updateProduct(scope, created.value, { title: 'Tea' })

  const deleted = await catalog.deleteProduct(scope, created.value)
  if (deleted.ok) expectTypeOf(deleted.value).toEqualTypeOf<Product>()
})
