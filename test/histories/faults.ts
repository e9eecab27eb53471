import { setTimeout as sleep } from 'node:timers/promises'
import type { FileFault } from '../support/faulty-disk.ts'
import type { Random } from '../support/random.ts'
import { type Cluster, SERVER_HOST } from './cluster.ts'
import { now } from './history.ts'
import { addressOf } from './network.ts'

type Nodes = readonly [victim: number, ...others: number[]]

/** Disrupts the cluster, and resolves when the disruption is over. */
type Fault = (cluster: Cluster, nodes: Nodes, random: Random) => Promise<unknown>

/** Long enough for a new loader, but too short for the node's locks to fail over. */
const MAX_PAUSE_MS = 7000

/** The stores of `fixtures/node.ts`. */
const STORES = ['busy', 'quiet', 'tsunagi_actor_store']

const LOCK_TABLE = 'lock table tsunagi_entries'
const LOCK_ROWS = 'select from tsunagi_entries where random() < 0.5 for update skip locked'
const NO_TIMEOUT = 'set statement_timeout = 0'
const RELOAD = 'select pg_reload_conf()'

const FAULTS = {
  partition: blocking(({ network }, [victim, ...others]) => network.split([victim], others, 'drop')),
  reset: blocking(({ network }, [victim, ...others]) => network.split([victim], others, 'reset')),
  /** The others see their connections close, while the victim sees only silence. */
  oneSidedReset: blocking(({ network }, [victim, ...others]) => network.block(others, [victim], 'abort')),
  oneWay: blocking(({ network }, [victim, ...others], random) => {
    if (random.chance(0.5)) network.block([victim], others, 'drop')
    else network.block(others, [victim], 'drop')
  }),
  /** One node still reaches both sides. */
  bridge: blocking(({ network }, [victim, , ...others], random) => {
    network.split([victim], others, random.pick(['drop', 'reset']))
  }),

  /** Too short for a failover. */
  shortPause: (cluster, [victim], random) => cluster.pause(victim, random.below(1500)),
  pause: (cluster, [victim], random) => cluster.pause(victim, MAX_PAUSE_MS - random.below(4000)),
  longPause: (cluster, [victim], random) => cluster.pause(victim, 9000 + random.below(4000)),
  /** All nodes but one freeze, and resume while the only node with the latest writes stalls. */
  pauseMany: (cluster, nodes, random) =>
    Promise.all([
      ...nodes.slice(0, -1).map((node) => cluster.pause(node, MAX_PAUSE_MS - random.below(300))),
      sleep(MAX_PAUSE_MS - 400, random.below(3000)).then((ms) => cluster.pause(nodes.at(-1) as number, ms)),
    ]),
  /** Every node stalls independently, as under CPU starvation. */
  stutter: (cluster, nodes, random) =>
    Promise.all(
      nodes.map((node) => sleep(random.below(5000), random.below(MAX_PAUSE_MS)).then((ms) => cluster.pause(node, ms))),
    ),

  /** Clocks stay within the 5 minutes of each other that actors require. */
  clockJump: settingClocks(120),

  kill: (cluster, [victim]) => restart(cluster, [victim], 'SIGKILL'),
  leave: (cluster, [victim]) => restart(cluster, [victim], 'SIGTERM'),
  killAll: (cluster, nodes) => restart(cluster, nodes, 'SIGKILL'),
  async wipe(cluster, [victim]) {
    await cluster.stop([victim], 'SIGKILL')
    cluster.wipe(victim)
    await cluster.start([victim])
  },
  /** Follows the documented procedure: an added member restarts first, and a removed member last. */
  async changeMembers(cluster, nodes, random) {
    const [victim, ...others] = nodes
    const added = nodes.find((node) => !cluster.members?.includes(node))
    cluster.members = (added === undefined ? others : nodes).toSorted()
    for (const node of added === undefined ? [...others, victim] : moveToFront(added, nodes)) {
      await restart(cluster, [node], random.pick(['SIGKILL', 'SIGTERM']))
    }
  },

  diskError: (cluster, [victim], random) => breakDisk(cluster, victim, random.pick(['ENOSPC', 'EIO']), random),
  diskStall: (cluster, [victim], random) => breakDisk(cluster, victim, 'hang', random),
  async allDisks(cluster, nodes, random) {
    for (const node of nodes) await cluster.breakDisks([node], random.pick(['ENOSPC', 'EIO', 'hang']))
    await sleep(3000 + random.below(12_000))
    await cluster.repairDisks()
  },

  cutServer: blocking(({ network }, [victim], random) => {
    network.split([victim], [SERVER_HOST], random.pick(['drop', 'reset']))
  }),
  oneSidedServerReset: blocking(({ network }, [victim]) => network.block([SERVER_HOST], [victim], 'abort')),
  loseServerReplies: blocking(({ network }, [victim]) => network.block([victim], [SERVER_HOST], 'drop')),
  async killServer({ server }, _nodes, random) {
    await server?.kill()
    await sleep(1000 + random.below(3000))
    await server?.resume()
  },
  async restartServer({ server }) {
    await server?.stop()
    await server?.resume()
  },
  restoreServer: rewinding('backUp'),
  failOverServer: rewinding('replicate'),

  async reshard({ server }) {
    for (const store of STORES) await server?.shards?.reshard(store, async () => {})
  },
  /** Some migrations end before a lease expires, and some outlast it. */
  async reshardSlowly({ server }, _nodes, random) {
    await server?.shards?.reshard(random.pick(STORES), () => sleep(random.below(1200)))
  },
  async switchOver({ server }) {
    for (const store of STORES) await server?.shards?.switchOver(store)
  },
  async killPrimary({ server }, _nodes, random) {
    await server?.shards?.killPrimary(random.pick(STORES))
  },
  /** One node still reaches the old primary, while the others move on to its replica. */
  async isolateWithPrimary({ network, server }, [victim], random) {
    await server?.shards?.isolatePrimary(random.pick(STORES), (primary) => {
      network.isolate([primary, addressOf(victim)])
      return () => sleep(3000 + random.below(6000)).then(() => network.heal())
    })
  },
  /** A store has about eight keys, so sometimes all of them have moved. */
  async crashInMigration({ server }, _nodes, random) {
    const pause = () => sleep(3000 + random.below(6000))
    await server?.shards?.crashInMigration(random.pick(STORES), 1 + random.below(10), pause)
  },

  lockTable: (cluster, _nodes, random) => holdLocks(cluster, LOCK_TABLE, random),
  lockRows: (cluster, _nodes, random) => holdLocks(cluster, LOCK_ROWS, random),
  async statementTimeouts(cluster, _nodes, random) {
    await cluster.server?.sql?.(`alter system set statement_timeout = ${20 + random.below(300)}`, RELOAD)
    await holdLocks(cluster, random.pick([LOCK_TABLE, LOCK_ROWS]), random)
    await cluster.server?.sql?.(NO_TIMEOUT, 'alter system reset statement_timeout', RELOAD)
  },
  /** Some statements fail with the code that poolers use for their own errors. */
  async poolerErrors({ server }, _nodes, random) {
    await server?.sql?.(`create function flaky() returns trigger language plpgsql as $$ begin
      if random() < 0.3 then raise internal_error; end if; return null; end $$`)
    await server?.sql?.('create trigger flaky after insert or delete on tsunagi_entries execute function flaky()')
    await sleep(3000 + random.below(6000))
    await server?.sql?.('drop function flaky cascade')
  },
} satisfies Record<string, Fault>

export type FaultName = keyof typeof FAULTS

/** Injects `count` faults, and uses every kind before it repeats one. The cluster must recover from each. */
export async function injectFaults(cluster: Cluster, kinds: readonly FaultName[], count: number, random: Random) {
  let queue: FaultName[] = []
  for (let injected = 0; injected < count; injected++) {
    await sleep(1500 + random.below(2500))
    if (queue.length === 0) queue = shuffle(kinds, random)
    const name = queue.pop() as FaultName

    const hosts = shuffle(cluster.hosts, random)
    const preferred = random.chance(0.7) ? await cluster.loaders() : []
    const nodes = moveToFront(random.pick(preferred.length > 0 ? preferred : hosts), hosts)

    cluster.record({ type: 'fault', name, nodes })
    await FAULTS[name](cluster, nodes, random)
    await cluster.converge()
  }
}

function settingClocks(maxOffsetSeconds: number): Fault {
  return async (cluster, nodes, random) => {
    for (const node of nodes) cluster.setClock(node, random.below(2 * maxOffsetSeconds) - maxOffsetSeconds)
  }
}

/** A network fault. Some heal before a lease expires, and some outlast the failover of a lock. */
function blocking(block: (...args: Parameters<Fault>) => void): Fault {
  return async (cluster, nodes, random) => {
    block(cluster, nodes, random)
    await sleep(3000 + random.below(9000))
    cluster.network.heal()
  }
}

/** Every node must be able to write while one disk is broken. */
async function breakDisk(cluster: Cluster, victim: number, fault: FileFault, random: Random): Promise<void> {
  await cluster.breakDisks([victim], fault)
  await Promise.all([cluster.converge(), sleep(3000 + random.below(12_000))])
  if (random.chance(0.3)) await restart(cluster, [victim], random.pick(['SIGKILL', 'SIGTERM']))
  await cluster.repairDisks()
}

/** Makes the server lose the writes of a few seconds, which include one from every node. */
function rewinding(capture: 'backUp' | 'replicate'): Fault {
  return async (cluster, _nodes, random) => {
    const capturingAt = now()
    const rewind = await cluster.server?.[capture]?.()
    const capturedAt = now()
    await Promise.all([cluster.converge(), sleep(random.below(4000))])

    const rewindingAt = now()
    await rewind?.()
    const rewoundAt = now()
    await cluster.converge()
    cluster.record({ type: 'rewind', capturingAt, capturedAt, rewindingAt, rewoundAt })
  }
}

/** Some waits end before a lease expires, and some outlast it. */
async function holdLocks({ server }: Cluster, statement: string, random: Random): Promise<void> {
  await server?.sql?.(NO_TIMEOUT, 'begin', statement, `select pg_sleep(${2 + random.below(8)})`, 'rollback')
}

async function restart(cluster: Cluster, nodes: readonly number[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
  await cluster.stop(nodes, signal)
  await cluster.start(nodes)
}

function moveToFront(first: number, nodes: readonly number[]): Nodes {
  return [first, ...nodes.filter((node) => node !== first)]
}

function shuffle<T>(items: readonly T[], random: Random): T[] {
  const rest = [...items]
  return items.flatMap(() => rest.splice(random.below(rest.length), 1))
}
