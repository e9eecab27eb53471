/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { silentLogger } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

// An old client that a bundle contains, while no package.json says so.
vi.mock('postgres', () => ({ default: () => ({ options: {} }) }))

it('refuses an old client with the command that upgrades it', async () => {
  await using cluster = await startCluster(1, { logger: silentLogger })
  const store = cluster.nodes[0].store({ engine: postgres('postgres://shop@127.0.0.1:1/shop') })
  await expect(store.ready()).rejects.toThrow('needs postgres 4.2.0 or newer: npm install postgres@4')
})
