import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { parseRecord, recordWrite } from '../../src/actors/record-format.ts'
import { MERGE_PREFIX } from '../../src/actors/record-merge.ts'
import { StorageActor, silentLogger, type TsunagiNode } from '../../src/index.ts'
import { STORAGE_PREFIX } from '../../src/store/engine/actor-keys.ts'
import type { Entry } from '../../src/store/engine/engine.ts'
import { type Store, storeInternals } from '../../src/store/store.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { EVENTUALLY, range, startHosts } from './hosts.ts'
import { collect } from './observed-host.ts'

class Channel extends StorageActor {
  override state = { topic: '' }

  write(topic: string, values: Record<string, string> = {}, alarm: number | null = null): void {
    this.state.topic = topic
    this.setAlarm(alarm)
    for (const [key, value] of Object.entries(values)) this.storage.put(key, value)
  }

  async read() {
    return { topic: this.state.topic, values: Object.fromEntries(await this.storage.list()) }
  }

  protected override onAlarm(): void {}
}

const ADDRESS = 'Channel:a'
const KEY = `actor:${ADDRESS}`
const many = (value: string) => Object.fromEntries(range(450).map((i) => [`${value}${i}`, value]))
const coreOf = (node: TsunagiNode) => storeInternals(node.stores()[0] as Store).core
const countKeys = async (node: TsunagiNode, prefix: string) => (await collect(coreOf(node).scan(prefix, false))).length

/** Plays both sides of a partition in one cluster, so that a test can choose which record the store keeps. */
async function start() {
  const { caller, host, hosts } = await startHosts({ Channel }, { hosts: 2 })
  const core = coreOf(host)

  async function snapshot(): Promise<Entry> {
    await caller.stopActor('Channel', 'a')
    await core.catchUp()
    return (await core.read(KEY)) as Entry
  }

  /** Without an entry, the cluster no longer knows the actor, like an empty node. */
  async function replaceRecord(entry?: Entry, changes = {}): Promise<void> {
    const { version } = await snapshot()
    const write = entry && recordWrite(ADDRESS, { ...parseRecord(ADDRESS, entry), ...changes }, version)
    await core.engine.submit({ kind: 'batch', writes: [write ?? { kind: 'delete', key: KEY }] })
    await Promise.all(hosts.map((each) => coreOf(each).catchUp()))
  }

  async function discard(discarded: Entry): Promise<void> {
    await core.catchUp()
    const conflict = { key: KEY, discarded, kept: await core.read(KEY) }
    for (const each of hosts) each.stores()[0]?.emit('conflict', conflict)
  }

  return { caller, host, channel: caller.actor<Channel>('Channel', 'a'), snapshot, replaceRecord, discard }
}

describe("a conflict between an actor's records", () => {
  it.each(['older', 'newer'])("keeps the older state and both sides' keys if the store keeps the %s", async (kept) => {
    const { host, channel, snapshot, replaceRecord, discard } = await start()
    await channel.write('old', { ...many('old'), both: 'old' })
    await replaceRecord(await snapshot(), { origin: [1, 0] })
    const older = await snapshot()
    await replaceRecord()
    await channel.write('new', { ...many('new'), both: 'new' })
    const newer = await snapshot()
    if (kept === 'older') await replaceRecord(older)
    await channel.read()

    await discard(kept === 'older' ? newer : older)

    expect(await channel.read()).toEqual({ topic: 'old', values: { ...many('old'), ...many('new'), both: 'old' } })
    await expect.poll(() => countKeys(host, MERGE_PREFIX), EVENTUALLY).toBe(0)
    expect(await countKeys(host, STORAGE_PREFIX)).toBe(901)
  })

  it('restores the state and the alarm of an actor that an empty node has only read', async () => {
    const { host, channel, snapshot, replaceRecord, discard } = await start()
    const time = Date.now() + 3_600_000
    await channel.write('old', {}, time)
    const older = await snapshot()
    await replaceRecord()
    await host.stores()[0]?.delete(`alarm:${ADDRESS}`)
    expect((await channel.read()).topic).toBe('')

    await discard(older)

    expect((await channel.read()).topic).toBe('old')
    await expect.poll(() => host.stores()[0]?.get(`alarm:${ADDRESS}`), EVENTUALLY).toBe(time)
  })

  it('treats a record without an origin, as 0.5.0 writes it, as the older one', async () => {
    const { channel, snapshot, replaceRecord, discard } = await start()
    await channel.write('old')
    await replaceRecord(await snapshot(), { origin: undefined })
    const older = await snapshot()
    await replaceRecord()
    await channel.write('new', { key: 'new' })

    await discard(older)

    expect(await channel.read()).toEqual({ topic: 'old', values: { key: 'new' } })
  })

  it.each([{}, { next: 'new' }])('does not undo a deletion that the store has kept, followed by %o', async (values) => {
    const { caller, host, channel, snapshot, discard } = await start()
    await channel.write('old', { key: 'old' })
    const before = await snapshot()
    await caller.deleteActor('Channel', 'a')
    await channel.write('', values)
    const { storageId } = parseRecord(ADDRESS, before)
    await expect.poll(() => countKeys(host, 'actor-trash:'), EVENTUALLY).toBe(0)
    const write = { kind: 'put', key: `${STORAGE_PREFIX}${storageId}\0kother side`, value: 'old' } as const
    await coreOf(host).engine.submit({ kind: 'batch', writes: [write] })

    await discard(before)

    expect(await channel.read()).toEqual({ topic: '', values })
    await expect.poll(() => countKeys(host, STORAGE_PREFIX), EVENTUALLY).toBe(Object.keys(values).length)
  })

  it.each([{}, { next: 'new' }])(
    'completes a deletion that the store has discarded, followed by %o',
    async (values) => {
      const { caller, host, channel, snapshot, replaceRecord, discard } = await start()
      await channel.write('old', { key: 'old' })
      const before = await snapshot()
      await caller.deleteActor('Channel', 'a')
      await channel.write('', values)
      const deleted = await snapshot()
      await expect.poll(() => countKeys(host, 'actor-trash:'), EVENTUALLY).toBe(0)
      await replaceRecord(before)
      await channel.write('other side', { added: 'other side' })

      await discard(deleted)

      expect(await channel.read()).toEqual({ topic: '', values })
      await expect.poll(() => countKeys(host, STORAGE_PREFIX), EVENTUALLY).toBe(Object.keys(values).length)
    },
  )

  it('is finished by hosts that find only the marker', async () => {
    const { host, channel, snapshot, replaceRecord } = await start()
    await channel.write('lost', { moved: 'yes' })
    const { storageId } = parseRecord(ADDRESS, await snapshot())
    await replaceRecord()
    await channel.write('kept', { own: 'yes' })

    await host.stores()[0]?.put(MERGE_PREFIX + storageId, ADDRESS)

    await expect.poll(() => channel.read(), EVENTUALLY).toEqual({ topic: 'kept', values: { own: 'yes', moved: 'yes' } })
  })

  it.each([0, 1])('keeps the successor on side %i of a deleted actor whose record has expired', async (side) => {
    await using cluster = await startCluster(2, { logger: silentLogger })
    const [live, stale] = [cluster.nodes[side], cluster.nodes[1 - side]] as [TsunagiNode, TsunagiNode]
    const channelOn = (node: TsunagiNode) => node.actor<Channel>('Channel', 'a')
    for (const node of cluster.nodes) await node.hostActors({ Channel })
    await channelOn(live).write('deleted')
    await live.stopActor('Channel', 'a')
    for (const node of cluster.nodes) await coreOf(node).catchUp()

    cluster.partition([stale])
    await live.deleteActor('Channel', 'a')
    await live.stores()[0]?.delete(KEY)
    await channelOn(live).write('successor')
    expect((await channelOn(stale).read()).topic).toBe('deleted')
    for (const node of cluster.nodes) await node.stores()[0]?.put(node.name, true)
    await cluster.heal()

    await expect.poll(() => live.stores()[0]?.peek(stale.name), EVENTUALLY).toBe(true)
    await expect.poll(() => stale.stores()[0]?.peek(live.name), EVENTUALLY).toBe(true)
    for (const node of cluster.nodes) expect((await channelOn(node).read()).topic).toBe('successor')
  })

  it('loses nothing when an empty node starts before the node with the data', { tags: ['long'] }, async () => {
    const root = mkdtempSync(join(tmpdir(), 'tsunagi-actors-'))
    onTestFinished(() => rmSync(root, { recursive: true, force: true }))
    await using cluster = await startCluster(0, { logger: silentLogger })
    async function startHost(name: string): Promise<TsunagiNode> {
      const node = await cluster.add({ stores: { directory: join(root, name) } })
      await node.hostActors({ Channel })
      return node
    }

    const established = await startHost('established')
    await established.actor<Channel>('Channel', 'a').write('old', many('old'))
    await established.leave()
    const channel = (await startHost('empty')).actor<Channel>('Channel', 'a')
    await channel.write('new', { key: 'new' })
    await startHost('established')

    await expect
      .poll(() => channel.read(), EVENTUALLY)
      .toEqual({ topic: 'old', values: { ...many('old'), key: 'new' } })
  })
})
