import { expect, it } from 'vitest'
import { createClient, t } from '../../../src/elixir/client/index.ts'
import { atom } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/index.ts'

it("takes a struct's defaults from the node that runs the function", async () => {
  await using cluster = await startCluster(3)
  const [caller, ...apps] = cluster.nodes
  for (const app of apps) {
    app.expose('Elixir.Lease', {
      __struct__: () => ({ __struct__: atom('Elixir.Lease'), id: 0, release: app.name }),
      check: (lease) => (lease as { release: string }).release === app.name,
    })
  }
  const specs = { check: t.spec('check', [t.struct('Lease', { id: t.integer })], t.term) }
  const names = apps.map(({ name }) => name)
  const leases = createClient<{ check(lease: object): Promise<boolean> }>(caller, names, 'Lease', { specs })

  for (let id = 0; id < 30; id++) expect(await leases.check({ id })).toBe(true)
})
