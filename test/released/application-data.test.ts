/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { runCommand } from '../cli/support.ts'
import { Folder } from '../config/folder.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { describeTools } from '../support/tools.ts'
import { loadLibraries, STORES, writeData } from './application.ts'
import { describeReleased, requireReleased } from './build.ts'
import {
  expectData,
  expectRecording,
  recordingOf,
  restoreDirectory,
  restorePostgres,
  restoreRedis,
} from './recordings.ts'

describe.each(['0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '1.0.0', '1.1.0', '2.0.0'])(
  'values, services, sessions, jobs and actors written by %s',
  { timeout: 120_000 },
  (version) => {
    it('are read from a directory', async () => {
      using copy = restoreDirectory(version)
      await expectRecording(version, `file:${copy.path}`)
    })

    it('are imported from backup files', async () => {
      using directory = new Folder()
      const url = `file:${directory.path}`
      for (const store of STORES) {
        const { code, text } = await runCommand([
          'store',
          'import',
          url,
          recordingOf(version, `backups/${store}.jsonl`),
        ])
        expect(code, text).toBe(0)
      }
      await expectRecording(version, url)
    })

    describeServer(POSTGRES, 'after a restore', (server) => {
      it('are read from the dump', async () => {
        restorePostgres(version, server().url)
        await expectRecording(version, server().url)
      })
    })

    describeTools('Redis: after a restore', ['redis-server'], () => {
      it('are read from the dump', async () => {
        await using server = await restoreRedis(version)
        await expectRecording(version, server.url)
      })
    })
  },
)

// An engine can tell a restored server from one that kept running, so the dumps do not cover this case.
describeReleased('data on a server that keeps running', () => {
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, 'written by the last release', (server) => {
      it('survives an upgrade', async () => {
        const released = loadLibraries(requireReleased)
        await using cluster = await Cluster.create()
        await writeData(await cluster.start('writer', { stores: server().url }, released.startNode), released)
        await expectData(server().url)
      })
    })
  }
})
