import { setTimeout as sleep } from 'node:timers/promises'
import { describe, it } from 'vitest'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { Random } from '../support/random.ts'
import { RedisServer } from '../support/redis-server.ts'
import { seed } from '../support/seed.ts'
import { describeSkipped, hasTool } from '../support/tools.ts'
import { ActorCluster, HOSTS, type StoreKind } from './actor-cluster.ts'

/** The number of faults for each kind of store. `npm run check:actors` injects many more. */
const FAULTS = Number(process.env.TSUNAGI_ACTOR_FAULTS ?? 4)
const LEASE_MS = Number(process.env.TSUNAGI_ACTOR_LEASE ?? 1000)

type Fault = (cluster: ActorCluster, victim: string, random: Random) => Promise<void>

/** Most faults last until the other nodes have taken over. The rest end at a random point of the failover. */
async function endure(cluster: ActorCluster, victim: string, random: Random): Promise<void> {
  await (random.chance(0.7) ? cluster.progress(victim) : sleep(random.below(2 * LEASE_MS)))
}

const kill: Fault = async (cluster, victim, random) => {
  await cluster.stop(victim, 'SIGKILL')
  await endure(cluster, victim, random)
  cluster.start(victim)
}

const freeze: Fault = async (cluster, victim, random) => {
  cluster.signal(victim, 'SIGSTOP')
  await endure(cluster, victim, random)
  cluster.signal(victim, 'SIGCONT')
}

const deploy: Fault = async (cluster, victim) => {
  await cluster.stop(victim, 'SIGTERM')
  cluster.start(victim)
}

const partition: Fault = async (cluster, victim, random) => {
  cluster.isolate(victim, random.chance(0.5) ? 'silent' : 'closed')
  await endure(cluster, victim, random)
  cluster.isolate(victim, 'open')
}

async function injectFaults(kind: StoreKind, faults: readonly Fault[]) {
  const name = typeof kind === 'string' ? kind : kind.name
  const random = new Random(seed)
  await using cluster = new ActorCluster(kind, LEASE_MS)
  await cluster.startAll()

  for (let count = 0; count < FAULTS; count++) {
    await faults[count % faults.length]?.(cluster, random.pick(HOSTS), random)
    await cluster.progress()
    if (count % 10 === 9)
      process.stdout.write(`Actors, ${name}, ${count + 1} faults: ${JSON.stringify(cluster.audit())}\n`)
  }
  return cluster.audit()
}

const ALL_FAULTS = [kill, freeze, partition, deploy]
const FLAWLESS = { lost: 0, doubled: 0, staleReads: 0 }

function onPostgres(): void {
  it('survive kills, freezes, partitions and deploys', async ({ expect }) => {
    await using server = await PostgresServer.start()
    const urlAt = (port: number) => `postgres://tsunagi@127.0.0.1:${port}/postgres`

    expect(await injectFaults({ name: 'PostgreSQL', port: server.port, urlAt }, ALL_FAULTS)).toMatchObject(FLAWLESS)
  })
}

function onRedis(): void {
  it('survive kills, freezes, partitions and deploys', async ({ expect }) => {
    await using server = await RedisServer.start()
    const urlAt = (port: number) => `redis://127.0.0.1:${port}`

    expect(await injectFaults({ name: 'Redis', port: server.port, urlAt }, ALL_FAULTS)).toMatchObject(FLAWLESS)
  })
}

describe.concurrent('actors in real processes', { tags: ['long'], timeout: 120_000 + FAULTS * 30_000 }, () => {
  it('survive kills, freezes, partitions and deploys on the default store', async ({ expect }) => {
    expect(await injectFaults('default', ALL_FAULTS)).toMatchObject(FLAWLESS)
  })

  it('survive kills, freezes, partitions and deploys with members', async ({ expect }) => {
    expect(await injectFaults('members', ALL_FAULTS)).toMatchObject(FLAWLESS)
  })

  if (missingForPostgres.length === 0) describe('on PostgreSQL', onPostgres)
  else describeSkipped('on PostgreSQL', missingForPostgres, onPostgres)

  if (hasTool('redis-server')) describe('on Redis', onRedis)
  else describeSkipped('on Redis', ['redis-server'], onRedis)
})
