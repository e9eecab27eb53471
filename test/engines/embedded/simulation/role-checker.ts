import type { LogEntry, Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import { NO_EXPIRY_MS } from '../../../../src/store/engine/stored-entry.ts'
import { toFencingToken } from '../../../../src/store/engine/version.ts'
import { Candidates, type Holder, type RoleKind } from '../../../../src/store/locks/candidates.ts'
import { Random } from '../../../support/random.ts'
import { randomCluster, ScheduleFaults } from './schedule-faults.ts'
import type { Mutation, SimulatedProcess, SimulationObserver, SimulationOptions } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

export type Role = readonly [kind: RoleKind, name: string]

/** A role that a node holds, or has lost and not left yet. */
interface Holding {
  readonly role: string
  readonly fence: number
  readonly since: number
  isLost: boolean
}

/** The {@link Candidates} of a simulated process, as a store runs them. */
class Actor {
  readonly process: SimulatedProcess
  readonly candidates: Candidates
  readonly holdings = new Map<string, Holding>()
  /** The roles of its candidates, by their keys. */
  readonly roles = new Map<string, Role>()
  /** The keys of its requests. */
  readonly puts = new Map<number, string>()
  readonly deletes = new Map<number, string>()

  constructor(process: SimulatedProcess, now: () => number) {
    this.process = process
    const { replica } = process
    const read = (key: string) => replica.table.read(key)?.version
    const isCurrent = (): boolean => process.changes.isEmpty
    this.candidates = new Candidates({
      client: process.client,
      heartbeat: 1000,
      lease: 5000,
      hasQuorum: true,
      now,
      read,
      isCurrent,
    })
  }
}

/** Receives what happens to the roles of a {@link RoleCluster}. */
export interface RoleObserver {
  granted(process: SimulatedProcess, role: Role, key: string, fence: number): void
  lost(process: SimulatedProcess, role: Role, key: string): void
  fail(message: string): never
  log?(line: string): void
  change?(process: SimulatedProcess, change: TableChange): void
  /** The end of a request that the observer has submitted. @param outcome or the code of why it was refused */
  ended?(process: SimulatedProcess, request: number, outcome: Outcome | string): void
  down?(process: SimulatedProcess, peer: string): void
  applied?(process: SimulatedProcess, entry: LogEntry): void
}

/**
 * A simulated cluster whose nodes are candidates for roles, and write with their fences. It checks that no write with
 * an old fence takes effect, and that fences rise.
 */
export class RoleCluster implements SimulationObserver {
  readonly simulation: StoreSimulation
  /** The number of writes with a fence that took effect, and of those that were refused. */
  readonly writes = { accepted: 0, refused: 0 }
  /** The longest time during which two running nodes both believed that they held a role. */
  overlap = 0
  readonly #observer: RoleObserver
  readonly #actors = new Map<SimulatedProcess, Actor>()
  /** The last fence with which each process has seen a write, by role. */
  readonly #seen = new Map<string, number>()
  readonly #isOneMachine: boolean

  /** @param isOneMachine whether the nodes can see that a process has exited */
  constructor(options: SimulationOptions, observer: RoleObserver, isOneMachine = true) {
    this.#isOneMachine = isOneMachine
    this.#observer = observer
    this.simulation = new StoreSimulation(options, this)
  }

  start(name: string): SimulatedProcess {
    return this.simulation.start(name)
  }

  /** The nodes that believe that they hold a role. */
  holders([kind, name]: Role): SimulatedProcess[] {
    const holds = ({ role, isLost }: Holding): boolean => role === `${kind} ${name}` && !isLost
    const actors = [...this.#actors.values()].filter(({ process }) => process.alive)
    return actors.filter(({ holdings }) => [...holdings.values()].some(holds)).map(({ process }) => process)
  }

  join(process: SimulatedProcess, role: Role): string {
    const actor = this.#actorOf(process)
    const key = actor.candidates.join(...role)
    actor.roles.set(key, role)
    this.#put(actor, key)
    return key
  }

  leave(process: SimulatedProcess, key: string): void {
    const actor = this.#actorOf(process)
    this.simulation.handle(process, () => {
      this.#ended(actor, key)
      actor.roles.delete(key)
      actor.candidates.leave(key)
      this.#act(actor)
    })
  }

  /** Writes with the fence that a candidate has, or had. */
  write(process: SimulatedProcess, key: string, [kind, name]: Role, fence: number): void {
    const bytes = Buffer.from(JSON.stringify({ key, role: `${kind} ${name}`, fence }))
    const writes = [{ key: `data ${kind} ${name}`, bytes, ttl: undefined, stale: 0, expected: undefined }]
    this.simulation.submit(process, { kind: 'write', writes }, 'majority', { fence })
  }

  /** Who holds a role, as a process sees it. */
  holder(process: SimulatedProcess, role: Role): Holder | undefined {
    return this.#actorOf(process).candidates.holder(...role)
  }

  /** Whether a process holds a role, as far as it can know. */
  isHolder(process: SimulatedProcess, role: Role): boolean {
    const actor = this.#actorOf(process)
    actor.candidates.tick()
    this.#act(actor)
    return actor.candidates.holder(...role)?.node === process.name
  }

  #actorOf(process: SimulatedProcess): Actor {
    return this.#actors.get(process) as Actor
  }

  started(process: SimulatedProcess): void {
    const actor = new Actor(process, () => this.simulation.clock(process))
    this.#actors.set(process, actor)
    for (const [key, { version }] of process.replica.table.entries()) actor.candidates.changed(key, version)

    const tick = (): void => {
      if (!process.alive) return
      this.simulation.handle(process, () => {
        actor.candidates.tick()
        this.#act(actor)
      })
      this.simulation.at(250 / process.rate, tick)
    }
    tick()
  }

  #put(actor: Actor, key: string): void {
    const { candidates, process } = actor
    const write = {
      key,
      bytes: Buffer.of(),
      ttl: NO_EXPIRY_MS,
      stale: process.replica.owner,
      expected: candidates.expected,
    }
    actor.puts.set(this.simulation.submit(process, { kind: 'write', writes: [write] }, 'majority'), key)
  }

  #delete(actor: Actor, key: string): void {
    const write = { key, bytes: undefined, ttl: undefined, stale: 0, expected: undefined }
    actor.deletes.set(this.simulation.submit(actor.process, { kind: 'write', writes: [write] }, 'majority'), key)
  }

  #act(actor: Actor): void {
    const { candidates, process, roles } = actor
    if (candidates.actions.length === 0) return

    const { actions } = candidates
    candidates.actions = []

    // A store does this after the current event, too.
    this.simulation.at(0, () => {
      this.simulation.handle(process, () => {
        for (const action of actions) {
          if (action.kind === 'put' && roles.has(action.key)) this.#put(actor, action.key)
          if (action.kind === 'delete') this.#delete(actor, action.key)
          if (action.kind === 'renew') this.simulation.catchUp(process, () => this.#renewed(actor))
          const role = 'key' in action ? roles.get(action.key) : undefined
          if (role === undefined) continue
          if (action.kind === 'granted') this.#granted(actor, action.key, role, action.fence)
          if (action.kind === 'lost') this.#lost(actor, action.key, role, action.loss)
        }
      })
    })
  }

  #granted(actor: Actor, key: string, role: Role, fence: number): void {
    const { now } = this.simulation
    this.#observer.log?.(`${actor.process.client} holds ${role.join(' ')} with ${fence}`)
    actor.holdings.set(key, { role: role.join(' '), fence, since: now, isLost: false })
    this.#observer.granted(actor.process, role, key, fence)
  }

  #lost(actor: Actor, key: string, role: Role, loss: string): void {
    this.#observer.log?.(`${actor.process.client} loses ${role.join(' ')} (${loss})`)
    this.#ended(actor, key)
    this.#observer.lost(actor.process, role, key)
  }

  /** Checks the period in which a node held a role for overlap with every other holder. */
  #ended(actor: Actor, key: string): void {
    const holding = actor.holdings.get(key)
    if (holding === undefined || holding.isLost) return

    holding.isLost = true
    for (const other of this.#actors.values()) {
      if (!other.process.alive || other.process.paused || other === actor) continue
      for (const { role, since, isLost } of other.holdings.values()) {
        if (role !== holding.role || isLost) continue
        const start = Math.max(since, holding.since, other.process.resumedAt, actor.process.resumedAt)
        const time = this.simulation.now - start
        this.overlap = Math.max(this.overlap, time)
      }
    }
  }

  // Events of the simulation

  applied(process: SimulatedProcess, entry: LogEntry): void {
    this.#observer.applied?.(process, entry)
    const [{ client, replica }, { client: from, operation, request }] = [process, entry]
    if (operation.kind !== 'write' || replica.table.isOver(from, request)) return

    const [write] = operation.writes
    if (write?.bytes === undefined || !write.key.startsWith('data ')) return

    const { key, role, fence } = JSON.parse(Buffer.from(write.bytes).toString()) as Record<'key' | 'role', string> & {
      fence: number
    }
    const version = replica.table.read(key)?.version
    if (version === undefined || toFencingToken(version) !== fence) {
      this.#observer.fail(`${client} applies a write from ${from} with the old fence ${fence} for ${role}`)
    }

    const place = `${client} ${role}`
    const before = this.#seen.get(place) ?? 0
    if (fence < before)
      this.#observer.fail(`${client} applies a write with ${fence} after one with ${before} (${role})`)
    this.#seen.set(place, fence)
    this.writes.accepted++
  }

  change(process: SimulatedProcess, change: TableChange): void {
    const { key, entry } = change
    this.#observer.change?.(process, change)
    const actor = this.#actorOf(process)
    if (actor.candidates.changed(key, entry?.version)) this.#act(actor)
  }

  leader(process: SimulatedProcess, name: string | undefined): void {
    this.#observer.log?.(`${process.client} follows ${name}`)
    const actor = this.#actorOf(process)
    actor.candidates.loaderChanged(name)
    this.#act(actor)
  }

  settled(process: SimulatedProcess, request: number, outcome: Outcome): void {
    const actor = this.#actorOf(process)
    const key = actor.puts.get(request)
    actor.puts.delete(request)
    actor.deletes.delete(request)
    if (key === undefined) return this.#observer.ended?.(process, request, outcome)
    actor.candidates.written(key)
    this.#act(actor)
  }

  refused(process: SimulatedProcess, request: number, code: string): void {
    if (code === 'ERR_LOCK_LOST') this.writes.refused++
    this.#observer.ended?.(process, request, code)
    const actor = this.#actorOf(process)

    const [put, deletion] = [actor.puts.get(request), actor.deletes.get(request)]
    actor.puts.delete(request)
    actor.deletes.delete(request)

    this.simulation.at(1000, () => {
      if (!process.alive) return
      if (put !== undefined && actor.roles.has(put)) this.#put(actor, put)
      if (deletion !== undefined) this.#delete(actor, deletion)
    })
  }

  #renewed(actor: Actor): void {
    actor.candidates.renewed(true)
    this.#act(actor)
  }

  lease(): void {}
  leaseLost(): void {}
  sent(): void {}
  delivered(): void {}
  down(process: SimulatedProcess, peer: string): void {
    this.#observer.log?.(`${process.client} loses the connection to ${peer}`)
    this.#observer.down?.(process, peer)

    // As an `ExitWatcher` does.
    const client = process.replica.peers.get(peer)?.client
    if (!this.#isOneMachine || client === undefined || this.simulation.processes.get(peer)?.client === client) return
    this.simulation.at(2, () => this.simulation.handle(process, (now) => process.replica.peerExited(client, now)))
  }
}

/** Options of {@link checkRoles}. */
export interface RoleScheduleOptions {
  readonly seed: number
  /** Whether the store has `members`. Otherwise, its voters manage themselves. */
  readonly hasMembers: boolean
  /** Receives the events in order: the timeline of the schedule. */
  readonly log?: ((line: string) => void) | undefined
  /** Breaks the protocol, to test that the checks notice it. */
  readonly mutation?: Mutation | undefined
}

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface RoleReport {
  readonly granted: number
  readonly lost: number
  readonly accepted: number
  readonly refused: number
  readonly overlap: number
  readonly faults: Readonly<Record<string, number>>
}

/** The roles for which all nodes are candidates all the time. */
const STANDING: readonly Role[] = [
  ['leader', 'x'],
  ['singleton', 'x'],
]
const LOCKS: readonly Role[] = [
  ['lock', 'x'],
  ['lock', 'y'],
]
// Phases of a schedule, in milliseconds
export const STARTUP = 20_000
export const FAULTS = 40_000
export const RECOVERY = 40_000

/**
 * Runs a random schedule: nodes take locks, lead, and run singletons, and write with their fences, while they are
 * killed, paused, disconnected, replaced and restarted, and while messages arrive late.
 *
 * It checks that by the order of the log, a write with a fence takes effect only while its role is held, and that
 * fences rise. A node that is not paused is told of its loss before its successor starts. After the faults, each role
 * has one holder, and all nodes get each lock.
 *
 * @throws ScheduleError with the timeline
 */
export function checkRoles(options: RoleScheduleOptions): RoleReport {
  try {
    return new RoleSchedule(options).run()
  } catch (error) {
    if (!(error instanceof ScheduleError) || options.log !== undefined) throw error
    const lines: string[] = []
    try {
      new RoleSchedule({ ...options, log: (line) => lines.push(line) }).run()
    } catch {}
    error.message += `\n${lines.slice(-200).join('\n')}`
    throw error
  }
}

/**
 * A random cluster whose processes compete for roles. They start, work while faults happen, and then have time to
 * recover.
 */
export abstract class ScheduledCluster implements RoleObserver {
  protected readonly options: RoleScheduleOptions
  protected readonly random: Random
  protected readonly cluster: RoleCluster
  protected readonly faults: ScheduleFaults

  /** @param salt lets schedules of different kinds with the same seed differ */
  constructor(options: RoleScheduleOptions, salt: number) {
    this.options = options
    const { seed, hasMembers, mutation } = options
    const random = new Random(seed ^ salt)
    const cluster = randomCluster(random, hasMembers)
    this.random = random
    const compares = [3, 4, 5].includes(seed % 8)
    this.cluster = new RoleCluster({ seed, mutation, compares, ...cluster }, this, random.chance(0.5))
    const { simulation } = this.cluster
    this.faults = new ScheduleFaults(simulation, random)
    for (const name of cluster.names) simulation.at(random.below(2000), () => this.cluster.start(name))
  }

  abstract granted(process: SimulatedProcess, role: Role, key: string, fence: number): void
  abstract lost(process: SimulatedProcess, role: Role, key: string): void

  log(line: string): void {
    this.options.log?.(`${Math.round(this.cluster.simulation.now)} ms: ${line}`)
  }

  fail(message: string): never {
    throw new ScheduleError(this.options.seed, `${message} (at ${Math.round(this.cluster.simulation.now)} ms)`)
  }
}

class RoleSchedule extends ScheduledCluster {
  /** The participating processes. */
  readonly #users = new Set<SimulatedProcess>()
  /** After the faults: the keys of the candidates that have not got their locks yet. */
  readonly #unserved = new Set<string>()
  #granted = 0
  #lost = 0

  constructor(options: RoleScheduleOptions) {
    super(options, 0x2545f491)
  }

  run(): RoleReport {
    const { simulation, writes } = this.cluster
    simulation.run(STARTUP)
    this.#useAll()
    this.faults.start(STARTUP + FAULTS)
    simulation.run(STARTUP + FAULTS)
    this.faults.heal()
    simulation.run(STARTUP + FAULTS + RECOVERY)
    this.#checkHolders()
    this.#checkLocks()

    const { overlap } = this.cluster
    if (overlap > 0) this.fail(`two nodes took themselves for a holder for ${overlap} ms`)
    return { granted: this.#granted, lost: this.#lost, ...writes, overlap, faults: this.faults.counts }
  }

  granted(process: SimulatedProcess, role: Role, key: string, fence: number): void {
    const random = this.random
    const cluster = this.cluster
    this.#granted++
    if (this.#unserved.delete(key)) return cluster.leave(process, key)

    // Some of these come after the node has left, or lost the role.
    for (let i = random.below(4); i > 0; i--) {
      cluster.simulation.at(random.next() ** 2 * 8000, () => {
        if (process.alive) cluster.write(process, key, role, fence)
      })
    }

    // After the faults, the queues must become empty.
    const longest = cluster.simulation.now < STARTUP + FAULTS ? 2000 : 10
    if (role[0] === 'lock') cluster.simulation.at(random.next() ** 2 * longest, () => this.#leave(process, key))
  }

  lost(process: SimulatedProcess, role: Role, key: string): void {
    this.#lost++
    // The role's task needs a moment to stop.
    this.cluster.simulation.at(this.random.below(200), () => {
      this.#leave(process, key)
      if (role[0] !== 'lock' && process.alive) this.cluster.join(process, role)
    })
  }

  #leave(process: SimulatedProcess, key: string): void {
    if (process.alive) this.cluster.leave(process, key)
  }

  /** Lets all processes use roles, also those that start later. */
  #useAll(): void {
    const { simulation } = this.cluster
    for (const process of simulation.processes.values()) {
      if (this.#users.has(process)) continue
      this.#users.add(process)
      for (const role of STANDING) this.cluster.join(process, role)
      this.#lock(process)
    }
    simulation.at(100, () => this.#useAll())
  }

  /** Takes locks until the faults end. */
  #lock(process: SimulatedProcess): void {
    const random = this.random
    const { simulation } = this.cluster
    if (!process.alive || simulation.now >= STARTUP + FAULTS) return
    const key = this.cluster.join(process, random.pick(LOCKS))
    if (random.chance(0.1)) simulation.at(random.below(3000), () => this.#leave(process, key))
    simulation.at(random.below(3000), () => this.#lock(process))
  }

  #checkHolders(): void {
    for (const role of STANDING) {
      const holders = this.cluster.holders(role).map(({ client }) => client)
      if (holders.length !== 1) this.fail(`${role.join(' ')} is held by ${holders.join(' and ') || 'no node'}`)
    }
  }

  #checkLocks(): void {
    const { simulation } = this.cluster
    for (const role of LOCKS) {
      for (const process of simulation.processes.values()) this.#unserved.add(this.cluster.join(process, role))
    }
    simulation.run(simulation.now + 5000)
    const [key] = this.#unserved
    if (key !== undefined) this.fail(`a node does not get its lock: ${key}`)
  }
}
