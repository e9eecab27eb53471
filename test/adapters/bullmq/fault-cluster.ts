import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { startNodeProcess } from '../../support/child.ts'
import type { Networks } from '../../support/network-namespaces.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'

const PROGRAM = fileURLToPath(new URL('process.mjs', import.meta.url))
const SERVERS = ['serve1', 'serve2', 'serve3']
const OTHERS = ['work1', 'work2', 'add']
/** With network namespaces, these nodes are on the right side, and the rest are on the left. */
const RIGHT = ['serve3', 'work2']

/** One run of a process. */
interface Run {
  readonly process: OsProcess
  /** Whether the process was killed or frozen, in which case its jobs may run twice. */
  isTroubled: boolean
  /** How many lines were read. */
  read: number
}

/** The outcome of the jobs. */
export interface Outcome {
  readonly added: number
  /** Jobs that were acknowledged but never ran. */
  readonly lost: readonly string[]
  /** Ids that were issued twice, which would hide the loss of the first job. */
  readonly reused: readonly string[]
  /** Jobs that ran again before their worker had any fault. */
  readonly repeated: readonly string[]
  readonly errors: readonly string[]
}

/** Processes that add and run jobs while they are killed, frozen and restarted. */
export class FaultCluster implements AsyncDisposable {
  readonly #runs = new Map<string, Run>()
  readonly #added = new Set<string>()
  readonly #done = new Set<string>()
  readonly #lastWorkers = new Map<string, Run>()
  readonly #reused: string[] = []
  readonly #repeated: string[] = []
  readonly #errors: string[] = []
  readonly #directory = mkdtempSync(join(tmpdir(), 'bullmq-'))
  readonly #isDurable: boolean
  readonly #epmd: number
  readonly #networks: Networks | undefined
  #counts: Record<string, number> | undefined
  #server: string | undefined

  private constructor(isDurable: boolean, epmd: number, networks: Networks | undefined) {
    this.#isDurable = isDurable
    this.#epmd = epmd
    this.#networks = networks
  }

  /** @param isDurable three members with disks; otherwise three processes with copies in memory */
  static async start(isDurable: boolean, networks?: Networks): Promise<FaultCluster> {
    const trouble = new FaultCluster(isDurable, await freePort(), networks)
    await Promise.all([...SERVERS, ...OTHERS].map((name) => trouble.#start(name)))
    trouble.#tell('add', 'add')
    return trouble
  }

  #nodeOf(name: string): string {
    return `${name}@${this.#networks?.address(RIGHT.includes(name) ? 'right' : 'left') ?? '127.0.0.1'}`
  }

  get names(): string[] {
    return [...this.#runs.keys()]
  }

  async #start(name: string): Promise<void> {
    const members = this.#isDurable ? SERVERS.map((it) => this.#nodeOf(it)) : undefined
    const directory = this.#isDurable ? join(this.#directory, name) : undefined
    const names = [...SERVERS, ...OTHERS].map((it) => this.#nodeOf(it))
    const part = { name: this.#nodeOf(name), epmd: this.#epmd, names, members, directory }
    const within = this.#networks?.inside(RIGHT.includes(name) ? 'right' : 'left')
    const process = startNodeProcess([PROGRAM, JSON.stringify(part)], within && { within })
    this.#runs.set(name, { process, isTroubled: false, read: 0 })
    await process.waitForOutput(/^ready$/, { timeout: 60_000 })
  }

  #tell(name: string, word: string): void {
    this.#runs.get(name)?.process.writeLine(word)
  }

  #read(): void {
    for (const run of this.#runs.values()) this.#readRun(run)
  }

  #readRun(run: Run): void {
    const lines = run.process.output.slice(run.read)
    run.read += lines.length
    for (const line of lines) {
      const [what, id = ''] = line.split(' ', 2)
      const rest = line.slice((what ?? '').length + 1)
      if (what === 'added' && this.#added.has(id)) this.#reused.push(id)
      if (what === 'start' && this.#lastWorkers.get(id)?.isTroubled === false) this.#repeated.push(id)

      if (what === 'added') this.#added.add(id)
      else if (what === 'start') this.#lastWorkers.set(id, run)
      else if (what === 'end') this.#done.add(id)
      else if (what === 'counts') this.#counts = JSON.parse(rest)
      else if (what === 'who') this.#server = id
      else if (what === 'error') this.#errors.push(rest)
    }
  }

  /** The node that serves the queues. */
  async server(): Promise<string> {
    this.#server = undefined
    return await this.#poll(() => {
      for (const name of OTHERS) this.#tell(name, 'who')
      return this.#server === 'nobody' ? undefined : this.#server?.split('@')[0]
    })
  }

  async kill(name: string): Promise<void> {
    const run = this.#runs.get(name) as Run
    run.isTroubled = true
    run.process.kill('SIGKILL')
    await run.process.exited
    this.#readRun(run)
    await this.#start(name)
    if (name === 'add') this.#tell(name, 'add')
  }

  /** Marks the processes that were partitioned, whose jobs may therefore run twice. */
  cutOff(): void {
    for (const name of RIGHT) (this.#runs.get(name) as Run).isTroubled = true
  }

  async freeze(name: string, ms: number): Promise<void> {
    const run = this.#runs.get(name) as Run
    run.isTroubled = true
    run.process.kill('SIGSTOP')
    await after(ms)
    run.process.kill('SIGCONT')
  }

  /** Resolves after many more jobs have completed, and once a fault cannot hit the only replica. */
  async progress(): Promise<void> {
    this.#read()
    const before = this.#done.size
    const replicas = () => [...this.#runs.values()].filter(({ process }) => process.output.includes('replica')).length
    await this.#poll(() => (this.#done.size > before + 100 && replicas() >= 2 ? true : undefined))
  }

  async #poll<T>(look: () => T | undefined): Promise<T> {
    for (const end = Date.now() + 60_000; Date.now() < end; await after(50)) {
      this.#read()
      const found = look()
      if (found !== undefined) return found
    }
    throw new Error(`nothing happened for 60 s: ${JSON.stringify(this.#counts)} ${this.#errors.slice(-3)}`)
  }

  /** Adds no more jobs, and waits until all are done. */
  async finish(): Promise<Outcome> {
    this.#tell('add', 'stop')
    for (let isEmpty = false; !isEmpty; ) {
      const before = this.#done.size
      await this.#poll(() => {
        this.#tell('add', 'counts')
        const { active, delayed, waiting } = this.#counts ?? {}
        isEmpty = active === 0 && waiting === 0 && delayed === 0
        return isEmpty || this.#done.size > before ? true : undefined
      })
    }
    this.#read()
    return {
      added: this.#added.size,
      lost: [...this.#added].filter((id) => !this.#done.has(id)),
      reused: this.#reused,
      repeated: this.#repeated,
      errors: this.#errors,
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { process } of this.#runs.values()) await process[Symbol.asyncDispose]()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
