import { type LifecycleHost, StoreLifecycle } from '../../../../src/engines/embedded/lifecycle.ts'
import { Random } from '../../../support/random.ts'
import { breakDisks } from './disk-faults.ts'
import type { SimulatedProcess, SimulationObserver } from './simulated-process.ts'
import { SimulatedShutdowns } from './simulated-shutdowns.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

/** Options of {@link checkDeploys}. The rules can be turned off to test that the checker notices. */
export interface DeployOptions {
  readonly seed: number
  readonly durable: boolean
  /** Whether disks fail and stall. */
  readonly diskFaults?: boolean
  readonly members?: readonly string[]
  /** Whether leaving nodes wait for a successor. Default true. */
  readonly handsOver?: boolean
}

/** Shows whether enough has happened in a schedule to prove something. */
export interface DeployReport {
  acknowledged: number
  /** Nodes that began to leave while a successor was still copying. */
  leftDuringCopy: number
  /** Nodes that started while every other node was busy. */
  startedBesideBusy: number
}

/** Each value fills a part of a snapshot, so that a copy takes several round trips. */
const LARGE_VALUE = Buffer.alloc(64 * 1024)
const SMALL_VALUE = Buffer.from('v')
const INITIAL_KEYS = 60
const POLL_MS = 20
/** Longer than a lease. */
const MAX_BUSY_MS = 6_500

/** A sequence of steps. It yields the milliseconds to wait before the next one. */
type Script = Generator<number, void, undefined>

/**
 * Runs random deploys of a store while clients write and processes block their event loops. Nodes join
 * and leave while copies are running, with and without a readiness probe. The network is slow but never partitioned.
 *
 * It checks that no acknowledged write is lost or logged as lost, and that no node is ever ready without the data from
 * before the deploys.
 *
 * @throws ScheduleError
 */
export function checkDeploys(options: DeployOptions): DeployReport {
  return new Deploys(options).run()
}

export class Deploys implements SimulationObserver {
  readonly #options: DeployOptions
  protected readonly random: Random
  protected readonly simulation: StoreSimulation
  readonly #report: DeployReport = { acknowledged: 0, leftDuringCopy: 0, startedBesideBusy: 0 }
  /** The keys of pending writes, by client and request. */
  readonly #pending = new Map<string, string>()
  protected readonly acknowledged = new Set<string>()
  readonly #mustBeOnDisk = new Set<string>()
  readonly #errors = new Map<SimulatedProcess, string>()
  /** Nodes whose handover overlapped a pause or a bad disk. They may time out and log that, but must still lose nothing. */
  readonly #delayed = new Set<string>()
  readonly #leaving = new Set<string>()
  protected readonly shutdowns: SimulatedShutdowns
  #started = 0
  #writes = 0
  #isFilled = false
  #isDone = false
  /** No process becomes busy before this time, so that pauses do not add up to more than the documented waits. */
  #calmUntil = 0

  constructor(options: DeployOptions) {
    this.#options = options
    this.random = new Random(options.seed ^ 0x2545f491)
    const { durable, seed } = options
    const compares = seed % 2 === 0
    const [latency, logEntries] = [this.random.pick([5, 50, 300]), 20]
    const cluster = { names: [], members: this.#options.members, loader: undefined }
    this.simulation = new StoreSimulation({ ...cluster, seed, durable, latency, logEntries, compares }, this)
    this.shutdowns = new SimulatedShutdowns(this.simulation)
  }

  run(): DeployReport {
    const simulation = this.simulation
    this.#spawn(this.#deploys())
    while (!this.#isDone) {
      this.#operate(1)
      if (simulation.now > 600_000) this.#fail(`the deploys do not finish: ${this.#running[0]?.replica.status.missing}`)
    }
    this.#operate(this.#options.diskFaults ? 60 : 20)

    for (const { lifecycle, name, replica } of this.#running) {
      if (!replica.status.ready || lifecycle?.phase !== 'serving') this.#fail(`${name} is not ready after the deploys`)
      const lost = [...this.acknowledged].filter((key) => replica.table.read(key) === undefined)
      if (lost.length > 0) this.#fail(`${name} lacks ${lost.length} acknowledged writes, such as ${lost[0]}`)
    }
    for (const [{ name }, error] of this.#errors) {
      if (!this.#delayed.has(name)) this.#fail(`${name} has lost nothing, but logs: ${error}`)
    }
    return { ...this.#report, acknowledged: this.acknowledged.size }
  }

  /** Without working disks, a node has to leave with its vote. The operator then starts the old nodes again. */
  #operate(seconds: number): void {
    const simulation = this.simulation
    for (let second = 0; second < seconds; second++) {
      simulation.run(simulation.now + 1000)
      if (!this.#options.diskFaults || !this.#running.every(({ replica }) => replica.status.isLeaderlessFor(10_000)))
        continue

      simulation.links.unblockAll()
      for (const name of [...this.#leaving].filter((each) => !simulation.processes.has(each))) {
        this.#leaving.delete(name)
        simulation.start(name)
      }
    }
  }

  *#deploys(): Script {
    const random = this.random
    const first = Array.from({ length: random.pick([1, 1, 2, 3]) }, () => this.start())
    yield 3000
    for (let i = 0; i < INITIAL_KEYS; i++) this.put(random.pick(first), `initial${i}`, LARGE_VALUE)
    yield* this.#until(() => first.every(({ replica }) => replica.table.size === INITIAL_KEYS))
    this.#isFilled = true
    this.#spawn(this.#client())
    const onFault = (): void => this.#delayLeavingNodes()
    if (this.#options.diskFaults) breakDisks(this.simulation, () => this.#isDone, onFault)

    for (let round = 0; round < 2; round++) yield* this.#round()
    this.#isDone = true
  }

  *#round(): Script {
    const random = this.random
    const replaced = this.#running
    const old = [...replaced]
    const hasProbe = random.chance(0.4)
    // One at a time is a rolling update. All at once is a blue/green deploy.
    const batchSize = 1 + random.below(old.length)
    while (old.length > 0) {
      const batch = old.splice(0, batchSize)
      yield* this.#replace(batch, hasProbe)
      if (random.chance(0.5)) yield* this.#until(() => batch.every(({ alive }) => !alive))
    }

    yield* this.#until(() => replaced.every(({ alive }) => !alive))
  }

  *#replace(batch: readonly SimulatedProcess[], hasProbe: boolean): Script {
    const random = this.random
    // A process can only hand over to nodes that connect before it leaves, so the data must be on a node that stays.
    yield* this.#until(() =>
      this.#running.some(({ name, replica }) => !this.#leaving.has(name) && replica.status.ready),
    )
    this.#maybeBlock()
    if (this.#running.every(({ paused }) => paused)) this.#report.startedBesideBusy++

    const fresh = batch.map(() => this.start())
    const isConnected = (process: SimulatedProcess): boolean =>
      batch.every(({ replica }) => replica.peers.has(process.name))
    yield* this.#until(() => fresh.every((process) => (hasProbe ? this.#probe(process) : isConnected(process))))

    for (const process of batch) {
      this.#maybeBlock()
      this.#leave(process)
      yield random.next() ** 3 * 500
    }
  }

  protected start(): SimulatedProcess {
    const name = `n${this.#started++}`
    for (const peer of this.#leaving) this.simulation.links.block(name, peer)
    return this.simulation.start(name)
  }

  #probe(process: SimulatedProcess): boolean {
    const isReady = process.lifecycle?.phase === 'serving'
    if (isReady && process.replica.table.size < INITIAL_KEYS) this.#fail(`${process.name} serves without the data`)
    return isReady
  }

  #leave(process: SimulatedProcess): void {
    if (this.#running.some(({ diskFailed, diskStall, paused }) => paused || diskFailed || diskStall))
      this.#delayed.add(process.name)
    const someTime = (): number => this.random.next() ** 3 * 1000
    this.simulation.handle(process, () => {
      this.#leaving.add(process.name)
      if (this.#running.some((other) => !other.replica.status.ready)) this.#report.leftDuringCopy++
      const callsEndAt = this.simulation.now + someTime()
      const has = (kind: string): boolean => kind === 'call' && this.simulation.now < callsEndAt
      this.shutdowns.leave(process, { has }, { ...this.#options, rolesMs: someTime() })
    })
  }

  *#client(): Script {
    while (!this.#isDone) {
      const process = this.random.pick(this.#running)
      if (!process.paused) this.put(process, `key${this.#writes++}`, SMALL_VALUE)
      yield this.random.next() * 120
    }
  }

  protected put(process: SimulatedProcess, key: string, bytes: Buffer): void {
    const write = { key, bytes, ttl: undefined, stale: 0, expected: undefined }
    this.#pending.set(`${process.client}/${process.request + 1}`, key)
    const durability = this.random.pick(['local', 'majority'] as const)
    if (durability === 'majority' && this.#options.diskFaults) this.#mustBeOnDisk.add(key)
    this.simulation.submit(process, { kind: 'write', writes: [write] }, durability)
  }

  #maybeBlock(): void {
    const simulation = this.simulation
    if (simulation.now < this.#calmUntil || !this.random.chance(0.3)) return

    const process = this.random.pick(this.#running)
    const busyMs = this.random.next() * MAX_BUSY_MS
    this.#calmUntil = simulation.now + busyMs + 3000
    this.#delayLeavingNodes()
    simulation.pause(process)
    simulation.at(busyMs, () => simulation.resume(process))
  }

  #delayLeavingNodes(): void {
    for (const { name } of this.#running) if (this.#leaving.has(name)) this.#delayed.add(name)
  }

  started(process: SimulatedProcess): void {
    const now = this.simulation.clock(process)
    const error = (_data: object, message?: string): void => {
      this.#errors.set(process, message as string)
    }
    const host: LifecycleHost = {
      name: 'simulated',
      options: { directory: undefined },
      logger: { warn() {}, error },
      peers: { isStaying: (peer) => this.shutdowns.isStaying(process.name, peer), siblings: [] },
      changes: process.changes,
      openQuestions: () => [],
    }
    process.lifecycle = new StoreLifecycle(process.replica, host, now)
    process.lifecycle.opened(now)
  }

  get #running(): SimulatedProcess[] {
    return [...this.simulation.processes.values()]
  }

  #spawn(script: Script): void {
    const { done, value } = script.next()
    if (!done) this.simulation.at(value, () => this.#spawn(script))
  }

  *#until(isMet: () => boolean): Script {
    while (!isMet()) yield POLL_MS
  }

  settled(process: SimulatedProcess, request: number): void {
    const key = this.#pending.get(`${process.client}/${request}`) as string
    if (this.#mustBeOnDisk.delete(key) && !this.simulation.isOnDisk(key))
      this.#fail(`${key} is acknowledged, but on no disk`)
    this.acknowledged.add(key)
  }

  leader({ name, replica }: SimulatedProcess, leader: string | undefined): void {
    if (!this.#isFilled || leader !== name || !replica.status.ready) return
    if (replica.table.size < INITIAL_KEYS) this.#fail(`${name} leads without the data`)
  }

  applied(): void {}
  change(): void {}
  sent(): void {}
  refused(): void {}
  lease(): void {}
  leaseLost(): void {}
  delivered(): void {}
  down(): void {}

  #fail(message: string): never {
    throw new ScheduleError(this.#options.seed, `${message} (at ${Math.round(this.simulation.now)} ms)`)
  }
}
