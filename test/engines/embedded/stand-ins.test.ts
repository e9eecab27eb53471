/**
 * @module-tag isolated
 * @module-tag long
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import * as osProcess from '../../../src/base/os-process.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeWithSecondLoopback } from '../../support/system.ts'

let cluster: Cluster
let root: string

beforeEach(async () => {
  cluster = await Cluster.create()
  root = mkdtempSync(join(tmpdir(), 'tsunagi-stand-ins-'))
})

afterEach(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(root, { recursive: true, force: true })
})

/** Nodes with the same name before the `@` are instances of one application. Each machine has its own disk. */
async function start(machine: number, peers: readonly TsunagiNode[] = [], application = 'shop') {
  const host = `127.0.0.${machine}`
  const options = { name: `${application}@${host}`, epmd: false, listen: { host, port: 0 } } as const
  const node = await cluster.start(application, { ...options, stores: { directory: join(root, host) } })
  for (const peer of peers) await node.connect(`${peer.name}:${peer.listening?.port}`)
  return node
}

const standsIn = (node: TsunagiNode) => node.stores().length === 0 && node.whereis('tsunagi_store.mesh') !== undefined

describeWithSecondLoopback(() => {
  describe('a store that is opened on first use', () => {
    it('survives deploys during which nobody uses it, whatever its options', async () => {
      let node = await start(1)
      await node.store({ access: 'none' }).put('order', 'paid')
      for (const machine of [2, 3]) {
        const next = await start(machine, [node])
        await node.leave()
        node = next
      }

      expect([standsIn(node), node.isReady()]).toEqual([true, true])
      expect(await node.store({ access: 'none' }).get('order', { consistent: true })).toBe('paid')
      expect(await node.store().increment('count')).toBe(1)
    })

    it('survives if all of its holders leave at once', async () => {
      const old: TsunagiNode[] = []
      for (const machine of [1, 2, 3]) {
        old.push(await start(machine, old))
        await old.at(-1)?.store().put('order', 'paid', { timeout: 30_000 })
      }
      const next = await start(4, old)
      await Promise.all(old.map((node) => node.leave()))
      expect(await next.store().get('order', { consistent: true, timeout: 30_000 })).toBe('paid')
    })

    it('is on up to three machines before they turn ready, and so survives a crash of its only user', async () => {
      using _elsewhere = vi.spyOn(osProcess, 'processState').mockReturnValue(undefined)
      const nodes = [await start(1)]
      await nodes[0].store().put('order', 'paid')
      for (const machine of [2, 3]) {
        const node = await start(machine, nodes)
        await vi.waitFor(() => expect(node.unreadyReason()).toContain("a copy of another node's store"), 20_000)
        await vi.waitFor(() => expect(node.isReady()).toBe(true), 20_000)
        nodes.push(node)
      }
      expect(nodes.map(standsIn)).toEqual([false, true, true])

      await nodes[0].close()
      expect(await nodes[1].store().get('order', { consistent: true, timeout: 30_000 })).toBe('paid')
    })

    it('is found in the directory of a node that has not opened it', async () => {
      const first = await start(1)
      await first.store().put('order', 'paid')
      await first.leave()

      const empty = await start(2, [await start(1)])
      expect(await empty.store().get('order', { consistent: true, timeout: 30_000 })).toBe('paid')
    })

    it('gets its quorum from a node that has the vote, but has not opened the store', async () => {
      const a = await start(1)
      await a.store().ready()
      const b = await start(2, [a], 'worker')
      await b.store().ready()
      await a.leave()
      await b.store().put('order', 'paid')
      await b.leave()

      const idle = await start(2, [], 'worker')
      const again = await start(1, [idle])
      expect(await again.store().get('order', { consistent: true, timeout: 20_000 })).toBe('paid')
    })

    it("is not given to another application's node", async () => {
      const node = await start(1)
      await node.store().put('order', 'paid')
      const other = await start(2, [node], 'mailer')
      await node.leave()
      expect(standsIn(other)).toBe(false)
    })
  })
})
