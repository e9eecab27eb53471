import { expectTypeOf, it } from 'vitest'
import type { AccountsClient, CatalogClient, Product, VisitClient } from './fixtures/contexts.ts'

declare const accounts: AccountsClient
declare const catalog: CatalogClient
declare const visits: VisitClient

it('a program for contexts without specs needs no cast', async () => {
  const registered = await accounts.signUp({ email: 'ada@example.com' })
  if (!registered.ok) return
  const changed = await accounts.setPin(registered.value, { pin: '1', pinConfirmation: '1' })
  if (!changed.ok) return

  const visit = await visits.start(changed.value)
  const created = await catalog.add(visit, { name: 'Tea', addressLine1: 'a', meta: { fontSize: 1 } })
  if (!created.ok) return
  await catalog.edit(created.value, { status: 'live' })
  // @ts-expect-error: the schema has no such field
  await catalog.edit(created.value, { title: 'Tea' })

  const deleted = await catalog.remove(created.value)
  if (deleted.ok) expectTypeOf(deleted.value).toEqualTypeOf<Product>()
})
