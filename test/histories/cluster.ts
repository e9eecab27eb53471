import { existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { build, type Rolldown } from 'vite'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import type { NodeConfig, Requests } from './fixtures/node.ts'
import { eventsOf, type Fact, readHistory, recorder, type Table } from './history.ts'
import { addressOf, Network } from './network.ts'
import type { Server, StartServer } from './servers.ts'

export const SERVER_HOST = 100

export const libfaketime = (existsSync('/usr/lib') ? readdirSync('/usr/lib') : [])
  .map((folder) => `/usr/lib/${folder}/faketime/libfaketimeMT.so.1`)
  .find((path) => existsSync(path))

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
const FIXTURE = fileURLToPath(new URL('fixtures/node.ts', import.meta.url))
const REPLY_TIMEOUT_MS = 120_000

export interface ClusterOptions {
  readonly size: number
  readonly workloads: NodeConfig['workloads']
  readonly members?: readonly number[]
  /** Where embedded stores keep their data. By default, each host has its own state directory. */
  readonly storage?: 'shared' | 'memory'
  /** Each node has its own host name, as on separate machines, so none can prove that another has exited. */
  readonly areApart?: boolean
  readonly startServer?: StartServer
  readonly keep?: 'none'
  /** All nodes have one name, so they share only the server. */
  readonly hasNamesakes?: boolean
}

interface RunningNode {
  readonly id: string
  readonly process: OsProcess
}

/** Nodes that run workloads, each in its own process and network namespace, and the means to disrupt them. */
export class Cluster implements AsyncDisposable {
  readonly hosts: readonly number[]
  readonly network: Network
  readonly record: (fact: Fact) => void
  /** The members that nodes are configured with from their next start. */
  members: readonly number[] | undefined
  server: Server | undefined
  readonly #options: ClusterOptions
  readonly #directory: string
  readonly #seed: number
  readonly #nodes = new Map<number, RunningNode>()
  #starts = 0
  #barriers = 0

  constructor(options: ClusterOptions, directory: string, seed: number) {
    this.hosts = Array.from({ length: options.size }, (_, index) => index + 1)
    this.network = new Network([...this.hosts, SERVER_HOST])
    this.record = recorder(directory, 'nemesis')
    this.members = options.members
    this.#options = options
    this.#directory = directory
    this.#seed = seed
  }

  async open(): Promise<void> {
    writeFileSync(join(this.#directory, 'node.mjs'), await bundleFixture())
    this.server = await this.#options.startServer?.(addressOf(SERVER_HOST), this.network.inside(SERVER_HOST))
    for (const host of this.hosts) this.setClock(host, 0)
    await this.start(this.hosts)
  }

  async start(hosts: readonly number[]): Promise<void> {
    for (const host of hosts) this.#spawn(host)
    await this.#ask(hosts, 'run')
  }

  async stop(hosts: readonly number[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    const stopping = hosts.map(async (host) => {
      const { id, process } = this.#node(host)
      process.kill(signal)
      const exit = await process.waitUntil(() => process.exit, 'to exit', REPLY_TIMEOUT_MS)
      if (exit.code !== 0 && exit.signal !== signal) throw new Error(`${id} crashed:\n${process.output.join('\n')}`)
    })
    await Promise.all(stopping)
  }

  async pause(host: number, durationMs: number): Promise<void> {
    const { id, process } = this.#node(host)
    this.record({ type: 'pause', target: id })
    process.kill('SIGSTOP')
    await sleep(durationMs)
    this.record({ type: 'resume', target: id })
    process.kill('SIGCONT')
  }

  async breakDisks(hosts: readonly number[], fault: Parameters<Requests['breakDisk']>[0]): Promise<void> {
    await this.#ask(hosts, 'breakDisk', fault)
  }

  /** Resolves when the stores have recovered. */
  async repairDisks(): Promise<void> {
    await this.#ask(this.hosts, 'repairDisk')
  }

  wipe(host: number): void {
    rmSync(this.#path('disk', host), { recursive: true })
  }

  setClock(host: number, offsetSeconds: number): void {
    const file = this.#path('clock', host)
    writeFileSync(`${file}.new`, `${offsetSeconds < 0 ? '' : '+'}${offsetSeconds}\n`)
    renameSync(`${file}.new`, file)
  }

  /** The hosts that are the loader of a store. */
  async loaders(): Promise<number[]> {
    const answers = await this.#ask(this.hosts, 'isLoader')
    return this.hosts.filter((_, index) => answers[index])
  }

  /** Resolves once every node has seen a new write from every node. Rejects if the cluster does not recover. */
  async converge(): Promise<void> {
    await this.#ask(this.hosts, 'barrier', ++this.#barriers)
  }

  /** Stops the workloads, and records each node's final state. */
  async finish(): Promise<void> {
    await this.#ask(this.hosts, 'drain')
    await this.converge()
    const keys = new Set(eventsOf(readHistory(this.#directory), 'invoke').map(({ key }) => key))
    if (!this.#options.hasNamesakes) {
      return this.record({ type: 'final', tables: await this.#ask(this.hosts, 'dump', [...keys]) })
    }

    // A node can reach every actor and the service only while it runs alone.
    const tables: Table[] = []
    await this.stop(this.hosts.slice(1), 'SIGTERM')
    for (const [index, host] of this.hosts.entries()) {
      if (index > 0) this.#spawn(host)
      tables.push(...(await this.#ask([host], 'dump', [...keys])))
      await this.stop([host], 'SIGTERM')
    }
    this.record({ type: 'final', tables })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#nodes.values()].map(({ process }) => process[Symbol.asyncDispose]()))
    await this.server?.remove()
    this.network[Symbol.dispose]()
  }

  #spawn(host: number): void {
    const { workloads, keep = 'all', storage, hasNamesakes = false } = this.#options
    const id = `n${host}-${++this.#starts}`
    const embedded = storage === 'memory' ? 'memory:' : { ...(this.members && { members: this.members.map(nameOf) }) }
    const config: NodeConfig = {
      id,
      name: nameOf(host),
      peers: this.hosts.filter((peer) => peer !== host).map(nameOf),
      hasNamesakes,
      // Only processes with one cluster name use the same directory.
      ...(storage === 'shared' && { cluster: 'shop' }),
      build: resolve(process.env.TSUNAGI_HISTORY_BUILD ?? ROOT),
      historyDirectory: this.#directory,
      seed: this.#seed + this.#starts,
      stores: this.server?.url ?? embedded,
      keep,
      workloads,
    }
    const faketime = [
      `LD_PRELOAD=${libfaketime}`,
      `FAKETIME_TIMESTAMP_FILE=${this.#path('clock', host)}`,
      'FAKETIME_CACHE_DURATION=1',
      'FAKETIME_DONT_FAKE_MONOTONIC=1',
    ]
    const renamed = this.#options.areApart
      ? ['unshare', '--uts', 'sh', '-c', `hostname n${host} && exec "$@"`, 'sh']
      : []
    const within = [...this.network.inside(host), ...renamed, 'env', ...faketime]
    const args = [join(this.#directory, 'node.mjs'), JSON.stringify(config)]
    const env = { XDG_STATE_HOME: this.#path('disk', storage === 'shared' ? 0 : host) }
    this.#nodes.set(host, { id, process: startNodeProcess(args, { within, env }) })
  }

  #ask<K extends keyof Requests>(hosts: readonly number[], request: K, ...args: Parameters<Requests[K]>) {
    const replies = hosts.map(async (host) => {
      const { process } = this.#node(host)
      const from = process.output.length
      process.writeLine(JSON.stringify([request, ...args]))
      const line = await process.waitForOutput(new RegExp(`^${request} `), { from, timeout: REPLY_TIMEOUT_MS })
      return JSON.parse(line.slice(request.length)) as Awaited<ReturnType<Requests[K]>>
    })
    return Promise.all(replies)
  }

  #node(host: number): RunningNode {
    return this.#nodes.get(host) as RunningNode
  }

  #path(kind: 'disk' | 'clock', host: number): string {
    return join(this.#directory, `${kind}${host}`)
  }
}

let bundle: Promise<string> | undefined

/** Nodes restart often, and compiling on each start would take several times as long as the start itself. */
function bundleFixture(): Promise<string> {
  bundle ??= build({ configFile: false, logLevel: 'error', build: { ssr: FIXTURE, write: false } }).then(
    (result) => (result as Rolldown.RolldownOutput).output[0].code,
  )
  return bundle
}

function nameOf(host: number): string {
  return `n${host}@${addressOf(host)}`
}
