import { randomUUID } from 'node:crypto'
import { every, systemClock, type Timer } from '../base/clock.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { boolean, instance, integer, plainObject, resolveOptions, withDefaults } from '../base/options.ts'
import type { StartOptions } from '../start/start-options.ts'
import type { TsunagiNode } from '../start/tsunagi-node.ts'
import { TsunagiNodeImpl } from '../start/tsunagi-node-impl.ts'
import { mesh } from '../store/index.ts'
import { type Host, MemoryNetwork } from './memory-network.ts'
import { PausableClock } from './pausable-clock.ts'

/** The options that connect a node to real peers. A test cluster makes those connections itself. */
const NETWORK_OPTIONS = ['name', 'sname', 'cluster', 'connectTo', 'topologies', 'listen', 'epmd', 'tls'] as const

const KEEP_ALIVE_INTERVAL_MS = 60_000

/** The options of a node in a test cluster: those of `startNode`, except for names, discovery and networking. */
export type TestClusterOptions = Omit<StartOptions, (typeof NETWORK_OPTIONS)[number]>

/** Options for `cluster.partition`. */
export interface PartitionOptions {
  /**
   * Stalls the connections instead of resetting them, like a cut cable. Nodes then notice the partition only through
   * their timeouts. Default false.
   */
  readonly silent?: boolean | undefined
}

interface Member {
  readonly host: Host
  readonly clock: PausableClock
}

/**
 * Starts `count` connected nodes in this process, named `node1@127.0.0.1`, `node2@127.0.0.1` and so on. They speak the
 * real protocol over in-memory connections, so they open no ports and cannot find other nodes.
 *
 * @param options applied to every node
 * @throws OptionError
 * @example
 * await using cluster = await startCluster(3)
 * const [a, b, c] = cluster.nodes
 */
export async function startCluster<const Count extends number>(
  count: Count,
  options: TestClusterOptions = {},
): Promise<TestCluster<Count>> {
  integer(0, 1000)(count, 'count')
  const cluster = new TestCluster<Count>(options)
  try {
    for (let i = 0; i < count; i++) await cluster.add()
    return cluster
  } catch (error) {
    await cluster.close()
    throw error
  }
}

/** An array that is known to have at least `Count` nodes, so that it can be destructured. */
type Nodes<Count extends number, Known extends TsunagiNode[] = []> = number extends Count
  ? readonly TsunagiNode[]
  : Known['length'] extends Count | 32
    ? readonly [...Known, ...TsunagiNode[]]
    : Nodes<Count, [...Known, TsunagiNode]>

/** Nodes in one process, with faults to inject. Created by {@link startCluster}. Close it at the end of the test. */
export class TestCluster<Count extends number = number> implements AsyncDisposable {
  readonly #options: TestClusterOptions
  readonly #cookie = randomUUID()
  readonly #network = new MemoryNetwork()
  readonly #members = new Map<TsunagiNode, Member>()
  /** Real nodes keep the process alive with their sockets. */
  readonly #keepAlive: Timer
  #started = 0
  #isClosed = false

  /** Use `startCluster`. */
  constructor(options: TestClusterOptions) {
    this.#options = checkOptions(options)
    this.#keepAlive = every(KEEP_ALIVE_INTERVAL_MS, systemClock, () => {}, { keepAlive: true })
  }

  /** All nodes in the order in which they were started, including those that have stopped. */
  get nodes(): Nodes<Count> {
    return [...this.#members.keys()] as unknown as Nodes<Count>
  }

  /**
   * Starts another node, and resolves when it is connected to every node that it can reach. During a partition, it
   * joins the nodes that `partition` did not list.
   *
   * @param options overrides the cluster's options for this node
   * @throws OptionError; TsunagiError `ERR_CLOSED`
   */
  async add(options: TestClusterOptions = {}): Promise<TsunagiNode> {
    if (this.#isClosed) throw new TsunagiError('ERR_CLOSED', 'the test cluster is closed')
    const given = withDefaults(checkOptions(options), this.#options)
    const cookie = given.cookie ?? this.#cookie
    // Without an engine, TSUNAGI_STORE would apply, and it may name a real database.
    const stores =
      typeof given.stores === 'string' || given.stores instanceof URL
        ? given.stores
        : { ...given.stores, engine: given.stores?.engine ?? mesh() }
    const host: Host = { name: `node${++this.#started}@127.0.0.1`, state: 'running', side: 0 }
    const clock = new PausableClock(given.clock ?? systemClock)

    const node = await TsunagiNodeImpl.start(
      { ...given, cookie, stores, name: host.name, clock, listen: false, epmd: false },
      { network: this.#network.attach(host) },
    )
    this.#members.set(node, { host, clock })
    await this.#connect(node)
    return node
  }

  /**
   * Stops a node as if its process had crashed: its connections are reset, and it hands nothing over. For a graceful
   * shutdown, call `node.leave()` instead.
   */
  async stop(node: TsunagiNode): Promise<void> {
    this.#setState(node, 'stopped')
    await node.close()
  }

  /**
   * Suspends a node as if its process were frozen: its connections stay open, but it receives no messages, and its
   * timers wait. Timers that your own code has set keep firing.
   */
  pause(node: TsunagiNode): void {
    this.#setState(node, 'paused')
  }

  /** Resumes a paused node. */
  resume(node: TsunagiNode): void {
    this.#setState(node, 'running')
  }

  /** Cuts the given nodes off from all others. They can still reach each other. Call it again for a third side. */
  partition(nodes: readonly TsunagiNode[], options: PartitionOptions = {}): void {
    const { silent } = resolveOptions(options, '{ silent }', { silent: [boolean, false] })
    if (!Array.isArray(nodes)) throw new OptionError('nodes', nodes, 'an array of nodes')
    const hosts = nodes.map((node) => this.#member(node).host)

    const side = Math.max(0, ...Array.from(this.#members.values(), ({ host }) => host.side)) + 1
    for (const host of hosts) host.side = side
    this.#network.isSilent = silent
    this.#network.update()
  }

  /** Ends all partitions, and resolves when the running nodes are connected again. */
  async heal(): Promise<void> {
    for (const { host } of this.#members.values()) host.side = 0
    this.#network.update()
    for (const node of this.#members.keys()) await this.#connect(node)
  }

  /** Closes all nodes. Idempotent. */
  async close(): Promise<void> {
    this.#isClosed = true
    for (const node of this.#members.keys()) this.resume(node)
    await Promise.all(Array.from(this.#members.keys(), (node) => node.close()))
    this.#keepAlive.cancel()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #member(node: TsunagiNode): Member {
    const member = this.#members.get(node)
    if (member === undefined) throw new OptionError('node', node, 'one of `cluster.nodes`')
    return member
  }

  #setState(node: TsunagiNode, state: Host['state']): void {
    const { host, clock } = this.#member(node)
    if (host.state === 'stopped') return

    host.state = state
    if (state === 'paused') clock.pause()
    else clock.resume()
    this.#network.update()
  }

  /** Connects a node to the running nodes on its side, and waits for both ends of each connection. */
  async #connect(node: TsunagiNode): Promise<void> {
    const isRunning = (it: TsunagiNode): boolean => this.#network.isServing(this.#member(it).host)
    if (!isRunning(node)) return

    const { side } = this.#member(node).host
    const peers = [...this.#members].filter(
      ([peer, { host }]) => peer !== node && isRunning(peer) && host.side === side,
    )
    await Promise.all(
      peers.map(async ([peer]) => {
        await node.connect(peer.name)
        // A peer sends its hello before any reply, so after a ping each node knows what the other supports.
        await Promise.all([node.ping(peer.name), peer.ping(node.name)])
      }),
    )
  }
}

function checkOptions(options: TestClusterOptions): TestClusterOptions {
  const given = plainObject<StartOptions>(options, 'options', 'an object of node options')
  // `add` wraps these two before the node can check them.
  if (given.clock !== undefined) instance(given.clock, 'clock', 'a clock', (it) => 'now' in it)
  if (typeof given.stores !== 'string')
    plainObject(given.stores ?? {}, 'stores', 'a URL, or an object such as { engine }')
  for (const option of NETWORK_OPTIONS) {
    if (given[option] === undefined) continue
    throw new OptionError(option, given[option], 'no value, because a test cluster names and connects its nodes itself')
  }
  return options
}
