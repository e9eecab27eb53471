/**
 * @module-tag isolated
 * @module-tag slow
 */
import { linkSync, readFileSync, rmSync, statSync, truncateSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import * as osProcess from '../../../../src/base/os-process.ts'
import { DirectoryLock, Heartbeats } from '../../../../src/engines/embedded/disk/directory-lock.ts'
import type { Store } from '../../../../src/store/store.ts'
import { DiskStage } from './disk-stage.ts'

async function reopen(stage, name) {
  const store = stage.open(name)
  await stage.finish(store.ready())
  return store
}

describe('a store', () => {
  it('reports a stalled flush, and recovers when it returns', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.put('before', 1))
    stage.disk.inject = ({ name }) => (name.startsWith('datasync') ? 'hang' : undefined)
    await expect(stage.finish(store.put('late', 1, { timeout: 12_000 }))).rejects.toMatchObject({
      code: 'ERR_STORE_DISK',
      message: expect.stringContaining(`${stage.directory('a')}: the disk is stalled`),
    })
    expect(stage.cluster.lines('warn', 'stalled')).toHaveLength(1)

    stage.disk.repair()
    await stage.until(() => store.status.failure === undefined)
    await stage.finish(store.put('after', 1))
    await stage.finish(store.close())
    expect([...(await reopen(stage, 'a')).keys()]).toEqual(['before', 'late', 'after'])
  })

  it('recovers from a fault on a node that is no member, and so saves nothing', async () => {
    await using stage = await DiskStage.start(['a', 'b'])
    stage.open('a', ['a'])
    const store = stage.open('b', ['a'])
    await stage.finish(store.put('k', 1))
    stage.disk.inject = (_operation, path) => (path.startsWith(stage.directory('b')) ? 'EIO' : undefined)
    await stage.until(() => store.status.failure !== undefined)
    stage.disk.repair()
    await stage.until(() => store.status.failure === undefined)
    expect(await stage.finish(store.increment('k'))).toBe(2)
  })

  it('reports a slow disk once, until it is fast again', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    const conditions = () => stage.nodes.get('a')?.conditions.list()
    await stage.finish(store.put('k', 0))
    for (const value of [1, 2]) {
      stage.disk.inject = ({ name }) => (name.startsWith('datasync') ? 'hang' : undefined)
      const written = store.put('k', value)
      await stage.pass(6000)
      stage.disk.repair()
      await stage.finish(written)
      await stage.pass(1000)
    }
    expect(stage.cluster.lines('warn', 'slow')).toEqual([expect.stringContaining(stage.directory('a'))])
    expect(conditions()).toMatchObject([{ kind: 'store-disk-slow' }])
    await stage.until(() => conditions()?.length === 0)
  })

  it('keeps writing on a disk that needs a minute for its table', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.ready())
    const bytesPerMs = 50
    const flushed = new Map<string, number>()
    const throttle: typeof stage.disk.inject = ({ name }, path) => {
      if (!name.startsWith('datasync')) return undefined
      const { size } = stage.disk.bypass(() => statSync(path))
      stage.clock.after((size - (flushed.get(path) ?? 0)) / bytesPerMs, () => {
        stage.disk.repair()
        stage.disk.inject = throttle
      })
      flushed.set(path, size)
      return 'hang'
    }
    stage.disk.inject = throttle
    await expect(stage.finish(store.put('large', Buffer.alloc(3_000_000)))).rejects.toThrow()
    await stage.pass(60_000)
    await stage.until(() => store.status.failure === undefined)
    await stage.finish(store.put('small', 1))
  })

  it('keeps writing while the process has no free file descriptor', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.put('k', 1))
    stage.disk.inject = ({ name }) => (/^(open|readdir) /.test(name) ? 'EMFILE' : undefined)
    await stage.pass(2000)
    await expect(stage.finish(store.put('k', 2))).resolves.toBeDefined()
  })

  it('raises a problem when it drops damaged data', async () => {
    await using stage = await DiskStage.start(['a'])
    await stage.finish(stage.open('a').put('k', 1))
    await stage.finish(stage.open('a').close())
    writeFileSync(join(stage.directory('a'), '1.log'), 'damage', { flag: 'r+' })
    stage.open('a')
    expect(stage.nodes.get('a')?.conditions.list()).toMatchObject([{ kind: 'discarded-writes' }])
  })

  it('does not mistake the jump of a fake clock for a bad disk', async () => {
    await using stage = await DiskStage.start(['a'])
    await stage.finish(stage.open('a').put('k', 1))
    stage.disk.inject = () => 'hang'
    await stage.pass(1000)
    stage.clock.advance(60_000)
    stage.disk.repair()
    await stage.pass(2000)
    expect(stage.cluster.lines('warn', 'disk')).toEqual([])
  })

  it.each([1, 60])('counts keys in UTF-8 bytes, in batches of %i', async (length) => {
    await using stage = await DiskStage.start(['a'])
    stage.disk.freeBytes = 120_000
    const store = stage.open('a')
    await stage.finish(store.ready())
    const fill = async () => {
      for (let n = 0; n < 60; n += length)
        await store.putMany(Array.from({ length }, (_, i) => ['鍵'.repeat(300) + (n + i), 1]))
    }
    await expect(fill()).rejects.toMatchObject({ code: 'ERR_LIMIT' })
  })

  it('closes on a stalled disk without a synchronous operation, which would block the process', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.put('k', 1))
    const blocking: string[] = []
    stage.disk.inject = ({ isAsync, name }) => (isAsync ? 'hang' : void blocking.push(name))
    await stage.finish(store.close())
    expect(blocking).toEqual([])
  })

  it('flushes a table before it deletes the old log, even without sync', async () => {
    await using stage = await DiskStage.start(['a'])
    const names: string[] = []
    stage.disk.freeBytes = 100_000
    const store = stage.open('a', undefined, { sync: false })
    await stage.finish(store.ready())
    stage.disk.inject = ({ name }) => void names.push(name)
    for (let i = 0; i < 15; i++) await stage.finish(store.put('k', Buffer.alloc(2000)))
    const steps = new Set(names.filter((name) => /^(datasync|sync|rename|rm) /.test(name)))
    expect([...steps]).toEqual(['datasync 2.log', 'datasync 2.table.new', 'rename 2.table.new', 'sync a', 'rm 1.log'])
  })

  it.each(['write', 'fstat'])('deletes after a failed %s, although a new table does not fit', async (operation) => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    for (const key of ['first', 'second']) await stage.finish(store.put(key, Buffer.alloc(100_000)))
    stage.disk.inject = ({ name }) => (name.startsWith(operation) ? 'ENOSPC' : undefined)
    await expect(stage.finish(store.put('rejected', 1))).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
    await stage.until(() => store.status.failure !== undefined)
    stage.disk.freeBytes = 50_000
    stage.disk.repair()
    await stage.until(() => store.status.loader !== undefined)
    await stage.finish(store.delete('first'))

    await stage.finish(store.close())
    expect([...(await reopen(stage, 'a')).keys()].filter((key) => key !== 'rejected')).toEqual(['second'])
    expect(stage.cluster.lines('error', '')).toEqual([])
  })

  describe.each([
    ['deleted', '1.log', rmSync],
    ['deleted', '2.log', rmSync],
    ['truncated', '2.log', truncateSync],
  ])('after another program has %s %s', (_what, file, damage) => {
    it.each(['running', 'closing', 'once there is room'])('rewrites its files: %s', async (when) => {
      await using stage = await DiskStage.start(['a'])
      await stage.finish(stage.open('a').put('first', Buffer.alloc(100_000)))
      await stage.finish(stage.open('a').close())
      const store = stage.open('a')
      await stage.finish(store.put('second', 1))
      damage(join(stage.directory('a'), file))
      await stage.finish(store.put('third', 1))

      if (when === 'once there is room') {
        stage.disk.freeBytes = 50_000
        await stage.pass(8000)
        await expect(stage.finish(store.delete('third'))).rejects.toMatchObject({ code: 'ERR_STORE_DISK' })
        stage.disk.freeBytes = undefined
      }
      if (when !== 'closing') {
        await stage.pass(8000)
        // As in a crash, closing cannot save anything.
        stage.disk.inject = ({ isAsync }) => (isAsync ? 'EIO' : undefined)
      }
      await stage.finish(store.close())
      stage.disk.repair()
      expect([...(await reopen(stage, 'a')).keys()]).toEqual(['first', 'second', 'third'])
      expect(stage.cluster.lines('error', 'deleted or truncated')).toEqual([expect.stringContaining(file)])
    })
  })

  it.each([true, false])('saves or reports a log that was deleted from a full disk (room: %s)', async (hasRoom) => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.put('k', 1))
    stage.disk.inject = ({ name }) => (name.startsWith('write ') ? 'ENOSPC' : undefined)
    await expect(stage.finish(store.put('more', 1, { timeout: 100 }))).rejects.toThrow()
    rmSync(join(stage.directory('a'), '1.log'))
    if (hasRoom) stage.disk.repair()
    await stage.finish(store.close())
    stage.disk.repair()
    if (hasRoom) expect((await reopen(stage, 'a')).has('k')).toBe(true)
    else await expect(reopen(stage, 'a')).rejects.toThrow('tsunagi store recover')
    expect(stage.cluster.lines('error', 'without restoring')).toHaveLength(hasRoom ? 0 : 1)
  })

  it('confirms no strict read of a write that its failed disk lacks', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    const read = () => stage.finish(store.get('k', { consistent: 'strict' }))
    await stage.finish(store.put('k', 1))
    stage.disk.inject = ({ name }) => (name.startsWith('write ') ? 'ENOSPC' : undefined)
    await expect(stage.finish(store.put('k', 2))).rejects.toThrow()
    await expect(read()).rejects.toThrow()
    stage.disk.repair()
    await stage.until(() => store.status.failure === undefined)
    expect(await read()).toBe(2)
  })

  it('does not use the space of replaced files before they are deleted', async () => {
    await using stage = await DiskStage.start(['a'])
    stage.disk.freeBytes = 100_000
    stage.disk.inject = ({ name }) => (name.startsWith('rm ') ? 'hang' : undefined)
    const store = stage.open('a')
    const overwrite = async () => {
      for (let i = 0; i < 20; i++) await stage.finish(store.put('k', Buffer.alloc(20_000)))
    }
    await expect(overwrite()).rejects.toThrow()
    // The new table and the last batch of the old log have taken the rest.
    expect(statSync(join(stage.directory('a'), '2.log')).size).toBeLessThan(60_000)
  })

  it('does not let a node without a directory stand in for a disk', async () => {
    await using stage = await DiskStage.start(['a', 'b'])
    stage.disk.freeBytes = 100_000
    await stage.finish(stage.open('a').put('k', 1))
    const store = stage.nodes.get('b')?.store() as Store
    await stage.finish(store.ready())
    await expect(stage.finish(store.put('large', Buffer.alloc(50_000)))).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    stage.disk.inject = () => 'EIO'
    await expect(stage.finish(store.put('pending', 1))).rejects.toThrow()
    await expect(stage.finish(store.delete('k'))).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
  })

  it('keeps its limit while another store on the volume is compacting', async () => {
    await using stage = await DiskStage.start(['a'])
    stage.disk.freeBytes = 1_000_000
    const small = stage.open('a')
    const large = stage.nodes.get('a')?.store({ name: 'large', directory: stage.directory('large') }) as Store
    stage.disk.inject = ({ name }) => (/^rename .*table/.test(name) ? 'hang' : undefined)
    for (let i = 0; i < 2; i++) await stage.finish(large.put('k', Buffer.alloc(300_000)))
    await stage.pass(1000)
    stage.disk.freeBytes = 100_000
    await stage.pass(5000)
    await expect(stage.finish(small.put('k', 1))).resolves.toBeDefined()
  })

  it("stops a service's values from growing when it is full", async () => {
    await using stage = await DiskStage.start(['a'])
    stage.disk.freeBytes = 100_000
    const store = stage.open('a')
    store.service('text', (state) => ({ handleCall: (size: number) => void state.set('k', 'x'.repeat(size)) }))
    const resize = (size: number) => stage.finish(stage.nodes.get('a')?.service('text').call(size) as Promise<unknown>)
    await resize(60_000)
    await expect(resize(61_000)).rejects.toThrow('is full')
    await resize(1000)
  })

  it.each([undefined, ['a']])('finishes a slow write before its node leaves (members: %s)', async (members) => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a', members)
    await stage.finish(store.put('before', 1))
    stage.disk.inject = ({ name }) => (name.startsWith('datasync') ? 'hang' : undefined)
    const outcomes = Promise.allSettled([store.put('slow', 1), stage.nodes.get('a')?.leave()])
    await stage.pass(3000)
    stage.disk.repair()
    expect(await stage.finish(outcomes)).toMatchObject([{ status: 'fulfilled' }, { status: 'fulfilled' }])
  })

  it('keeps the process alive only while a write is pending', async () => {
    await using stage = await DiskStage.start(['a'])
    const store = stage.open('a')
    await stage.finish(store.ready())
    const holding = new Set<object>()
    const after = stage.clock.after.bind(stage.clock)
    stage.clock.after = (ms, callback, options?: { keepAlive?: boolean }) => {
      const timer = after(ms, () => [holding.delete(timer), callback()])
      if (options?.keepAlive) holding.add(timer)
      return { cancel: () => void [holding.delete(timer), timer.cancel()] }
    }
    stage.disk.inject = () => 'hang'
    const written = store.put('k', 1)
    await stage.pass(1000)
    expect(holding.size).toBe(1)
    stage.disk.repair()
    await stage.finish(written)
    await stage.pass(500)
    expect(holding.size).toBe(0)
  })
})

describe('a member', () => {
  const members = ['a', 'b', 'c']

  it.each(['closing', 'a disk failure'])('serves committed writes without a majority after %s', async (event) => {
    await using stage = await DiskStage.start(members)
    const stores = members.map((name) => stage.open(name, members))
    await stage.finish(Promise.all(stores.map((store) => store.ready())))
    await stage.finish((stores[0] as Store).put('k', 1, { durability: 'all' }))
    if (event !== 'closing') {
      await stage.pass(1000)
      stage.disk.inject = ({ isAsync }) => (isAsync ? 'EIO' : undefined)
    }
    await stage.finish(Promise.all(stores.map((store) => store.close())))
    expect(stage.open('b', members).peek('k')).toBe(1)
  })

  it('fails the quorum probe while it cannot vote', async () => {
    await using stage = await DiskStage.start(members)
    const [store] = members.map((name) => stage.open(name, members)) as [Store]
    const reason = () => stage.nodes.get('c')?.unreadyReason({ quorum: true })
    // Until the founding has given b its vote, the store cannot do without c.
    await stage.finish(store.put('k', 0, { durability: 'all' }))
    await stage.until(() => reason() === undefined)
    stage.disk.inject = (_operation, path) => (path.startsWith(stage.directory('c')) ? 'EIO' : undefined)
    await stage.finish(store.put('k', 1))
    expect(reason()).toContain('cannot write to its disk')
    stage.disk.repair()
    await stage.until(() => reason() === undefined)
  })

  it("rejects an 'all' write without applying it while another member's disk has failed", async () => {
    await using stage = await DiskStage.start(members)
    const [store, , failing] = members.map((name) => stage.open(name, members)) as [Store, Store, Store]
    await stage.finish(store.ready())
    await stage.finish(store.put('k', 1, { durability: 'all' }))
    stage.disk.inject = (_operation, path) => (path.startsWith(stage.directory('c')) ? 'EIO' : undefined)
    await stage.finish(store.put('k', 2))
    await expect(stage.finish(store.put('k', 3, { durability: 'all' }))).rejects.toMatchObject({
      code: 'ERR_NO_QUORUM',
      message: expect.stringContaining('the disk of c@'),
    })
    expect(store.peek('k')).toBe(2)

    stage.disk.repair()
    await stage.until(() => failing.status.failure === undefined)
    await stage.finish(store.put('k', 4, { durability: 'all' }))
  })

  it('rejects a single attempt at a lock while it is connected but has no loader', async () => {
    await using stage = await DiskStage.start(members)
    const [store] = members.map((name) => stage.open(name, members)) as [Store]
    await stage.finish(store.ready())
    stage.disk.inject = (_operation, path) => (path.startsWith(stage.directory('a')) ? undefined : 'EIO')
    await stage.finish(store.put('k', 1).catch(() => {}))
    await stage.pass(10_000)
    const rejected = vi.fn()
    store.lock('job', { timeout: 0 }).catch(rejected)
    await stage.pass(500)
    expect(rejected).toHaveBeenCalledWith(expect.objectContaining({ code: 'ERR_NO_QUORUM' }))
  })
})

describe('a directory lock', () => {
  const take = (directory: string) => DirectoryLock.take(directory, 'store', new Heartbeats())

  it('tells its own process from an earlier one with the same id, without start times', async () => {
    await using stage = await DiskStage.start([])
    using _noProc = vi.spyOn(osProcess, 'startTime').mockReturnValue(undefined)
    const path = join(stage.root, 'lock')
    const lock = take(stage.root) as DirectoryLock
    expect(take(stage.root)).toMatchObject({ isRunning: true })
    const earlier = { ...JSON.parse(readFileSync(path, 'utf8')), token: 'earlier' }
    lock.release()
    writeFileSync(path, JSON.stringify(earlier))
    expect(take(stage.root)).toMatchObject({ isRunning: false })
  })

  // The takeover is signaled by a file mode that Windows does not have.
  it.skipIf(process.platform === 'win32')(
    'is open by its final name, and notices a takeover even if NFS keeps a link',
    async () => {
      await using stage = await DiskStage.start([])
      const path = join(stage.root, 'lock')
      const first = take(stage.root) as DirectoryLock
      linkSync(path, join(stage.root, '.nfs0001'))
      writeFileSync(path, '')
      utimesSync(path, 0, 0)
      const second = take(stage.root) as DirectoryLock

      const names: string[] = []
      stage.disk.inject = ({ name }) => void names.push(name)
      expect(await Promise.all([first.isHeld(), second.isHeld()])).toEqual([false, true])
      expect([first.isHeldSync(), second.isHeldSync()]).toEqual([false, true])
      expect(names).toContain('fstat lock')
      for (const lock of [first, second]) lock.release()
    },
  )
})
