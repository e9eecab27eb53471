/** @module-tag long */
import { expect, it } from 'vitest'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'

const LIMIT = { code: 'ERR_LIMIT' }

/** Small in memory, with an encoding of 2^40 texts. */
function hugeValue() {
  let value = { text: 'x'.repeat(50_000) }
  for (let i = 0; i < 40; i++) value = { left: value, right: value }
  return value
}

describeEveryEngine('a write', (open) => {
  it('is rejected if its value could not be read back, or is too large, and the key keeps its value', async () => {
    await using scene = await open()
    const [store] = scene.stores
    await store.put('key', 'kept')
    const numbers = new Array(17_000).fill(new Array(1000).fill(1))
    for (const value of [numbers, 'x'.repeat(480_000_000), hugeValue()]) {
      await expect(store.put('key', value)).rejects.toMatchObject(LIMIT)
    }
    expect(await store.get('key')).toBe('kept')
  })

  it('of many values stops encoding them at the limit', async () => {
    await using scene = await open()
    const text = 'x'.repeat(2 ** 20)
    const entries = Array.from({ length: 70 }, (_, i) => [`key${i}`, text])
    await expect(scene.stores[0].putMany([...entries, ['unreached', () => {}]])).rejects.toMatchObject(LIMIT)
  })
})

it('a call or a message that is too large fails alone', { timeout: 60_000 }, async () => {
  await using cluster = await startCluster(2)
  const [caller, provider] = cluster.nodes
  await provider.expose({ mail: { echo: (value) => value, render: hugeValue } })
  const mail = caller.proxy('mail', { timeout: 50_000 })

  await expect(mail.echo(hugeValue())).rejects.toMatchObject(LIMIT)
  await expect(mail.render()).rejects.toMatchObject(LIMIT)
  expect(() =>
    caller.send(
      provider.spawn((self) => self.receive()),
      hugeValue(),
    ),
  ).toThrow('too large')
  expect(await mail.echo(1)).toBe(1)
})

it.each([{ values: 'json' }, { instances: 'json' }])('%o does not expand shared references first', async (options) => {
  await using cluster = await startCluster(2, options)
  const [caller, provider] = cluster.nodes
  await provider.expose({ mail: { echo: (value) => value } })
  await expect(caller.proxy('mail').echo(hugeValue())).rejects.toMatchObject(LIMIT)
  await expect(caller.store().put('key', hugeValue())).rejects.toMatchObject(LIMIT)

  const rows = new Array(60_000).fill({ tags: ['a'] })
  expect(await caller.proxy('mail', { timeout: 50_000 }).echo(rows)).toEqual(rows)
})
