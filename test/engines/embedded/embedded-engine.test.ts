/** @module-tag long */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { EngineOptions } from '../../../src/store/engine/engine.ts'
import { StoreError } from '../../../src/store/engine/store-error.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { type Actor, Stage } from './stage.ts'

const WAIT = { timeout: 30_000 }

async function threeNodes(stage: Stage): Promise<TsunagiNode[]> {
  return [await stage.node('a'), await stage.node('b'), await stage.node('c')]
}

async function three(
  stage: Stage,
  options: Partial<EngineOptions> = {},
  members = true,
): Promise<[Actor, Actor, Actor]> {
  const nodes = await threeNodes(stage)
  const names = nodes.map(({ name }) => name)
  const actors = nodes.map((node) => stage.open(node, { ...(members ? { members: names } : {}), ...options }))
  await Promise.all(actors.map(({ engine }) => engine.ready({ ...WAIT, nodes: 2 })))
  return actors as [Actor, Actor, Actor]
}

/** Resolves when all nodes are ready again. */
async function settled(...actors: Actor[]): Promise<void> {
  await Promise.all(actors.map(({ engine }) => engine.ready(WAIT)))
}

function put(key: string, value: string | number) {
  return { kind: 'put', key, value } as const
}

describe.each([
  ['with members', true],
  ['without members', false],
])('a mesh of three nodes %s', (_name, members) => {
  it('makes a write readable on its node when it is acknowledged, and soon on all nodes', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    for (const [i, { engine }] of actors.entries()) {
      await engine.submit(put(`key${i}`, i), WAIT)
      expect(engine.read(`key${i}`)?.value).toBe(i)
    }
    await Promise.all(actors.map(({ engine, until }) => until(() => engine.size === 3)))
    const contents = actors.map(({ engine }) =>
      Array.from(engine.entries(), ([key, { version }]) => `${key} ${version}`),
    )
    expect(contents[1]).toEqual(contents[0])
    expect(contents[2]).toEqual(contents[0])
  })

  it('makes a write visible on the loader to a message sent after it', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    const loader = actors.find(({ engine }) => engine.status().role === 'loader') as Actor
    const follower = actors.find((actor) => actor !== loader) as Actor
    loader.node.expose('reader', { read: (key: string) => loader.engine.read(key)?.value ?? null })
    for (let i = 0; i < 50; i++) {
      await follower.engine.submit(put('x', i), WAIT)
      expect(await follower.node.rpc(loader.node.name, 'reader', 'read', ['x'])).toBe(i)
    }
  })

  it('accepts one of two writes that expect the same version, and rejects the other with the new version', async () => {
    await using stage = new Stage()
    const [a, b] = await three(stage, {}, members)
    const writes = await Promise.allSettled([
      a.engine.submit({ ...put('x', 1), expected: 'absent' }, WAIT),
      b.engine.submit({ ...put('x', 2), expected: 'absent' }, WAIT),
    ])
    const [taken] = writes.filter((write) => write.status === 'fulfilled')
    const [refused] = writes.filter((write) => write.status === 'rejected')
    expect(refused?.reason).toBeInstanceOf(StoreError)
    expect(refused?.reason).toMatchObject({ code: 'ERR_VERSION', key: 'x', current: taken?.value.version })
  })

  it('does not block the event loop while a program writes in a loop', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    const loader = actors.find(({ engine }) => engine.status().role === 'loader') as Actor
    let turns = 0
    setImmediate(() => turns++)
    for (let i = 0; i < 100; i++) await loader.engine.submit(put('x', i), { ...WAIT, durability: 'local' })
    expect(turns).toBe(1)
  })

  it('applies all writes of a batch or none', async () => {
    await using stage = new Stage()
    const [a, b] = await three(stage, {}, members)
    await a.engine.submit(put('x', 1), WAIT)
    const batch = { kind: 'batch', writes: [put('y', 2), { ...put('x', 3), expected: 'absent' }] } as const
    await expect(b.engine.submit(batch, WAIT)).rejects.toMatchObject({ code: 'ERR_VERSION', key: 'x' })
    const { changed } = await b.engine.submit(
      { kind: 'batch', writes: [put('y', 4), { kind: 'delete', key: 'z' }] },
      WAIT,
    )
    expect(changed).toEqual([true, false])
    expect(b.engine.read('y')?.value).toBe(4)
  })

  it('grants the lease to one of many callers, and returns its result to all', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    const outcomes = await Promise.all(
      [...actors, ...actors].map(async ({ engine }) => {
        const outcome = await engine.lease('x', WAIT)
        if (outcome.kind !== 'lease') return { outcome, made: 0 }
        return { outcome: { kind: 'entry', entry: await outcome.lease.complete('made', WAIT) }, made: 1 }
      }),
    )
    expect(outcomes.reduce((sum, { made }) => sum + made, 0)).toBe(1)
    for (const { outcome } of outcomes) expect(outcome).toMatchObject({ kind: 'entry', entry: { value: 'made' } })
  })

  it('passes a lease on if its holder fails, releases it, takes too long, or disconnects', async () => {
    await using stage = new Stage()
    const [a, b, c] = await three(stage, {}, members)
    const take = async ({ engine }: Actor, hold = 60_000) => {
      const outcome = await engine.lease('x', { ...WAIT, hold })
      if (outcome.kind !== 'lease') throw new Error(outcome.kind)
      return outcome.lease
    }
    const first = await take(b)
    const failed = expect(a.engine.lease('x', WAIT)).rejects.toMatchObject({ code: 'ERR_COMPUTE', message: 'no luck' })
    expect(await a.engine.lease('x', { ...WAIT, wait: false })).toEqual({ kind: 'held' })
    first.fail('no luck')
    await failed
    const second = await take(b)
    const next = take(a, 200)
    second.release()
    const slow = await next
    const lost = new Promise((resolve) => slow.signal.addEventListener('abort', resolve, { once: true }))
    const third = await take(c)
    await lost
    await expect(slow.complete('late', WAIT)).rejects.toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
    const last = take(b)
    await c.engine.close()
    expect(third.signal.aborted).toBe(true)
    expect((await (await last).complete('at last', WAIT)).value).toBe('at last')
  })

  it('stores the result of a computation whose loader has closed, unless the key was written meanwhile', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    const loader = actors.find(({ engine }) => engine.status().role === 'loader') as Actor
    const [holder, other] = actors.filter((actor) => actor !== loader) as [Actor, Actor]
    const take = async (key: string) => {
      const outcome = await holder.engine.lease(key, WAIT)
      if (outcome.kind !== 'lease') throw new Error(outcome.kind)
      return outcome.lease
    }
    const [mine, taken] = [await take('mine'), await take('taken')]
    const late = await holder.engine.lease('late', { ...WAIT, hold: 3000 })
    await loader.engine.close()
    await settled(holder, other)
    await other.engine.submit(put('taken', 'by the other'), WAIT)
    expect([mine.signal.aborted, taken.signal.aborted]).toEqual([false, false])
    // The next loader has the whole log, so the holder has missed no deletion.
    expect((await mine.complete('value', WAIT)).value).toBe('value')
    expect((await taken.complete('value', WAIT)).value).toBe('by the other')
    if (late.kind !== 'lease') throw new Error(late.kind)
    const { signal } = late.lease
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }))
    await expect(late.lease.complete('late', WAIT)).rejects.toMatchObject({ code: 'ERR_COMPUTE_TIMEOUT' })
  })

  it('continues with another loader when the loader leaves, and keeps all acknowledged writes', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    for (let i = 0; i < 50; i++) await (actors[i % 3] as Actor).engine.submit(put(`key${i}`, i), WAIT)
    const loader = actors.find(({ engine }) => engine.status().role === 'loader') as Actor
    const others = actors.filter((actor) => actor !== loader)
    await loader.engine.close()
    await Promise.all(
      others.map(({ engine, until }) => until(() => ![undefined, loader.node.name].includes(engine.status().loader))),
    )
    for (const { engine } of others) {
      await engine.submit(put('after', 1), WAIT)
      for (let i = 0; i < 50; i++) expect(engine.read(`key${i}`)?.value).toBe(i)
    }
  })

  it('counts every increment once while the loader leaves', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    const loader = actors.find(({ engine }) => engine.status().role === 'loader') as Actor
    const others = actors.filter((actor) => actor !== loader)
    const sums: unknown[] = []
    const count = async ({ engine }: Actor) => {
      for (let i = 0; i < 200; i++) sums.push(await engine.increment?.('n', 1, WAIT))
    }
    const counted = others.flatMap((actor) => [count(actor), count(actor)])
    await others[0]?.until(() => Number(others[0]?.engine.read('n')?.value ?? 0) > 100)
    await loader.engine.close()
    await Promise.all(counted)
    expect(sums.sort((a, b) => Number(a) - Number(b))).toEqual(Array.from({ length: 800 }, (_, i) => i + 1))
  })

  it('sends all values to a node that joins later', async () => {
    await using stage = new Stage()
    const [a] = await three(stage, {}, members)
    const { node } = a
    const writes = Array.from({ length: 9000 }, (_, i) => put(`key${i}`, i))
    for (let at = 0; at < writes.length; at += 1000) {
      await a.engine.submit({ kind: 'batch', writes: writes.slice(at, at + 1000) }, WAIT)
    }
    const names = a.engine.status().nodes
    const late = stage.open(await stage.node('late'), members ? { members: [...names].sort() } : {})
    await late.engine.ready(WAIT)
    await late.until(() => late.engine.size === 9000)
    await late.engine.submit(put('from', node.name), WAIT)
    expect(late.engine.read('key8999')?.value).toBe(8999)
  })

  it('removes expired values on all nodes', async () => {
    await using stage = new Stage()
    const actors = await three(stage, {}, members)
    await actors[1].engine.submit({ ...put('x', 1), ttl: 50 }, WAIT)
    await Promise.all(
      actors.map(({ changes, until }) =>
        until(() => changes.some(({ key, cause }) => key === 'x' && cause === 'expire')),
      ),
    )
    for (const { engine } of actors) expect(engine.read('x')).toBeUndefined()
  })
})

describe('a mesh', () => {
  it('refuses writes without a majority of its members, and still reads', async () => {
    await using stage = new Stage()
    const [a, b, c] = await three(stage)
    await a.engine.submit(put('x', 1), { ...WAIT, durability: 'all' })
    await b.engine.close()
    await c.engine.close()
    await expect.poll(() => a.engine.status().nodes, WAIT).toHaveLength(1)
    await expect(a.engine.submit(put('y', 1), { timeout: 5000 })).rejects.toMatchObject({ code: 'ERR_NO_QUORUM' })
    expect(a.engine.read('x')?.value).toBe(1)
  })

  it('refuses writes while the only loader is disconnected, and accepts them when it is back', async () => {
    await using stage = new Stage()
    const [a, b, c] = await three(stage, { loader: ['a@127.0.0.1'] }, false)
    await b.engine.submit(put('x', 1), { ...WAIT, durability: 'all' })
    await a.engine.close()
    await b.until(() => b.engine.status().loader === undefined)
    await expect(b.engine.submit(put('y', 1), WAIT)).rejects.toMatchObject({ code: 'ERR_NO_LOADER' })
    expect(b.engine.read('x')?.value).toBe(1)
    const back = stage.open(a.node, { loader: ['a@127.0.0.1'] })
    await settled(back, b, c)
    await b.engine.submit(put('y', 2), WAIT)
    await back.until(() => back.engine.read('y') !== undefined)
    expect(back.engine.read('x')?.value).toBe(1)
  })

  it('excludes a node with another `loader` option, until that is corrected', async () => {
    await using stage = new Stage()
    const a = stage.open(await stage.node('a'), { loader: ['a@127.0.0.1'] })
    await a.engine.submit(put('x', 1), WAIT)
    const b = stage.open(await stage.node('b'), { loader: ['b@127.0.0.1'] })
    await expect.poll(() => a.engine.status().excluded, WAIT).toMatchObject([{ node: b.node.name }])
    await expect(b.engine.submit(put('x', 2), { timeout: 1000 })).rejects.toBeInstanceOf(TsunagiError)
    expect([a.engine.status().nodes, a.engine.read('x')?.value, b.engine.size]).toEqual([[a.node.name], 1, 0])

    await b.engine.close()
    const corrected = stage.open(b.node, { loader: ['a@127.0.0.1'] })
    await corrected.engine.ready(WAIT)
    expect(a.engine.status()).toMatchObject({ excluded: [], nodes: [a.node.name, b.node.name] })
  })

  it('rejects a waiting caller when it is closed', async () => {
    await using stage = new Stage()
    const { engine } = stage.open(await stage.node('a'), { members: ['a@127.0.0.1', 'b@127.0.0.1'] })
    const ready = engine.ready({ timeout: 60_000 })
    await engine.close()
    await expect(ready).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  })

  it('refuses a write that is too large for a link', async () => {
    await using stage = new Stage()
    const { engine } = stage.open(await stage.node('a'), {})
    await engine.ready(WAIT)
    const half = new Uint8Array(33 * 1024 * 1024)
    const writes = ['x', 'y'].map((key) => ({ kind: 'put', key, value: half }) as const)
    await expect(engine.submit({ kind: 'batch', writes })).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    expect(engine.size).toBe(0)
  })

  it('refuses a loader that is not a member', async () => {
    await using stage = new Stage()
    const node = await stage.node('a')
    const options = { members: ['a@127.0.0.1'], loader: ['b@127.0.0.1'] }
    expect(() => stage.open(node, options)).toThrow(TsunagiError)
  })
})

describe('a node without connections', () => {
  it("computes a value's expiry from the current wall clock", async () => {
    await using stage = new Stage()
    const { now } = Date
    let wasSetBy = 0
    using _clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + wasSetBy)
    const { engine } = stage.open(await stage.node('a'), {})
    await engine.ready(WAIT)
    for (wasSetBy of [3_600_000, -3_600_000]) {
      await engine.submit({ ...put('k', 1), ttl: 60_000 }, WAIT)
      const left = (engine.read('k')?.expiresAt ?? 0) - Date.now()
      expect(Math.round(left / 10_000)).toBe(6)
    }
  })

  it('is ready immediately if it does not look for other nodes', async () => {
    await using stage = new Stage()
    const clock = new FakeClock()
    const { engine } = stage.open(await stage.node('a'), { heartbeat: 1000, lease: 5000 }, clock)
    clock.advance(60)
    await engine.ready()
    expect(engine.status().role).toBe('loader')
  })
})

describe('a directory', () => {
  let directory: string

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'tsunagi-store-'))
  })

  afterEach(() => rmSync(directory, { recursive: true }))

  it.each([
    ['with members', true],
    ['without members', false],
  ])('keeps acknowledged writes across a restart of all nodes, %s', async (_name, members) => {
    await using stage = new Stage()
    const nodes = await threeNodes(stage)
    const names = nodes.map(({ name }) => name)
    const open = () =>
      nodes.map((node) =>
        stage.open(node, { directory: join(directory, node.name), ...(members ? { members: names } : {}) }),
      )
    const before = open()
    await settled(...before)
    for (let i = 0; i < 100; i++) await (before[i % 3] as Actor).engine.submit(put(`key${i % 40}`, i), WAIT)
    await before[0]?.engine.submit({ kind: 'delete', key: 'key39' }, { ...WAIT, durability: 'all' })
    for (const { engine } of before) await engine.close()
    const after = open()
    await settled(...after)
    await after[0]?.engine.submit(put('more', 1), { ...WAIT, durability: 'all' })
    for (const { engine, until } of after) {
      await until(() => engine.size === 40)
      expect(engine.read('key19')?.value).toBe(99)
      expect(engine.read('key38')?.value).toBe(78)
      expect(engine.read('key39')).toBeUndefined()
    }
  })

  it('is renamed if it is damaged, and its voter recovers from the others', async () => {
    await using stage = new Stage()
    const nodes = await threeNodes(stage)
    const names = nodes.map(({ name }) => name)
    const open = (node: TsunagiNode) => stage.open(node, { directory: join(directory, node.name), members: names })
    const [a, b, c] = nodes.map(open) as [Actor, Actor, Actor]
    await settled(a, b, c)
    for (let i = 0; i < 30; i++) await a.engine.submit(put(`key${i}`, i), { ...WAIT, durability: 'all' })
    await c.engine.close()
    const home = join(directory, c.node.name)
    const log = readdirSync(home).find((name) => name.endsWith('.log')) as string
    const bytes = readFileSync(join(home, log))
    bytes.writeUInt8(bytes.readUInt8(40) ^ 0xff, 40)
    writeFileSync(join(home, log), bytes)
    const again = open(c.node)
    expect(again.engine.status().role).toBe('recovering')
    await settled(again)
    await again.engine.submit(put('more', 1), { ...WAIT, durability: 'all' })
    expect(again.engine.read('key29')?.value).toBe(29)
    expect(readdirSync(home).some((name) => name.endsWith('.damaged'))).toBe(true)
  })
})
