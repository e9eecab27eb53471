import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect, createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

export const HOSTS = ['a', 'b', 'c'] as const
/** A node that only calls, and is never the victim of a fault. */
const OBSERVER = 'observer'
const NODES = [...HOSTS, OBSERVER]
const DATABASE = 'database'
const IDS = 6
const PAUSE_MS = 300
const POLL_MS = 25
const PROGRESS_TIMEOUT_MS = 120_000
const FIXTURE = fileURLToPath(new URL('fixtures/actor-node.mjs', import.meta.url))

/** A database server, and its URL at another port. */
export interface Database {
  readonly name: string
  readonly port: number
  urlAt(port: number): string
}

export type StoreKind = 'default' | 'members' | Database

/** One round of a caller: a read and two additions, which were sent together. */
interface Round {
  readonly caller: string
  readonly id: number
  readonly startedAt: number
  readonly endedAt: number
  readonly read: number
  readonly added: readonly { readonly total: number; readonly own: number }[]
}

/** A TCP proxy for the connections that one node opens to another. */
class Gate {
  readonly ends: readonly string[]
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #state: 'open' | 'silent' | 'closed' = 'open'

  constructor(ends: readonly string[], target: number) {
    this.ends = ends
    this.#server = createServer((from) => {
      if (this.#state !== 'open') return void from.destroy()
      const to = connect(target, '127.0.0.1')
      this.#forward(from, to)
      this.#forward(to, from)
    })
  }

  async listen(): Promise<number> {
    const port = await freePort()
    await once(this.#server.listen(port, '127.0.0.1'), 'listening')
    return port
  }

  /** A silent gate holds back data, and a closed one resets its connections. */
  set(state: 'open' | 'silent' | 'closed'): void {
    this.#state = state
    for (const socket of this.#sockets) {
      if (state === 'closed') socket.destroy()
      else if (state === 'silent') socket.pause()
      else socket.resume()
    }
  }

  close(): void {
    this.set('closed')
    this.#server.close()
  }

  #forward(from: Socket, to: Socket): void {
    this.#sockets.add(from)
    from.setNoDelay().on('data', (data) => to.write(data))
    from.on('error', () => {})
    from.on('close', () => {
      this.#sockets.delete(from)
      to.destroySoon()
    })
  }
}

/** Three processes that host and call actors, and one that only calls. Gates between them cause partitions. */
export class ActorCluster implements AsyncDisposable {
  readonly #kind: StoreKind
  readonly #leaseMs: number
  readonly #directory = mkdtempSync(join(tmpdir(), 'tsunagi-actors-'))
  readonly #gates: Gate[] = []
  /** The ports of the nodes, and of the gates, by `from to`. */
  readonly #ports = new Map<string, number>()
  readonly #running = new Map<string, { readonly process: OsProcess; readonly caller: string; read: number }>()
  readonly #rounds: Round[] = []
  /** The start of each caller's latest round, by `caller id`. */
  readonly #progress = new Map<string, number>()
  #starts = 0

  constructor(kind: StoreKind, leaseMs: number) {
    this.#kind = kind
    this.#leaseMs = leaseMs
  }

  async startAll(): Promise<void> {
    for (const name of NODES) this.#ports.set(name, await freePort())
    if (typeof this.#kind === 'object') this.#ports.set(DATABASE, this.#kind.port)

    for (const [to, port] of [...this.#ports]) {
      for (const from of NODES.filter((name) => name !== to)) {
        const gate = new Gate([from, to], port)
        this.#gates.push(gate)
        this.#ports.set(`${from} ${to}`, await gate.listen())
      }
    }
    for (const name of NODES) this.start(name)
    await this.progress()
  }

  start(name: string): void {
    const caller = `${name}${++this.#starts}`
    const options = {
      name: `${name}@127.0.0.1`,
      listen: { host: '127.0.0.1', port: this.#ports.get(name) },
      connectTo: NODES.filter((to) => to !== name).map((to) => `${to}@127.0.0.1:${this.#ports.get(`${name} ${to}`)}`),
    }
    const store = { heartbeat: Math.floor(this.#leaseMs / 5), lease: this.#leaseMs }
    const hosting = name === OBSERVER ? {} : { store, stores: this.#storeDefaults(name) }
    const setup = JSON.stringify({ options, caller, ids: IDS, pauseMs: PAUSE_MS, ...hosting })
    const env = { XDG_STATE_HOME: join(this.#directory, name) }
    this.#running.set(name, { process: startNodeProcess([FIXTURE, setup], { env }), caller, read: 0 })
  }

  signal(name: string, signal: NodeJS.Signals): void {
    this.#running.get(name)?.process.kill(signal)
  }

  /** Ends a process. After SIGTERM, it must exit without an error. */
  async stop(name: string, signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    const process = this.#running.get(name)?.process as OsProcess
    process.kill(signal)
    const { code } = await process.exited
    this.#collect()
    this.#running.delete(name)
    if (signal === 'SIGTERM' && code !== 0)
      throw new Error(`${name} did not leave: ${process.output.slice(-20).join('\n')}`)
  }

  /** Sets the gates between a node and everything else. */
  isolate(name: string, state: 'open' | 'silent' | 'closed'): void {
    for (const gate of this.#gates) if (gate.ends.includes(name)) gate.set(state)
  }

  /** Resolves when every running node, except `except`, has completed a new round with every actor. */
  async progress(except?: string): Promise<void> {
    const since = Date.now()
    const waiting = (): string[] =>
      [...this.#running]
        .filter(([name]) => name !== except)
        .flatMap(([, { caller }]) => Array.from({ length: IDS }, (_, id) => `${caller} ${id}`))
        .filter((key) => (this.#progress.get(key) ?? 0) < since)

    for (this.#collect(); waiting().length > 0; this.#collect()) {
      for (const [name, { process }] of this.#running) {
        if (process.exit !== undefined) throw new Error(`${name} crashed: ${process.output.slice(-20).join('\n')}`)
      }
      if (Date.now() - since > PROGRESS_TIMEOUT_MS) {
        throw new Error(`no progress: ${waiting().join(', ')}\n${this.#lastWarnings().join('\n')}`)
      }
      await sleep(POLL_MS)
    }
  }

  /**
   * Counts the acknowledged changes and the anomalies. Each caller's own count must rise by exactly one per call, and no
   * two changes of an actor may report the same total.
   */
  audit() {
    const result = { acknowledged: 0, lost: 0, doubled: 0, staleReads: 0 }
    for (let id = 0; id < IDS; id++) {
      const rounds = this.#rounds.filter((round) => round.id === id)
      const counts = new Map<string, number>()
      const totals = new Set<number>()

      for (const { caller, added } of rounds) {
        for (const { own, total } of added) {
          const expected = (counts.get(caller) ?? 0) + 1
          if (own < expected || totals.has(total)) result.lost++
          if (own > expected) result.doubled++
          counts.set(caller, own)
          totals.add(total)
          result.acknowledged++
        }
      }

      const byEnd = rounds.toSorted((a, b) => a.endedAt - b.endedAt)
      let [next, known] = [0, 0]
      for (const { read, startedAt } of rounds.toSorted((a, b) => a.startedAt - b.startedAt)) {
        for (; (byEnd[next]?.endedAt ?? startedAt) < startedAt; next++) {
          known = Math.max(known, byEnd[next]?.added.at(-1)?.total ?? 0)
        }
        if (read < known) result.staleReads++
      }
    }
    return result
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#running.keys()].map((name) => this.stop(name, 'SIGKILL')))
    for (const gate of this.#gates) gate.close()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #storeDefaults(name: string): object | string {
    if (this.#kind === 'default') return {}
    if (this.#kind !== 'members') return this.#kind.urlAt(this.#ports.get(`${name} ${DATABASE}`) as number)
    return { members: HOSTS.map((host) => `${host}@127.0.0.1`) }
  }

  /** They show whether a host is too starved of CPU to keep its lock. */
  #lastWarnings(): string[] {
    return [...this.#running.values()].flatMap(({ caller, process }) =>
      process.output
        .filter((line) => !line.startsWith('{"caller"'))
        .slice(-10)
        .map((line) => `${caller}: ${line}`),
    )
  }

  #collect(): void {
    for (const running of this.#running.values()) {
      for (const line of running.process.output.slice(running.read)) {
        // A killed process may leave half a line.
        if (!line.startsWith('{"caller"') || !line.endsWith(']}')) continue
        const round = JSON.parse(line) as Round
        this.#rounds.push(round)
        this.#progress.set(`${round.caller} ${round.id}`, round.startedAt)
      }
      running.read = running.process.output.length
    }
  }
}
