/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe, expect, it } from 'vitest'
import * as tsunagi from '../../src/index.ts'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { RedisServer } from '../support/redis-server.ts'
import { describeTools } from '../support/tools.ts'
import { loadReleased, openApplication, STORES, today, VALUES, WAIT, writeData } from './application.ts'
import { describeRelease, LAST_RELEASE } from './build.ts'
import { hostChats, LINES, MEMBER } from './chat.ts'
import { hostOrders, PARCEL } from './orders.ts'

/** Checks what `writeData` wrote, and changes it. Each build runs after the previous one has stopped. */
async function expectData(stores: string, builds = [today, today]): Promise<void> {
  for (const [round, build] of builds.entries()) {
    await using cluster = await Cluster.create()
    const node = await cluster.start('reader', { stores }, build.startNode)
    await using app = await openApplication(node, build)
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

describe.each(['0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '1.0.0'])(
  'values, services, sessions, jobs and actors written by %s',
  { timeout: 120_000 },
  (version) => {
    const fixtures = fileURLToPath(new URL(`fixtures/${version}/application`, import.meta.url))

    async function expectRecording(stores: string): Promise<void> {
      await expectData(stores)
      if (version !== '0.4.0') await expectChats(stores)
      if (version >= '0.6.0') await expectTasks(stores)
    }

    it('are read from a directory', async () => {
      using copy = new Folder()
      cpSync(join(fixtures, 'directory'), copy.path, { recursive: true })
      await expectRecording(`file:${copy.path}`)
    })

    it('are imported from backup files', async () => {
      using directory = new Folder()
      const url = `file:${directory.path}`
      for (const store of STORES) {
        const { code, text } = await runCommand(['store', 'import', url, join(fixtures, `backups/${store}.jsonl`)])
        expect(code, text).toBe(0)
      }
      await expectRecording(url)
    })

    describeServer(POSTGRES, 'after a restore', (server) => {
      it('are read from the dump', async () => {
        execFileSync('psql', ['-X', '-v', 'ON_ERROR_STOP=1', '-f', join(fixtures, 'postgres.sql'), server().url])
        await expectRecording(server().url)
      })
    })

    describeTools('Redis: after a restore', ['redis-server'], () => {
      it('are read from the dump', async () => {
        using copy = new Folder()
        cpSync(join(fixtures, 'dump.rdb'), join(copy.path, 'dump.rdb'))
        await using server = await RedisServer.start({ settings: { dir: copy.path } })
        await expectRecording(server.url)
      })
    })
  },
)

// An engine can tell a restored server from one that kept running, so the dumps do not cover this case.
describeRelease(LAST_RELEASE, 'data on a server that keeps running', () => {
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'written by the last release', (server) => {
      it('survives an upgrade and a rollback', async () => {
        const released = loadReleased(LAST_RELEASE)
        await using cluster = await Cluster.create()
        await writeData(await cluster.start('writer', { stores: server().url }, released.startNode), released)
        await expectData(server().url, [today, released])
      })
    })
  }
})
