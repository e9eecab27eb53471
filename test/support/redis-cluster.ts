import { setTimeout as sleep } from 'node:timers/promises'
import { read } from '../docs/pages.ts'
import { freePort } from './otp.ts'
import { RedisServer, type RedisServerOptions } from './redis-server.ts'

const SLOTS = 16_384
const SHARDS = 3
/** Short enough for tests to wait for a failover. */
const NODE_TIMEOUT_MS = 2000
const MANUAL_FAILOVER_MS = 6000

/** Options of {@link RedisCluster.start}. */
export interface RedisClusterOptions extends Omit<RedisServerOptions, 'sentinel'> {
  /** Whether each primary has a replica. Default true. */
  readonly hasReplicas?: boolean
  /** Returns further settings, which differ from server to server. */
  readonly settingsOf?: (index: number) => Promise<RedisServerOptions['settings']>
}

/** A slot on its way to another shard. */
export interface Migration {
  readonly source: RedisServer
  readonly target: RedisServer
  /** Moves one key, whose name must match any `pattern`. Returns false if none was left. */
  moveKey(pattern?: RegExp): Promise<boolean>
  /** Moves the remaining keys, and hands the slot over. */
  finish(): Promise<void>
}

/** A Redis or Valkey cluster of three shards. The names `b`, `c` and `a` hash to the first, the second and the third. */
export class RedisCluster implements AsyncDisposable {
  /** The original primaries, followed by their replicas. */
  readonly servers: RedisServer[] = []
  readonly #ids = new Map<RedisServer, string>()
  /** The servers that cannot answer, which {@link RedisCluster.recover} brings back. */
  readonly #down = new Set<RedisServer>()

  static async start({ hasReplicas = true, settingsOf, ...options }: RedisClusterOptions = {}): Promise<RedisCluster> {
    const cluster = new RedisCluster()
    try {
      await cluster.#form(hasReplicas ? 2 * SHARDS : SHARDS, options, settingsOf)
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  /** The URL of the first server. */
  get url(): string {
    return `redis://${this.addressOf(this.servers[0] as RedisServer)}`
  }

  addressOf({ address, port }: RedisServer): string {
    return `${address}:${port}`
  }

  /** The primary that has a store. */
  async primaryOf(store: string): Promise<RedisServer> {
    const slot = Number(await this.#slotOf(store))
    const hasSlot = (range: string): boolean => {
      const [first = Number.NaN, last = first] = range.split('-').map(Number)
      return first <= slot && slot <= last
    }
    return (await this.#members()).find(({ slots }) => slots.some(hasSlot))?.server as RedisServer
  }

  async replicaOf(primary: RedisServer): Promise<RedisServer> {
    const replica = (await this.#members()).find(({ primaryId }) => primaryId === this.#id(primary))
    if (replica === undefined)
      throw new Error(`${this.addressOf(primary)} has no replica:\n${await this.#ask('cluster', 'nodes')}`)
    return replica.server
  }

  async primaries(): Promise<RedisServer[]> {
    return (await this.#members()).filter(({ slots }) => slots.length > 0).map(({ server }) => server)
  }

  /** Starts to move a store's slot to the next shard, with the commands that `redis-cli --cluster reshard` sends. */
  async beginMigration(store: string): Promise<Migration> {
    const { slot, source, target, others } = await this.#planMove(store)
    await expectOk(target, 'cluster', 'setslot', slot, 'importing', this.#id(source))
    await expectOk(source, 'cluster', 'setslot', slot, 'migrating', this.#id(target))

    const moveKey = async (pattern = /./): Promise<boolean> => {
      const keys = (await source.command('cluster', 'getkeysinslot', slot, '1000')).split('\n')
      const key = keys.find((it) => pattern.test(it)) ?? ''
      if (key !== '') await expectOk(source, 'migrate', target.address, `${target.port}`, key, '0', '60000')
      return key !== ''
    }
    const finish = async (): Promise<void> => {
      while (await moveKey());
      for (const server of [target, source, ...others]) {
        await expectOk(server, 'cluster', 'setslot', slot, 'node', this.#id(target))
      }
      await this.settle()
    }
    return { source, target, moveKey, finish }
  }

  /** Moves a store's slot to the next shard, with the atomic migration of Valkey 9. */
  async migrateAtomically(store: string): Promise<void> {
    const { slot, source, target } = await this.#planMove(store)
    await expectOk(source, 'cluster', 'migrateslots', 'slotsrange', slot, slot, 'node', this.#id(target))
    while ((await this.primaryOf(store)) !== target) await sleep(100)
    await this.settle()
  }

  /** Makes a primary and its replica swap roles, which loses no write. */
  async failOver(primary: RedisServer): Promise<void> {
    const replica = await this.replicaOf(primary)
    // Redis abandons a manual failover after 5 s, for example if the primaries have recently voted on the same shard.
    for (let abandonedAt = 0; !(await replica.command('role')).startsWith('master'); await sleep(100)) {
      if (performance.now() < abandonedAt) continue
      await replica.command('cluster', 'failover')
      abandonedAt = performance.now() + MANUAL_FAILOVER_MS
    }
    await this.settle()
  }

  /** Resolves when a primary's replica has all writes so far. */
  async replicate(primary: RedisServer): Promise<void> {
    const offset = async (server: RedisServer) =>
      Number(/master_repl_offset:(\d+)/.exec(await server.command('info', 'replication'))?.[1])
    const [replica, goal] = [await this.replicaOf(primary), await offset(primary)]
    while ((await offset(replica)) < goal) await sleep(20)
  }

  /**
   * Withholds all further writes from a primary's replica, which still takes over if the primary fails. The primary also
   * rejects `WAIT` until it restarts, like some hosts, so that nodes keep writing.
   */
  async detachReplica(primary: RedisServer): Promise<void> {
    await this.replicate(primary)
    await expectOk(primary, 'acl', 'setuser', 'default', '-psync', '-sync', '-wait')
    await primary.command('client', 'kill', 'type', 'replica')
  }

  /** Takes a server down until {@link RedisCluster.recover}. */
  async fail(server: RedisServer, how: 'kill' | 'stop' | 'freeze' = 'kill'): Promise<void> {
    this.#down.add(server)
    if (how === 'freeze') server.freezeAll()
    else await server[how]()
  }

  /** Makes a slot's owner forget its migration, as `redis-cli --cluster fix` does before it moves the keys back. */
  async closeSlot(store: string, owner: RedisServer): Promise<void> {
    await expectOk(owner, 'cluster', 'setslot', await this.#slotOf(store), 'stable')
  }

  /** Finishes an interrupted migration with the manual's script. */
  async repair(store: string, owner: RedisServer, importer: RedisServer): Promise<void> {
    const script = /^#!\/bin\/sh -e\n[^`]*/m.exec(read('docs/operate/redis-cluster.md'))?.[0] as string
    const addresses = [owner, importer].flatMap(({ address, port }) => [address, `${port}`])
    await owner.run('sh', '-ec', script, 'sh', await this.#slotOf(store), ...addresses)
  }

  /** Restarts a replaced primary. Unlike {@link RedisCluster.recover}, it works while servers disagree about an open slot. */
  async rejoin(server: RedisServer, successor: RedisServer): Promise<void> {
    await server.resume()
    this.#down.delete(server)
    // Redis can leave it a primary without slots.
    await server.waitFor(/^OK/, 'cluster', 'replicate', this.#id(successor))
    const isReplica = new RegExp(`^${this.#id(server)} \\S+ (myself,)?slave`, 'm')
    for (const other of this.servers) await other.waitFor(isReplica, 'cluster', 'nodes')
  }

  async recover(): Promise<void> {
    await Promise.all(Array.from(this.#down, (server) => server.resume()))
    this.#down.clear()
    await this.settle()
  }

  /** Resolves when all servers agree on their roles and slots, and every replica has its primary's data. */
  async settle(): Promise<void> {
    for (; ; await sleep(100)) {
      const views = await Promise.all(this.servers.map((server) => server.command('cluster', 'nodes')))
      const layouts = views.map((view) => JSON.stringify(parseNodes(view)))
      if (new Set(layouts).size === 1 && !/fail\?? |handshake|disconnected/.test(views.join())) break
    }
    for (const server of this.servers) {
      await server.waitFor(/cluster_state:ok/, 'cluster', 'info')
      await server.waitFor(/role:master|master_link_status:up/, 'info', 'replication')
      await server.waitFor(/aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/, 'info', 'persistence')
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.servers.map((server) => server[Symbol.asyncDispose]()))
  }

  async #form(size: number, options: RedisServerOptions, settingsOf: RedisClusterOptions['settingsOf']): Promise<void> {
    const busPorts: string[] = []
    for (let i = 0; i < size; i++) {
      busPorts.push(`${await freePort()}`)
      const settings = {
        'cluster-enabled': 'yes',
        'cluster-port': busPorts[i] as string,
        'cluster-node-timeout': `${NODE_TIMEOUT_MS}`,
        'cluster-require-full-coverage': 'no',
        'cluster-replica-validity-factor': '0',
        'cluster-allow-replica-migration': 'no',
        'repl-diskless-sync-delay': '0',
        'repl-ping-replica-period': '1',
        ...options.settings,
        ...(await settingsOf?.(i)),
      }
      const server = await RedisServer.start({ ...options, settings })
      this.servers.push(server)
      this.#ids.set(server, await server.command('cluster', 'myid'))
      await expectOk(server, 'cluster', 'set-config-epoch', `${i + 1}`)
    }

    for (const [i, server] of this.servers.entries()) {
      const [first, next] = [i, i + 1].map((shard) => Math.floor((shard * SLOTS) / SHARDS)) as [number, number]
      if (i < SHARDS) await expectOk(server, 'cluster', 'addslotsrange', `${first}`, `${next - 1}`)
      for (const [j, { address, port }] of this.servers.slice(0, i).entries()) {
        await expectOk(server, 'cluster', 'meet', address, `${port}`, busPorts[j] as string)
      }
    }
    for (const [i, replica] of this.servers.slice(SHARDS).entries()) {
      await replica.waitFor(/^OK/, 'cluster', 'replicate', this.#id(this.servers[i] as RedisServer))
    }
    await this.settle()
  }

  async #planMove(store: string) {
    const [slot, source, primaries] = [await this.#slotOf(store), await this.primaryOf(store), await this.primaries()]
    const target = primaries[(primaries.indexOf(source) + 1) % primaries.length] as RedisServer
    return { slot, source, target, others: primaries.filter((server) => server !== source && server !== target) }
  }

  #id(server: RedisServer): string {
    return this.#ids.get(server) as string
  }

  #ask(...words: readonly string[]): Promise<string> {
    return (this.servers.find((server) => !this.#down.has(server)) as RedisServer).command(...words)
  }

  #slotOf(store: string): Promise<string> {
    return this.#ask('cluster', 'keyslot', `{${store}}`)
  }

  async #members() {
    const nodes = parseNodes(await this.#ask('cluster', 'nodes'))
    return this.servers.map((server) => ({ server, ...(nodes.find(({ id }) => id === this.#id(server)) as Member) }))
  }
}

interface Member {
  readonly id: string
  readonly primaryId: string
  readonly slots: readonly string[]
}

/** Reads the reply to `CLUSTER NODES`, without the open slots, which a server lists only for itself. */
function parseNodes(reply: string): Member[] {
  const lines = reply.replaceAll(/ \[.*/g, '').split('\n').toSorted()
  return lines
    .map((line) => line.trim().split(' '))
    .map(([id = '', , , primaryId = '', , , , , ...slots]) => ({ id, primaryId, slots }))
}

async function expectOk(server: RedisServer, ...words: readonly string[]): Promise<void> {
  const reply = await server.command(...words)
  if (!/^(OK|NOKEY)/.test(reply)) throw new Error(`${words.join(' ')}: ${reply}`)
}
