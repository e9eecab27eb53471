// Runs `application.ts`, `chat.ts`, `orders.ts` and `semaphores.ts`, and saves their data in `fixtures/VERSION/application`:
// as directories, as backup files, and as dumps of PostgreSQL, Redis and each shard of a Redis Cluster.
//
//   npm run record:released            the last release
//   npm run record:released -- 1.2.0   the build in `dist`, as that upcoming version
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { StartOptions } from '../../src/index.ts'
import { Folder } from '../config/folder.ts'
import { Cluster } from '../support/cluster.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisCluster } from '../support/redis-cluster.ts'
import { RedisServer } from '../support/redis-server.ts'
import { loadLibraries, STORES, writeData } from './application.ts'
import { type Build, LAST_RELEASE, releasedDirectory } from './build.ts'
import { writeChats } from './chat.ts'
import { writeOrders } from './orders.ts'
import { fillSemaphore, KEEPER } from './semaphores.ts'

const [version = LAST_RELEASE] = process.argv.slice(2)
const root = version === LAST_RELEASE ? releasedDirectory : fileURLToPath(new URL('../..', import.meta.url))
const target = fileURLToPath(new URL(`fixtures/${version}/application`, import.meta.url))
if (existsSync(target)) throw new Error(`${target} exists. Delete it only if that version had not been released then.`)

const require = createRequire(join(root, 'package.json'))
const build: Build = require('tsunagi')
const libraries = loadLibraries(require)

using directory = new Folder()
using membersDirectory = new Folder()
await using postgres = await PostgresServer.start()
await using redis = await RedisServer.start()
await using shards = await RedisCluster.start({ hasReplicas: false })
const locations = [`file:${directory.path}`, postgres.url, redis.url, shards.url]
for (const stores of locations) {
  await using cluster = await Cluster.create()
  await writeData(await cluster.start('writer', { stores }, build.startNode), libraries)
  await writeChats(cluster, stores, build)
  await writeOrders(cluster, stores, build)
}

mkdirSync(join(target, 'backups'), { recursive: true })
const command = join(root, 'dist/cli/main.js')
for (const store of STORES) {
  const file = join(target, `backups/${store}.jsonl`)
  execFileSync(process.execPath, [command, 'store', 'export', `file:${directory.path}`, file, '--store', store])
}

/** Calls `save` while a node holds the semaphore. */
async function whileHeld(stores: NonNullable<StartOptions['stores']>, save: () => void): Promise<void> {
  await using cluster = await Cluster.create()
  const node = await cluster.start('keeper', { stores }, build.startNode)
  await fillSemaphore(node.store({ name: 'shop' }))
  save()
}

/** A directory's `lock` file describes a process on this machine. */
function copy({ path }: Folder, name: string): void {
  cpSync(path, join(target, name), { recursive: true, filter: (file) => basename(file) !== 'lock' })
}

function dumpRedis({ url }: RedisServer, name: string): void {
  execFileSync('redis-cli', ['-u', url, '--rdb', join(target, name)], { stdio: 'pipe' })
}

await whileHeld(`file:${directory.path}`, () => copy(directory, 'directory'))
// The configuration of three voters, and the folders of processes that share a directory.
if (version !== '1.1.0') {
  using shared = new Folder()
  await using cluster = await Cluster.create()
  const stores = `file:${shared.path}`
  const keeper = await cluster.start('keeper', { stores }, build.startNode)
  const store = keeper.store({ name: 'shop' })
  for (const name of ['second', 'third']) {
    const node = await cluster.start(name, { stores, connectTo: [keeper.name] }, build.startNode)
    await node.store({ name: 'shop' }).ready()
  }
  while (store.status.voters?.length !== 3) await sleep(50)
  await fillSemaphore(store)
  await store.put('everywhere', true, { durability: 'all' })
  copy(shared, 'voters')
}
await whileHeld({ directory: membersDirectory.path, ...KEEPER }, () => copy(membersDirectory, 'members'))
await whileHeld(postgres.url, () => {
  // Older versions of psql do not know the `\restrict` command.
  const dump = execFileSync('pg_dump', ['--no-owner', postgres.url], { encoding: 'utf8' })
  writeFileSync(join(target, 'postgres.sql'), dump.replaceAll(/^\\(un)?restrict .*\n/gm, ''))
})

// Redis would otherwise wait 5 seconds for further replicas.
await redis.command('config', 'set', 'repl-diskless-sync-delay', '0')
await whileHeld(redis.url, () => dumpRedis(redis, 'dump.rdb'))
await whileHeld(shards.url, () => {
  for (const [index, server] of shards.servers.entries()) dumpRedis(server, `shard-${index}.rdb`)
})
