import { describe, expect, it } from 'vitest'
import { Cluster } from '../../support/cluster.ts'

describe('rotating the cookie as docs/operate/security.md describes', () => {
  it('keeps the cluster and its data, and locks out the old cookie', async () => {
    await using cluster = await Cluster.create()
    const start = async (name: string, cookie: string, peers: number) => {
      const node = await cluster.start(name, { cluster: 'shop', cookie })
      await node.store({ heartbeat: 50 }).ready({ nodes: peers, timeout: 30_000 })
      return node
    }
    const old = [await start('a', 'old', 0), await start('b', 'old', 1)]
    await old[0]!.store().increment('orders')

    for (const node of old) {
      node.setCookie(node.name, 'new')
      await node.store().increment('orders')
    }

    const replacements: typeof old = []
    for (const [i, node] of old.entries()) {
      const replacement = await start(`replacement${i}`, 'new', 2)
      await node.leave()
      await replacement.store().increment('orders')
      replacements.push(replacement)
    }
    const [first] = replacements
    expect(await first!.store().take('orders')).toBe(5)

    const outsider = await cluster.start('outsider', { cookie: 'old' })
    await expect(outsider.connect(first!.name)).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
  })
})
