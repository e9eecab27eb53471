import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { every, systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/logger.ts'
import { localEpmd } from '../../cluster/strategies/epmd.ts'
import { atom, isTuple, parse, print, type Term, tuple } from '../../erlang/term/index.ts'
import { Actor } from '../../index.ts'
import type { TsunagiNode } from '../../start/tsunagi-node.ts'
import { TsunagiNodeImpl } from '../../start/tsunagi-node-impl.ts'
import { describeFailure } from '../failure.ts'

/** The only message from a node of the demo. Commands are numbered from 1, and 0 stands for the node's start. */
export interface MemberReply {
  readonly id: number
  readonly result?: unknown
  readonly error?: string
}

export interface MemberInfo {
  readonly port: number
  readonly servesEpmd: boolean
  /** The dashboard's URL, with its token. */
  readonly url: string | undefined
}

export type MemberCommands = ReturnType<typeof createCommands>

/**
 * Runs one node of the demo: `tsunagi __member NAME EPMD_PORT [DASHBOARD_PORT]`, with the cookie in
 * TSUNAGI_COOKIE. `MemberProcess` forks it, and it terminates when the IPC channel closes.
 */
export async function runMember([name = '', epmdPort = '', dashboardPort]: readonly string[]): Promise<void> {
  // Ctrl-C reaches the whole process group, but the demo decides when its nodes terminate.
  process.on('SIGINT', () => {})
  process.on('disconnect', () => process.exit())
  // The demo may have been killed before the `disconnect` listener was added.
  if (!process.connected) process.exit()

  const token = randomBytes(16).toString('hex')
  // Unlike `startNode`, this ignores the variables that would join the demo to a real cluster.
  const node = await TsunagiNodeImpl.start({
    name,
    // The demo has its own EPMD, so this finds no other nodes on the machine.
    topologies: { demo: { strategy: localEpmd() } },
    // TSUNAGI_PORTS may have fewer ports than the demo has nodes.
    listen: { port: 0 },
    epmd: { port: Number(epmdPort) },
    logger: silentLogger,
    // TSUNAGI_STORE may name a real database.
    stores: 'memory:',
    ...(dashboardPort !== undefined && { dashboard: { port: Number(dashboardPort), actions: true, token } }),
  })

  let total = 0
  const handleCall = (request: Term): Term => {
    if (isTuple(request) && request[0] === atom('add') && typeof request[1] === 'number') total += request[1]
    return total
  }
  await node.start({ handleCall }, { name: 'counter' })

  const commands = createCommands(node)
  process.on(
    'message',
    async ({ id, command, args }: { id: number; command: keyof MemberCommands; args: unknown[] }) => {
      try {
        send({ id, result: await Reflect.apply(commands[command], undefined, args) })
      } catch (error) {
        send({ id, error: describeFailure(error).message })
      }
    },
  )

  const { dashboard, listening, servesEpmd } = node
  const url = dashboard && `${dashboard.url}?token=${token}`
  send({ id: 0, result: { port: listening?.port ?? 0, servesEpmd, url } satisfies MemberInfo })
}

function send(reply: MemberReply): void {
  if (process.connected) process.send?.(reply)
}

/** Interval between published temperature readings. */
const TEMPERATURE_INTERVAL_MS = 500

/** Starts to publish a slowly changing temperature. Resolves with a reading from each of the named nodes, in order. */
function exchangeTemperatures(node: TsunagiNode, names: readonly string[]): Promise<string> {
  const pubsub = node.pubsub('Demo.PubSub')
  let celsius = 18 + Math.random() * 6
  every(TEMPERATURE_INTERVAL_MS, systemClock, () => {
    celsius = Math.min(30, Math.max(10, celsius + Math.random() - 0.5))
    pubsub.broadcast('temperatures', tuple(atom('temperature'), Math.round(celsius * 10) / 10))
  })

  const readings = new Map<string, string>()
  return new Promise((resolve) => {
    pubsub.subscribe('temperatures', {
      onMessage(message, { node: from }) {
        if (from === undefined || !isTuple(message) || typeof message[1] !== 'number') return
        readings.set(from, `${from.split('@')[0]} ${message[1].toFixed(1)} °C`)
        if (names.every((name) => readings.has(name))) resolve(names.map((name) => readings.get(name)).join(', '))
      },
    })
  })
}

/** Longer than the demo's `STEP_TIMEOUT_MS`, so that the demo reports the timeout first. */
const wait = { timeout: 60_000 }

interface Pricing {
  quote(item: string, count: number): string
}

class Cart extends Actor {
  override state = { items: [] as string[] }

  add(item: string): string {
    this.state.items.push(item)
    return `${this.state.items.join(', ')} at ${this.node.name}`
  }
}

/** Interval between the calls that give the dashboard something to show. */
const QUOTE_INTERVAL_MS = 250

async function openShop(node: TsunagiNode): Promise<void> {
  const pricing: Pricing = { quote: (item, count) => `${count} ${item} for ${count * 4.5} at ${node.name}` }
  node.expose({ pricing })
  await node.hostActors({ Cart }, { idleTimeout: Number.POSITIVE_INFINITY })

  const remote = node.proxy<Pricing>('pricing', { idempotent: true })
  every(QUOTE_INTERVAL_MS, systemClock, () => void remote.quote('tea', 1).catch(() => {}))
}

/** What the demo can ask of a node. Terms are strings in Erlang syntax. */
function createCommands(node: TsunagiNode) {
  const downReasons = new Map<string, string>()
  node.on('nodedown', (name, { reason }) => downReasons.set(name, reason))

  return {
    peers: () => node.nodes(),
    async waitForNodes(names: readonly string[]) {
      while (!names.every((name) => node.nodes().includes(name))) await once(node, 'nodeup')
    },
    /** Resolves with the reason. */
    async waitForLoss(name: string) {
      while (!downReasons.has(name)) await once(node, 'nodedown')
      return downReasons.get(name)
    },
    openShop: () => openShop(node),
    quote: () => node.proxy<Pricing>('pricing', wait).quote('tea', 2),
    addToCart: (item: string) => node.actor<Cart>('Cart', 'ada', wait).add(item),
    exchangeTemperatures: (names: readonly string[]) => exchangeTemperatures(node, names),
    async openStore(nodes: readonly string[], options: { readonly loader?: string } = {}) {
      const store = node.store({ ...options, functions: { from: nodes } })
      // The BEAM node may be connected too, but it has no store.
      await store.ready({ nodes: node.nodes().filter((peer) => nodes.includes(peer)).length, ...wait })
    },
    /** Gets a value, or stores `term` if there is none. */
    async get(key: string, term: string) {
      let isNew = false
      const compute = (): Term => {
        isNew = true
        return parse(term)
      }
      return { value: print(await node.store().get(key, compute, wait)), isNew }
    },
    async defineSum() {
      await node.store().define('sum', (a: number, b: number) => a + b, wait)
    },
    sum: (a: number, b: number) => node.store().run('sum', [a, b], wait),
    async put(key: string, term: string) {
      // Shorter than `STEP_TIMEOUT_MS`, because one step of the demo expects this write to fail.
      await node.store().put(key, parse(term), { timeout: 20_000 })
    },
    async waitForValue(key: string) {
      for await (const event of node.store().watch(key)) if (event.type === 'put') return print(event.value)
      throw new Error('the store was closed')
    },
  }
}
