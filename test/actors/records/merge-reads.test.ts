/** @module-tag long */
import { expect, it } from 'vitest'
import { StorageActor, silentLogger, type TsunagiNode } from '../../../src/index.ts'
import { summarize, withoutLastChanges } from '../../../src/store/engine/actor-keys.ts'
import { type Store, storeInternals } from '../../../src/store/store.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { EVENTUALLY } from '../hosts.ts'

class Note extends StorageActor {
  override state = { text: '', starts: 0 }

  protected override onStart(): void {
    if (this.id.startsWith('counting')) this.state.starts++
  }

  write(text: string): void {
    this.state.text = text
  }

  attach(key: string): void {
    this.storage.put(key, true)
  }

  async read(): Promise<string> {
    return [this.state.text, ...(await this.storage.list()).keys()].join()
  }
}

it('keeps the changes of either side if the other has only read, started or attached to an actor', async () => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const [a, b] = cluster.nodes as [TsunagiNode, TsunagiNode]
  for (const node of cluster.nodes) await node.hostActors({ Note })
  const note = (node: TsunagiNode, id: string) => node.actor<Note>('Note', id, { timeout: 40_000 })
  const kinds = ['read', 'counting', 'attached', 'deleted', 'reused']
  const sides = [[0, a, b] as const, [1, b, a] as const]

  async function settle(key: string): Promise<void> {
    for (const node of cluster.nodes) await node.stores()[0]?.put(key + node.name, true)
    await cluster.heal()
    const arrived = () => sides.every(([, near, far]) => near.stores()[0]?.peek(key + far.name))
    await expect.poll(arrived, EVENTUALLY).toBe(true)
  }

  for (const [i] of sides) {
    for (const kind of kinds) await note(a, kind + i).write('shared')
    await a.deleteActor('Note', `reused${i}`)
    for (const kind of kinds) await a.stopActor('Note', kind + i)
  }
  await settle('before')
  const { bytes } = storeInternals(a.stores()[0] as Store).core.live('actor:Note:read0') ?? { bytes: Buffer.alloc(0) }
  expect(summarize(bytes)?.lastChanges).toHaveLength(3)
  expect(summarize(withoutLastChanges(bytes))).toEqual({ ...summarize(bytes), lastChanges: [], lastRequest: undefined })

  cluster.partition([a])
  for (const [i, writer, reader] of sides) {
    for (const kind of ['read', 'counting', 'attached']) await note(writer, kind + i).write('changed')
    await writer.deleteActor('Note', `deleted${i}`)
    await note(writer, `reused${i}`).attach('key')
    for (const kind of kinds) await note(reader, kind + i).read()
    await note(reader, `attached${i}`).attach('key')
  }
  await settle('during')

  for (const [i] of sides) {
    const readAll = () => Promise.all(kinds.map((kind) => note(a, kind + i).read()))
    await expect.poll(readAll, EVENTUALLY).toEqual(['changed', 'changed', 'changed,key', '', ',key'])
  }
})
