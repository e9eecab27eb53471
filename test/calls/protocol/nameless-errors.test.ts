import { expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'

it('a proxy restores a single nameless error class, and does not confuse two of them', async () => {
  const [NotFound, Declined] = [class extends Error {}, class extends Error {}]
  await using cluster = await Cluster.create()
  const provider = await cluster.start('provider')
  provider.expose({ orders: { pay: () => Promise.reject(new Declined()) } })
  const caller = await cluster.join('caller')
  const classWith = (errors) =>
    caller
      .proxy('orders', { errors })
      .pay()
      .catch((error) => error.constructor)

  expect(await classWith([Declined])).toBe(Declined)
  expect(await classWith([NotFound, Declined])).toBe(Error)
})
