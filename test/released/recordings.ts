// Checks the data that `record.ts` has saved.
import { execFileSync } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect } from 'vitest'
import * as tsunagi from '../../src/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { RedisServer } from '../support/redis-server.ts'
import { openApplication, today, VALUES, WAIT } from './application.ts'
import { hostChats, LINES, MEMBER } from './chat.ts'
import { hostOrders, PARCEL } from './orders.ts'

export function recordingOf(version: string, file: string): string {
  return fileURLToPath(new URL(`fixtures/${version}/application/${file}`, import.meta.url))
}

export function restoreDirectory(version: string, name = 'directory'): Folder {
  const copy = new Folder()
  cpSync(recordingOf(version, name), copy.path, { recursive: true })
  return copy
}

export function restorePostgres(version: string, url: string): void {
  execFileSync('psql', ['-X', '-v', 'ON_ERROR_STOP=1', '-f', recordingOf(version, 'postgres.sql'), url])
}

export async function restoreRedis(version: string, file = 'dump.rdb'): Promise<RedisServer> {
  // The server has read the file by the time that it is ready, and never writes to its directory.
  using copy = new Folder()
  cpSync(recordingOf(version, file), join(copy.path, 'dump.rdb'))
  return await RedisServer.start({ settings: { dir: copy.path } })
}

/** Checks everything that a version's recording contains, apart from its semaphore. */
export async function expectRecording(version: string, stores: string): Promise<void> {
  await expectData(stores)
  if (version !== '0.4.0') await expectChats(stores)
  if (version >= '0.6.0') await expectTasks(stores)
}

/** Checks what `writeData` wrote, and changes it. A second node then checks those changes. */
export async function expectData(stores: string): Promise<void> {
  for (const round of [0, 1]) {
    await using cluster = await Cluster.create()
    const node = await cluster.start('reader', { stores })
    await using app = await openApplication(node, today)
    const { store, room } = app

    const values: Record<string, unknown> = {}
    for await (const [key, { value }] of store.namespace('values').scan()) values[key] = value
    expect(values).toStrictEqual(VALUES)
    expect((await store.getEntry('later'))?.expiresAt).toBeGreaterThan(2.7e12)
    expect(await store.increment('visits')).toBe(8 + round)
    expect(await app.takeTea(1)).toBe(96 - round)
    expect(await app.sessions.get('abc')).toMatchObject({ user: 'ada' })

    const fence = await app.nextFence()
    expect(fence).toBeGreaterThan(Number(await store.get('fence')))
    await store.put('fence', fence)

    expect(await app.queue.getJobCounts()).toMatchObject({ waiting: 2 - round, delayed: 1, completed: 1 + round })
    expect(await app.processJob()).toEqual({ to: 1 + round })

    const lobby = await room('lobby').read()
    expect(lobby.players).toEqual(new Set(['ada', 'grace']))
    expect(await room('lobby').join('ada')).toBe(3 + round)
    expect((await room('lobby').read()).fence).toBeGreaterThan(lobby.fence)
    expect((await room('removed').read()).visits).toBe(0)
    await expect.poll(() => store.get('alarm:sleeper'), WAIT).toBe(node.name)
  }
}

/** Checks what `writeChats` wrote, and adds to it. */
async function expectChats(stores: string): Promise<void> {
  await using cluster = await Cluster.create()
  const chat = await hostChats(await cluster.start('reader', { stores }), tsunagi)

  await chat('lobby').say('bye')
  expect(await chat('lobby').read()).toEqual({ lines: [...LINES, 'bye'], members: [MEMBER] })
  expect(await chat('removed').read()).toEqual({ lines: [], members: [] })
}

/** Checks that the tasks from `writeOrders` run when they are due, without a call to their actor. */
async function expectTasks(stores: string): Promise<void> {
  await using cluster = await Cluster.create()
  const runs: Record<string, unknown> = {}
  await hostOrders(await cluster.start('reader', { stores }), tsunagi, (task, payload) => (runs[task] = payload))

  await expect.poll(() => runs, WAIT).toEqual({ bill: 1250, ship: PARCEL, notify: 'ada@example.com' })
}
