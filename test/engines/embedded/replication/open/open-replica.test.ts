import { describe, expect, it } from 'vitest'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Merge } from '../../../../../src/engines/embedded/replication/merge/merge.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { listKeys, Scene } from '../scene.ts'

const others = ['a', 'b', 'c']
const deletion = { key: 'k', bytes: undefined, ttl: undefined, stale: 0, expected: undefined }

describe('an open store', () => {
  it('fails over when the loader is unresponsive for a lease, and has a single loader after it returns', () => {
    const scene = new Scene({ others })
    const silent = scene.loader()
    const [b, c] = scene.others(silent).map(({ name }) => name) as [string, string]
    scene.simulation.pause(silent)
    scene.run(10_000)
    expect(scene.loader().name).not.toBe(silent.name)
    scene.put(b, 'k')
    scene.put(c, 'l')
    scene.run(2000)
    expect(scene.settlements).toHaveLength(2)
    scene.simulation.resume(silent)
    scene.run(30_000)
    scene.expectEqual()
    expect(silent.replica.table.size).toBe(2)
  })

  it.each([3000, 8000, 20_000])('keeps what was written while its loader was paused for %i ms', (pause) => {
    const scene = new Scene({ others })
    const paused = scene.loader()
    const [writer] = scene.others(paused)
    if (writer === undefined) throw new Error('alone')
    scene.simulation.pause(paused)
    let written = 0
    // The first writes are buffered in the paused loader's sockets. It reads them after it has been replaced.
    for (let time = 0; time < pause; time += 200) {
      scene.put(writer.name, 'visits', `${++written}`)
      scene.run(200)
    }
    scene.simulation.resume(paused)
    scene.put(paused.name, 'other')
    scene.run(20_000)
    scene.expectEqual()
    expect(scene.settlements).toHaveLength(written + 1)
    expect(Buffer.from(paused.replica.table.read('visits')?.bytes ?? []).toString()).toBe(`${written}`)
    expect(scene.all.filter(({ replica }) => replica.acceptsWrites)).toHaveLength(1)
  })

  it('needs one lease to find the next loader, however many nodes are silent', () => {
    const scene = new Scene({ others: ['a', 'b', 'c', 'd', 'e'], latency: 20 })
    const loader = scene.loader()
    const [writer, ...silent] = scene.others(loader)
    if (writer === undefined) throw new Error('alone')
    for (const process of [loader, ...silent]) scene.simulation.pause(process)
    scene.put(writer.name, 'k')
    scene.run(5500)
    expect(scene.settlements).toEqual([writer.name])
  })

  it('gives a free slot to exactly one node, even if the loader is killed or paused at that moment', () => {
    for (let seed = 1; seed <= 40; seed++) {
      const scene = new Scene({ others: ['a', 'b', 'c', 'd'], seed, latency: 5, notice: 5 })
      const taken: string[] = []
      scene.settled = ({ name }, _request, { refused }) => {
        if (refused === undefined) taken.push(name)
      }
      const loader = scene.loader()
      const takers = scene.others(loader).map(({ name }) => name)
      const take = (name: string): void => {
        const write = { key: 'slot', bytes: Buffer.from(name), ttl: undefined, stale: 0, expected: 'absent' } as const
        scene.simulation.submit(scene.process(name), { kind: 'write', writes: [write] }, 'majority')
      }
      take(takers[0] as string)
      scene.run(seed / 4)
      if (seed % 2 === 0) scene.simulation.kill(loader)
      else scene.simulation.pause(loader)
      for (const name of takers.slice(1)) take(name)
      scene.run(10_000)
      if (loader.alive) scene.simulation.resume(loader)
      scene.run(10_000)
      expect(taken, `seed ${seed}`).toHaveLength(1)
    }
  })

  it('fails over as soon as the loader disconnects', () => {
    const scene = new Scene({ others })
    scene.simulation.kill(scene.loader())
    scene.run(1000)
    scene.put(scene.loader().name, 'k')
    scene.run(500)
    expect(scene.settlements).toHaveLength(1)
  })

  it('has no loader while the only eligible node is unresponsive', () => {
    const scene = new Scene({ others, loader: ['a'] })
    const silent = scene.process('a')
    scene.simulation.pause(silent)
    scene.run(10_000)
    scene.put('b', 'k')
    scene.run(500)
    expect(scene.refusals).toEqual(['b ERR_NO_LOADER'])
    scene.simulation.resume(silent)
    scene.run(30_000)
    scene.put('b', 'k')
    scene.run(5000)
    scene.expectEqual()
    expect(silent.replica.table.size).toBe(1)
  })

  it('is ready on a joining node when all values have arrived', () => {
    const scene = new Scene({ others })
    const late = scene.process('c')
    scene.simulation.kill(late)
    scene.run(10_000)
    // Much more than fits into one message, but still in the log.
    for (let i = 0; i < 20; i++) scene.put('a', `k${i}`, 'x'.repeat(100_000))
    scene.run(5000)
    scene.simulation.start('c')
    const isReady = (): boolean => scene.process('c').replica.ready
    for (let time = 0; time < 20_000 && !isReady(); time++) scene.run(1)
    expect(isReady()).toBe(true)
    expect(scene.process('c').replica.table.size).toBe(20)
  })

  it('does not wait for a follower that is silent for a lease, and accepts it again later', () => {
    const scene = new Scene({ others: ['a', 'b'] })
    const loader = scene.loader()
    const [silent] = scene.others(loader)
    if (silent === undefined) throw new Error('alone')
    scene.simulation.pause(silent)
    scene.put(loader.name, 'k')
    scene.run(1000)
    expect(scene.settlements).toEqual([])
    scene.run(10_000)
    expect(scene.settlements).toEqual([loader.name])
    expect(scene.loader()).toBe(loader)
    scene.simulation.resume(silent)
    scene.run(30_000)
    scene.expectEqual()
    expect(silent.replica.table.size).toBe(1)
  })

  it('continues with nodes that have a failed disk, but does not count them', () => {
    const scene = new Scene({ others, durable: true })
    for (const victim of [scene.others(scene.loader())[0], scene.loader()]) scene.simulation.failDisk(victim as never)
    scene.run(15_000)
    for (let i = 0; i < 20; i++) scene.put('a', `k${i}`, 'x'.repeat(1 << 20))
    scene.run(10_000)
    expect(scene.settlements).toHaveLength(20)
    scene.expectEqual()
    expect(scene.process('a').replica.table.size).toBe(20)
  })

  it.each([
    [['a', 'b', 'c']],
    [['a', 'c', 'b']],
    [['b', 'a', 'c']],
    [['b', 'c', 'a']],
    [['c', 'a', 'b']],
    [['c', 'b', 'a']],
  ])('does not resurrect a deleted value from a node that has since followed another loader: %j', (order) => {
    const scene = new Scene({ others: order })
    const { links } = scene.simulation
    const part = (a: string, b: string): void => {
      links.block(a, b)
      scene.run(3000)
    }
    scene.put('a', 'k')
    scene.run(3000)
    part('a', 'b')
    links.block('b', 'c')
    part('a', 'c')
    // Each node leads one side of the partition.
    scene.put('b', 'other')
    scene.simulation.submit(scene.process('a'), { kind: 'write', writes: [deletion] }, 'majority')
    scene.run(3000)
    expect(scene.process('a').replica.table.read('k')).toBeUndefined()
    links.unblock('b', 'c')
    scene.run(10_000)
    expect(scene.process('b').replica.table.size).toBe(2)
    links.unblockAll()
    scene.run(20_000)
    scene.expectEqual()
    expect(listKeys(scene.process('c'))).toEqual(['other'])
    expect(scene.conflicts).toEqual([])
  })

  it.each(['a', 'b'])('reports a conflict if %s has written a key that another node has deleted', (writer) => {
    const scene = new Scene({ others: ['a', 'b'] })
    const { links } = scene.simulation
    scene.put('a', 'k', 'old')
    scene.run(3000)
    links.block('a', 'b')
    scene.run(3000)
    const other = writer === 'a' ? 'b' : 'a'
    scene.simulation.submit(scene.process(other), { kind: 'write', writes: [deletion] }, 'majority')
    scene.put(writer, 'k', 'new')
    scene.run(3000)
    links.unblockAll()
    scene.run(10_000)
    scene.expectEqual()
    expect(Buffer.from(scene.process('a').replica.table.read('k')?.bytes ?? []).toString()).toBe('new')
    expect(scene.conflicts).toContainEqual(
      expect.objectContaining({ key: 'k', discarded: undefined, kept: expect.anything() }),
    )
  })

  it('reports a discarded deletion even if the merged node does not remember it', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], logEntries: 2 })
    const { links } = scene.simulation
    scene.put('a', 'k', 'old')
    scene.run(3000)
    links.block('a', 'b')
    links.block('a', 'c')
    scene.run(3000)
    scene.simulation.kill(scene.process('c'))
    scene.simulation.submit(scene.process('b'), { kind: 'write', writes: [deletion] }, 'majority')
    for (const key of ['x', 'y', 'z']) scene.put('b', key)
    scene.run(3000)
    // It receives a snapshot, which does not contain the deletion.
    scene.simulation.start('c')
    scene.put('a', 'k', 'new')
    scene.run(10_000)
    // The loader merges the state of c, and after that it covers the deletion.
    links.unblock('a', 'c')
    scene.run(10_000)
    expect(scene.conflicts).toEqual([])
    links.unblockAll()
    scene.run(20_000)
    scene.expectEqual()
    expect(scene.conflicts).toEqual([
      expect.objectContaining({ key: 'k', discarded: undefined, kept: expect.anything() }),
    ])
  })

  it('reports a discarded deletion even if only a node that has joined later knows that there was a conflict', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a'], logEntries: 2 })
    const { links } = scene.simulation
    const restart = (name: string, run: () => void = () => {}): void => {
      scene.simulation.kill(scene.process(name))
      run()
      scene.run(3000)
      scene.simulation.start(name)
      scene.run(10_000)
    }
    scene.put('a', 'k', 'old')
    scene.run(3000)
    // After that, b covers the deletion, and only a and c remember it.
    restart('b', () => {
      scene.simulation.submit(scene.process('a'), { kind: 'write', writes: [deletion] }, 'majority')
      for (const key of ['x', 'y', 'z']) scene.put('a', key)
    })
    links.block('a', 'b')
    links.block('a', 'c')
    restart('a')
    scene.put('a', 'k', 'new')
    scene.run(3000)
    links.unblock('a', 'b')
    scene.run(10_000)
    links.block('a', 'b')
    restart('a')
    links.unblock('a', 'c')
    scene.run(10_000)
    expect(scene.conflicts).toEqual([])
    links.unblock('a', 'b')
    scene.run(10_000)
    scene.expectEqual()
    expect(scene.conflicts).toEqual([
      expect.objectContaining({ key: 'k', discarded: undefined, kept: expect.anything() }),
    ])
  })

  it('reports a discarded deletion even if the kept value is replaced before the merge ends', () => {
    const scene = new Scene({ others: ['a', 'b', 'c'], loader: ['a', 'b', 'c'], logEntries: 2 })
    const { links } = scene.simulation
    links.block('a', 'b')
    links.block('b', 'c')
    scene.put('a', 'k', 'old')
    scene.run(3000)
    scene.simulation.submit(scene.process('a'), { kind: 'write', writes: [deletion] }, 'majority')
    for (const key of ['x', 'y', 'z']) scene.put('a', key)
    scene.run(3000)
    // After that, only c remembers the deletion.
    scene.simulation.kill(scene.process('a'))
    scene.simulation.start('a')
    scene.put('b', 'k', 'new')
    scene.run(10_000)
    links.unblockAll()
    const value = (): string | undefined => scene.process('a').replica.table.read('k')?.value as string | undefined
    while (value() === undefined) scene.run(0.1)
    scene.put('a', 'k', 'newer')
    scene.run(10_000)
    scene.expectEqual()
    expect(value()).toBe('newer')
    expect(scene.conflicts).toEqual([
      { key: 'k', discarded: undefined, kept: expect.objectContaining({ value: 'new' }) },
    ])
  })

  it('reports a discarded deletion even if the merge never ends', () => {
    const scene = new Scene({ others, loader: ['a', 'b', 'c'], latency: 1 })
    const { links } = scene.simulation
    links.block('a', 'b')
    links.block('b', 'c')
    scene.put('a', 'k', 'old')
    scene.run(3000)
    scene.simulation.submit(scene.process('a'), { kind: 'write', writes: [deletion] }, 'majority')
    scene.run(10_000)
    scene.put('b', 'k', 'new')
    for (let i = 0; i < 200; i++) {
      for (const name of ['a', 'b']) scene.put(name, `filler ${name} ${i}`)
      scene.run(10)
    }
    // After that, only c remembers the deletion.
    scene.simulation.kill(scene.process('a'))
    scene.simulation.start('a')
    scene.run(10_000)

    links.unblockAll()
    const { table } = scene.process('c').replica
    while (table.read('k') === undefined) scene.run(0.1)
    for (const name of ['a', 'b']) scene.simulation.kill(scene.process(name))
    scene.run(10_000)
    expect(table.read('filler b 199')).toBeUndefined()
    expect(scene.conflicts).toEqual([
      { key: 'k', discarded: undefined, kept: expect.objectContaining({ value: 'new' }) },
    ])
  })

  it.each(['before', 'after'])(
    'reports a discarded deletion after a merged value has expired, if its writer was cut off %s the deletion',
    (moment) => {
      const scene = new Scene({ others, loader: ['a', 'b', 'c'] })
      const { links } = scene.simulation
      const write = (name: string, change: object): void => {
        scene.simulation.submit(
          scene.process(name),
          { kind: 'write', writes: [{ ...deletion, ...change }] },
          'majority',
        )
        scene.run(10_000)
      }
      links.block('a', 'c')
      links.block('b', 'c')
      if (moment === 'before') links.block('a', 'b')
      write('a', { bytes: Buffer.from('old') })
      write('a', {})
      links.block('a', 'b')
      write('c', { bytes: Buffer.from('new') })
      write('b', { bytes: Buffer.from('expiring'), ttl: 30_000 })

      links.unblock('a', 'b')
      scene.run(10_000)
      expect(scene.process('a').replica.table.read('k')?.value).toBe('expiring')
      scene.run(30_000)
      expect(scene.process('a').replica.table.read('k')).toBeUndefined()

      scene.conflicts.length = 0
      links.unblockAll()
      scene.run(10_000)
      scene.expectEqual()
      expect(scene.conflicts).toContainEqual({
        key: 'k',
        discarded: undefined,
        kept: expect.objectContaining({ value: 'new' }),
      })
    },
  )

  it('does not restore a value that was overwritten after the connection broke during a merge', () => {
    const scene = new Scene({ others, loader: ['c', 'a', 'b'] })
    const { links } = scene.simulation
    const value = (name: string) => scene.process(name).replica.table.read('k')?.value
    links.block('a', 'b')
    links.block('a', 'c')
    links.block('b', 'c')
    scene.run(10_000)
    scene.put('b', 'k', 'old')
    scene.run(1000)
    for (let i = 0; i < 200; i++) {
      scene.put('b', `filler ${i}`)
      scene.run(10)
    }

    links.unblockAll()
    links.block('a', 'c')
    links.block('b', 'c')
    while (value('a') === undefined) scene.run(0.1)
    links.block('a', 'b')
    scene.put('a', 'k', 'new')

    // The next loader learns the old value from b, and meets a afterwards.
    links.unblockAll()
    links.block('a', 'b')
    links.block('a', 'c')
    scene.run(10_000)
    links.unblockAll()
    scene.run(10_000)

    scene.expectEqual()
    expect(value('c')).toBe('new')
  })

  it('keeps its loader when a paused node resumes', () => {
    const scene = new Scene({ others })
    const loader = scene.loader()
    const [paused] = scene.others(loader)
    if (paused === undefined) throw new Error('alone')
    const epoch = loader.replica.leaderTerm
    scene.simulation.pause(paused)
    scene.run(20_000)
    scene.simulation.resume(paused)
    scene.run(20_000)
    expect(loader.replica.leaderTerm).toBe(epoch)
    scene.expectEqual()
  })
})

describe('a merge', () => {
  const reader = { read: () => ({ value: 1, shared: true }) }
  const own = new Version(1, 'a', 2)
  const theirs = new Version(1, 'b', 2)

  function merge(trusts: (key: string) => boolean) {
    const table = new Table(reader, { change: () => {}, replaced: () => {}, conflict: () => {} })
    const mine = new StoredEntry(reader, 'mine', own, Buffer.from('1'), undefined, undefined)
    const vector = [{ epoch: 1, loader: 'a', sequence: 2 }]
    table.load({ lastIncluded: own, entries: new Map([['mine', mine]]), vector, sessions: [] })
    // The other side has seen `mine`, and deleted it.
    const join = { kind: 'join', joinId: 1, lastApplied: theirs, vector: [own, theirs] } as const
    const merging = new Merge('b', join, table, new Tombstones(), trusts, 0)
    const lifetime = { staleAt: undefined, expiresAt: undefined }
    const offered = { key: 'new', version: theirs, bytes: Buffer.from('2'), ...lifetime, origin: theirs }
    const last = { vector: join.vector, sessions: [] }
    merging.add({ kind: 'merge-part', joinId: 1, index: 0, entries: [offered], last })
    const operations: Operation[] = []
    for (let done = false; !done; ) {
      const step = merging.finish()
      operations.push(...step.operations)
      done = step.done
    }
    return operations.flatMap((operation) => (operation.kind === 'merge' ? operation.writes : []))
  }

  it("adopts the other side's writes and deletions", () => {
    expect(merge(() => true)).toMatchObject([{ key: 'new' }, { key: 'mine', bytes: undefined }])
  })

  it('ignores keys for which the other side is not trusted', () => {
    expect(merge(() => false)).toEqual([])
    expect(merge((key) => key === 'mine')).toMatchObject([{ key: 'mine' }])
  })
})
