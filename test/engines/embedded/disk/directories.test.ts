/** @module-tag long */

import { mkdtempSync, readdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { atom, tuple } from '../../../../src/erlang/term/index.ts'
import { startNodeProcess } from '../../../support/child.ts'
import type { OsProcess } from '../../../support/os-process.ts'
import { allowWarnings } from '../../../support/warnings.ts'
import { type Actor, Stage } from '../stage.ts'

const KEEPER = fileURLToPath(new URL('./shopkeeper.ts', import.meta.url))
const WAIT = { timeout: 30_000 }
const put = (key: string, value: string | number = 1) => ({ kind: 'put', key, value }) as const

let directory: string

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tsunagi-directories-'))
})

afterEach(() => rmSync(directory, { recursive: true }))

/** Opens a store alone, and closes it after `use`. */
async function alone(use: (actor: Actor) => Promise<void>): Promise<void> {
  await using stage = new Stage()
  const actor = stage.open(await stage.node('alone'), { directory })
  await actor.engine.ready(WAIT)
  await use(actor)
}

const keysOf = ({ engine }: Actor): string[] => Array.from(engine.entries(), ([key]) => key).sort()

/** Leaves the lock of a process on another host, with a last heartbeat of the given age in milliseconds. */
function leaveLock(age: number): void {
  const path = join(directory, 'lock')
  writeFileSync(path, JSON.stringify({ pid: 1, host: 'monday', system: 'another', token: 'a' }))
  utimesSync(path, new Date(), new Date(Date.now() - age))
}

/** Starts a process on another host, and waits until its store is open. */
async function startKeeper(...role: string[]): Promise<OsProcess> {
  const keeper = startNodeProcess(['--import', 'tsx', KEEPER, 'monday', directory, ...role])
  await keeper.waitForOutput(/^ready$/, WAIT)
  return keeper
}

describe('processes with the same directory', () => {
  it('use separate subdirectories, and a single process finds all values after a restart', async () => {
    {
      await using stage = new Stage()
      const actors: Actor[] = []
      for (const name of ['a', 'b', 'c']) actors.push(stage.open(await stage.node(name), { directory }))
      for (const { engine } of actors) await engine.ready({ ...WAIT, nodes: 2 })
      for (const { engine, node } of actors) await engine.submit(put(node.name), { ...WAIT, durability: 'all' })
      expect(readdirSync(directory)).toEqual(expect.arrayContaining(['process-2', 'process-3']))
    }
    await alone(async (actor) => expect(keysOf(actor)).toHaveLength(3))
  })

  it('continue with the latest values, even if each starts before the previous process exits', async () => {
    await using stage = new Stage()
    let last: Actor | undefined
    for (let round = 0; round < 3; round++) {
      const next = stage.open(await stage.node(`a${round}`), { directory })
      await next.engine.ready(WAIT)
      await last?.engine.close()
      await next.engine.submit(put('round', round), WAIT)
      last = next
    }
    await last?.engine.close()
    await alone(async ({ engine }) => expect(engine.read('round')?.value).toBe(2))
  })

  it('wait for a process that is closing its store, so that none starts without its values', async () => {
    await using stage = new Stage()
    const [a, b] = [await stage.node('a'), await stage.node('b')]
    const first = stage.open(a, { directory })
    await first.engine.submit(put('x'), WAIT)
    const closed = first.engine.close()
    const second = stage.open(b, { directory })
    await closed
    await second.engine.ready(WAIT)
    expect(keysOf(second)).toEqual(['x'])
  })

  it('refuse another store', async () => {
    await using stage = new Stage()
    const node = await stage.node('a')
    stage.open(node, { directory })
    const other = () => node.store({ name: 'other', directory })
    expect(other).toThrow(expect.objectContaining({ code: 'ERR_STORE_LOCKED' }))
    expect(other).toThrow(`${directory} is in use by the store store of process ${process.pid} on `)
  })
})

describe('a directory whose last process cannot be checked', () => {
  it('is used after 10 s without a heartbeat, and calls wait until then', async () => {
    await alone(async ({ engine }) => void (await engine.submit(put('before'), WAIT)))
    leaveLock(5000)
    await using stage = new Stage()
    const actor = stage.open(await stage.node('a'), { directory })
    const { engine, changes, warnings } = actor
    const reason = `process 1 on monday may still be using ${directory}; if it has exited, its lock expires within 10 s`
    expect(engine.status()).toMatchObject({ role: 'joining', missing: reason })
    await expect(engine.submit(put('late'), { timeout: 100 })).rejects.toMatchObject({ code: 'ERR_STORE_LOCKED' })
    const written = engine.submit({ ...put('before', 2), expected: 'absent' })
    await expect(written).rejects.toMatchObject({ code: 'ERR_VERSION' })
    await engine.ready()
    expect(warnings).toEqual([`store store is not ready: ${reason}`])
    expect(keysOf(actor)).toEqual(['before'])
    expect(changes).toMatchObject([{ key: 'before', cause: 'resync' }])
    await engine.submit(put('after'), WAIT)
  })

  it('makes all calls of a store wait, also those from Elixir and Erlang', async () => {
    allowWarnings('store.peek() was called before')
    await alone(async ({ engine }) => void (await engine.submit(put('x', 5), WAIT)))
    leaveLock(8000)
    await using stage = new Stage()
    const node = await stage.node('a')
    const store = node.store({ name: 'store', directory })
    const get = node.call({ name: 'store', node: node.name }, tuple(atom('get'), 'x'), WAIT)
    expect(() => store.peek('x')).toThrow('Await store.ready() first')
    expect(await store.get('x')).toBe(5)
    expect(await get).toEqual(tuple(atom('ok'), 5))
    await store.close()
    leaveLock(8000)
    const again = node.store({ name: 'store', directory })
    const results = [again.increment('x'), again.update<number>('y', (n = 1) => n + 1), again.clear()]
    expect(await Promise.all(results)).toMatchObject([6, { value: 2 }, expect.any(Number)])
    await again.close()
    leaveLock(0)
    const closed = node.store({ name: 'store', directory })
    const calls = [closed.get('x'), closed.put('x', 1), closed.ready(), closed.clear()]
    const rejected = Promise.all(calls.map((call) => expect(call).rejects.toMatchObject({ code: 'ERR_CLOSED' })))
    await closed.close()
    await rejected
  })

  it('is left to a process that still sends heartbeats, until that is killed', { timeout: 120_000 }, async () => {
    await using keeper = await startKeeper()
    await using stage = new Stage()
    const { engine } = stage.open(await stage.node('a'), { directory })
    await expect(engine.submit(put('own'), { timeout: 6000 })).rejects.toMatchObject({
      code: 'ERR_STORE_LOCKED',
      message: expect.stringContaining(`is in use by process ${keeper.pid} on monday`),
    })
    keeper.kill('SIGKILL')
    await engine.ready(WAIT)
    await engine.submit(put('own'), WAIT)
  })

  it.each([[[]], [['member']]])(
    'is not written by a process that was suspended during the takeover: %j',
    {
      timeout: 180_000,
    },
    async (role) => {
      await using keeper = await startKeeper(...role)
      keeper.writeLine('put before')
      await keeper.waitForOutput(/^before: written$/, WAIT)
      keeper.kill('SIGSTOP')
      {
        await using stage = new Stage()
        const node = await stage.node('a')
        const actor = stage.open(node, { directory, members: role.length > 0 ? [node.name] : undefined })
        await actor.engine.ready()
        expect(keysOf(actor)).toEqual(['before'])
        await actor.engine.submit(put('meanwhile'), WAIT)
        keeper.kill('SIGCONT')
        keeper.writeLine('put after')
        await keeper.waitForOutput(/^after: /, WAIT)
        expect(keeper.output).not.toContain('after: written')
        await actor.engine.submit(put('last'), WAIT)
        keeper.kill('SIGKILL')
        await keeper.exited
      }
      await alone(async (actor) => expect(keysOf(actor)).toEqual(['before', 'last', 'meanwhile']))
    },
  )
})

describe('a directory of a member', () => {
  const members = ['a@127.0.0.1', 'b@127.0.0.1']

  it('can be shared with other members', async () => {
    await using stage = new Stage()
    const actors = [await stage.node('a'), await stage.node('b')].map((node) =>
      stage.open(node, { directory, members }),
    )
    for (const { engine } of actors) await engine.ready(WAIT)
    for (const { engine } of actors) await engine.submit(put('x'), WAIT)
    expect(readdirSync(directory)).toContain('process-2')
  })

  it('is found again by a single member that was renamed', async () => {
    await using stage = new Stage()
    const [a, b] = [await stage.node('a'), await stage.node('b')]
    const first = stage.open(a, { directory, members: [a.name] })
    await first.engine.submit(put('x'), WAIT)
    await first.engine.close()
    const second = stage.open(b, { directory, members: [b.name] })
    await second.engine.ready(WAIT)
    expect(keysOf(second)).toEqual(['x'])
  })

  it('inherits the data of a store without members, from any subdirectory', async () => {
    await using stage = new Stage()
    const [a, b] = [await stage.node('a'), await stage.node('b')]
    const [first, second] = [stage.open(a, { directory }), stage.open(b, { directory })]
    await second.engine.ready({ ...WAIT, nodes: 1 })
    await first.engine.close()
    await second.engine.submit(put('x'), WAIT)
    await second.engine.close()
    for (let restart = 0; restart < 2; restart++) {
      const member = stage.open(a, { directory, members: [a.name] })
      await member.engine.ready(WAIT)
      expect(keysOf(member)).toEqual(['x'])
      await member.engine.close()
    }
  })
})
