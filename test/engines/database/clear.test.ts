/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { Reads } from '../../../src/engines/database/reads.ts'
import { describeServer, POSTGRES, REDIS, readyStores } from './servers.ts'

const { scan } = Reads.prototype

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, "clear with keep: 'none'", (server) => {
    it('resets a counter that is incremented before the scan reaches it', async () => {
      const engine = kind.engine(server().url)
      await using nodes = await readyStores([engine, engine], { keep: 'none', lease: 60_000 })
      const [admin, web] = nodes.stores
      await web.increment('hits', 100)

      let counted: number | undefined
      using _scan = vi.spyOn(Reads.prototype, 'scan').mockImplementation(async function* (this: Reads, ...args) {
        // The scan of the values follows the one that ends the leases.
        if (args[0] === '') counted ??= await web.increment('hits')
        yield* scan.apply(this, args)
      })
      expect(await admin.clear()).toBe(1)
      expect([counted, await web.increment('hits')]).toEqual([101, 1])
    })
  })
}
