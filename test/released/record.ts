// Runs `application.ts`, `chat.ts` and `orders.ts` on the last release, and saves their data in
// `fixtures/VERSION/application`: as a directory, as backup files, and as dumps of PostgreSQL and Redis.
// Run `npm run record:released` once per release.
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'
import { loadReleased, STORES, writeData } from './application.ts'
import { directoryOf, LAST_RELEASE, requireReleased } from './build.ts'
import { writeChats } from './chat.ts'
import { writeOrders } from './orders.ts'

const target = fileURLToPath(new URL(`fixtures/${LAST_RELEASE}/application`, import.meta.url))
const released = loadReleased(LAST_RELEASE)

using directory = new Folder()
await using postgres = await PostgresServer.start()
await using redis = await RedisServer.start()
for (const stores of [`file:${directory.path}`, postgres.url, redis.url]) {
  await using cluster = await Cluster.create()
  await writeData(await cluster.start('writer', { stores }, released.startNode), released)
  await writeChats(cluster, stores, requireReleased('tsunagi', LAST_RELEASE))
  await writeOrders(cluster, stores, requireReleased('tsunagi', LAST_RELEASE))
}

mkdirSync(join(target, 'backups'), { recursive: true })
cpSync(directory.path, join(target, 'directory'), { recursive: true, force: false, errorOnExist: true })

const command = join(directoryOf(LAST_RELEASE), 'dist/cli/main.js')
for (const store of STORES) {
  const file = join(target, `backups/${store}.jsonl`)
  execFileSync(process.execPath, [command, 'store', 'export', `file:${directory.path}`, file, '--store', store])
}

// Older versions of psql do not know the `\restrict` command.
const dump = execFileSync('pg_dump', ['--no-owner', postgres.url], { encoding: 'utf8' })
writeFileSync(join(target, 'postgres.sql'), dump.replaceAll(/^\\(un)?restrict .*\n/gm, ''))
execFileSync('redis-cli', ['-u', redis.url, '--rdb', join(target, 'dump.rdb')])
