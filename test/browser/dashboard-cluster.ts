import { fileURLToPath } from 'node:url'
import type { DashboardOptions } from '../../src/observe/http/dashboard-options.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort, type OtpNode, startElixir, startErl } from '../support/otp.ts'
import type { Release } from '../support/releases.ts'

const member = fileURLToPath(new URL('fixtures/member.mjs', import.meta.url))

/** Long enough for a busy machine. */
const STARTUP_TIMEOUT_MS = 60_000

export interface DashboardClusterOptions {
  /**
   * Names without a host. The first node serves the EPMD. All of them publish messages, make calls and write values.
   */
  readonly members: readonly string[]
  /** Dashboard options by node name. The ports stay the same after a restart. */
  readonly dashboards: Readonly<Record<string, Omit<DashboardOptions, 'port'>>>
  /** Additional names for processes, topics and keys on each node. */
  readonly texts: readonly string[]
  /** The visible nodes. Default: none. */
  readonly visible?: readonly string[]
  /** The size in bytes of additional messages between two nodes, five times a second. Default: none. */
  readonly loads?: readonly { readonly from: string; readonly to: string; readonly bytes: number }[]
}

/** A cluster of several processes with dashboards. */
export class DashboardCluster implements AsyncDisposable {
  readonly epmdPort: number
  readonly #options: DashboardClusterOptions
  readonly #ports: Readonly<Record<string, number>>
  readonly #processes = new Map<string, OsProcess>()
  readonly #others: OtpNode[] = []

  private constructor(options: DashboardClusterOptions, epmdPort: number, ports: Readonly<Record<string, number>>) {
    this.#options = options
    this.epmdPort = epmdPort
    this.#ports = ports
  }

  static async open(options: DashboardClusterOptions): Promise<DashboardCluster> {
    const ports: Record<string, number> = {}
    for (const name of Object.keys(options.dashboards)) ports[name] = await freePort()
    const stage = new DashboardCluster(options, await freePort(), ports)
    try {
      for (const name of options.members) await stage.start(name)
      for (const process of stage.#processes.values())
        await process.waitForOutput(/^stored/, { timeout: STARTUP_TIMEOUT_MS })
    } catch (error) {
      await stage[Symbol.asyncDispose]()
      throw error
    }
    return stage
  }

  /** The URL of a node's dashboard. */
  url(name: string): string {
    return `http://127.0.0.1:${this.#ports[name]}/`
  }

  /** Starts or restarts a node, and waits until it is up. */
  async start(name: string): Promise<void> {
    const { dashboards, loads = [], members, texts, visible = [] } = this.#options
    const names = members.map((other) => `${other}@127.0.0.1`)
    const options = {
      name: `${name}@127.0.0.1`,
      epmdPort: this.epmdPort,
      connectTo: names,
      dashboard: dashboards[name] === undefined ? undefined : { ...dashboards[name], port: this.#ports[name] },
      texts,
      visible: visible.includes(name),
      loads: loads.filter(({ from }) => from === name).map(({ to, bytes }) => ({ to: `${to}@127.0.0.1`, bytes })),
      functionsFrom: names,
    }
    const process = startNodeProcess([member, JSON.stringify(options)])
    this.#processes.set(name, process)
    await process.waitForOutput(/^ready/, { timeout: STARTUP_TIMEOUT_MS })
  }

  /** Kills a node with SIGKILL. */
  async kill(name: string): Promise<void> {
    const process = this.#processes.get(name)
    process?.kill('SIGKILL')
    await process?.exited
  }

  /** Shuts a node down gracefully with SIGTERM. */
  async stop(name: string): Promise<void> {
    const process = this.#processes.get(name)
    process?.kill('SIGTERM')
    await process?.exited
  }

  /** Starts a BEAM node that joins the cluster. */
  async join(language: 'erlang' | 'elixir', name: string, release: Release): Promise<OtpNode> {
    const options = { name: `${name}@127.0.0.1`, epmdPort: this.epmdPort, release }
    const node = language === 'erlang' ? await startErl(options) : await startElixir(options)
    // Hidden nodes do not introduce other nodes, so the BEAM nodes connect to each other directly.
    const peers = [`${this.#options.members[0]}@127.0.0.1`, ...this.#others.map((other) => other.name)]
    this.#others.push(node)
    for (const peer of peers) {
      await node.eval(language === 'erlang' ? `net_kernel:connect_node('${peer}')` : `Node.connect(:"${peer}")`)
    }
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const other of this.#others.splice(0)) await other[Symbol.asyncDispose]()
    for (const process of this.#processes.values()) await process[Symbol.asyncDispose]()
  }
}
