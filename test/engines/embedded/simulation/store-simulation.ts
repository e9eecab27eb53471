// This folder simulates clusters of stores. `schedule-faults.ts` breaks them at random. Each checker runs one random
// schedule, and throws if a client sees what a store, a role, a service or an actor must not do.

import type { Clock, Timer } from '../../../../src/base/clock.ts'
import { getOrAdd } from '../../../../src/base/maps.ts'
import { isReadMessage } from '../../../../src/engines/embedded/read-index.ts'
import type { ReplicaAction } from '../../../../src/engines/embedded/replication/log/actions.ts'
import type { Increment, Operation } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import { Random } from '../../../support/random.ts'
import { type LinksHost, SimulatedLinks } from '../../../support/simulated-links.ts'
import { SimulatedFounding } from './founding.ts'
import { PatchedTables } from './patched-tables.ts'
import { SimulatedDisk } from './simulated-disk.ts'
import {
  type PendingSave,
  type ProcessOptions,
  SimulatedProcess,
  type SimulationObserver,
  type SimulationOptions,
} from './simulated-process.ts'
import { SimulatedTime } from './simulated-time.ts'

const TICK = 250
const STALL_MS = 10_000
const NEVER_ABORTED = new AbortController().signal

/**
 * A cluster of replicas with simulated time, clocks, disks and connections, and the faults that can happen to them. The
 * same seed always gives the same events.
 */
export class StoreSimulation {
  readonly random: Random
  readonly options: SimulationOptions
  readonly processes = new Map<string, SimulatedProcess>()
  readonly links: SimulatedLinks
  /** The `members` option for nodes that start from now on. */
  members: readonly string[] | undefined
  readonly founding = new SimulatedFounding()
  readonly #patched = new PatchedTables()
  readonly #observer: SimulationObserver
  readonly #time = new SimulatedTime()
  readonly #disks = new Map<string, SimulatedDisk>()
  /** Wall-clock time minus monotonic time on a node, in milliseconds. */
  readonly #wallOffsets = new Map<string, number>()
  #lives = 0

  constructor(options: SimulationOptions, observer: SimulationObserver) {
    this.options = options
    this.members = options.members
    this.random = new Random(options.seed)
    this.#observer = observer
    const { random } = this
    const { latency, notice } = options
    const names = (): string[] => [...this.processes.keys()]
    const atEnd: LinksHost['atEnd'] = (name) => this.#atEnd(name)
    this.links = new SimulatedLinks({ random, timeline: this.#time, latency, notice, names, atEnd })
  }

  /** The time on a node's own clock. */
  clock(process: SimulatedProcess): number {
    return process.offset + this.now * process.rate
  }

  /** A clock whose timers fire in a process, unless it has exited. */
  clockOf(process: SimulatedProcess): Clock {
    const after = (delay: number, run: () => void): Timer => {
      let isCanceled = false
      this.at(delay, () => this.handle(process, () => isCanceled || run()))
      return {
        cancel() {
          isCanceled = true
        },
      }
    }
    return { now: () => this.clock(process), after }
  }

  get now(): number {
    return this.#time.now
  }

  /** Runs a function after a delay in milliseconds. */
  at(delay: number, run: () => void): void {
    this.#time.at(delay, run)
  }

  /** Simulates everything until this time. */
  run(until: number): void {
    this.#time.run(until)
  }

  // Starts and faults

  start(name: string, { disk: given, machine = name, program = 'app' }: ProcessOptions = {}): SimulatedProcess {
    const { loader, durable, lag = 0, logEntries, mutation } = this.options
    const { members } = this
    const client = `${name}#${++this.#lives}`
    const rate = 0.96 + this.random.next() * 0.08
    const offset = this.random.below(100_000)
    const wallOffset = 1_700_000_000_000 - offset + this.random.below(10_000)
    this.#wallOffsets.set(name, wallOffset)

    const ownDisk = (): SimulatedDisk => getOrAdd(this.#disks, name, () => new SimulatedDisk())
    const disk = given === undefined ? (durable ? ownDisk() : undefined) : (given ?? undefined)
    const found = disk?.load()
    const saved = mutation?.load === undefined ? found : mutation.load(found, name)
    const replica = new Replica({
      self: name,
      client,
      members,
      profile: { machine, user: machine, program },
      openedAt: Math.floor(1_700_000_000_000 + this.now),
      isGuest: false,
      loader,
      lag,
      heartbeat: 1000,
      lease: 5000,
      wallOffset: () => this.#wallOffsets.get(name) as number,
      durable: disk !== undefined,
      bounds: { entries: logEntries, bytes: 1 << 30 },
      limits: { requests: 1000, requestBytes: 1 << 30, leases: 1000 },
      comparedPerTurn: 5,
      minComparedBytes: this.options.compares ? 0 : Number.POSITIVE_INFINITY,
      cache: this.options.cache,
      reader: { read: (bytes) => ({ value: Buffer.from(bytes).toString(), shared: true }) },
    })
    mutation?.patch?.(replica)

    const process = new SimulatedProcess(name, client, replica, rate, offset, this.#observer)
    process.disk = disk
    const apply = replica.table.apply.bind(replica.table)
    replica.table.apply = (entry) => {
      this.#observer.applied(process, entry)
      return apply(entry)
    }

    if (saved !== undefined) replica.lineage.restore(saved)
    replica.actions = []
    if (this.options.compares) this.#patched.watch(process)

    this.processes.set(name, process)
    this.#observer.started?.(process)

    // As if another process could still write to the files.
    if (saved !== undefined && this.#lives % 3 === 0) this.handle(process, (now) => replica.saveSnapshot(now))
    this.at(this.random.below(TICK), () => this.#tick(process))
    for (const other of this.processes.keys()) if (other !== name) this.links.connect(name, other)
    return process
  }

  /** Kills a process. Some of its in-flight saves are lost. */
  kill(process: SimulatedProcess): void {
    process.alive = false
    this.processes.delete(process.name)
    const written = process.saving ? this.random.below(Math.min(process.saves.length, 3) + 1) : 0
    for (const save of process.saves.slice(0, written)) this.#write(process, save)
    this.links.disconnect(process.name)
  }

  /** Closes a process's store, and then stops the process. */
  close(process: SimulatedProcess): void {
    if (process.paused) return this.kill(process)
    process.replica.flush(this.clock(process))
    process.replica.close()
    this.#act(process)
    // After `leave()`, a node closes its connections only once it has sent everything.
    this.links.disconnectLater(process.name, process.lifecycle === undefined ? 50 : 1 + (this.options.latency ?? 400))
    process.alive = false
    this.processes.delete(process.name)
  }

  /** Gives a process the proof that another one has exited. */
  prove(process: SimulatedProcess, { client }: SimulatedProcess): void {
    this.handle(process, (now) => process.replica.peerExited(client, now))
  }

  loseDisk(name: string): void {
    this.#disks.delete(name)
  }

  failDisk(process: SimulatedProcess, fault: 'failed' | 'stalled' = 'failed'): void {
    process.diskFailed = true
    process.saves = []
    this.handle(process, (now) => process.replica.diskFailed(now, fault))
  }

  /** The next write hangs. It still reaches the disk after the repair, even if the replica has given up on it. */
  stallDisk(process: SimulatedProcess): void {
    process.diskStall = {}
  }

  repairDisk(process: SimulatedProcess, hasRoomForTable = true): void {
    const finish = process.diskStall?.finish
    process.diskStall = undefined
    finish?.()
    if (!process.diskFailed) return
    this.handle(process, (now) => {
      // Two repairs can queue up during a pause. The second must not discard the save that the first has started.
      if (!process.diskFailed) return
      process.diskFailed = false
      process.saves = []
      if (hasRoomForTable || process.replica.persistence.backlogBytes === Number.POSITIVE_INFINITY)
        process.replica.saveSnapshot(now)
      else process.replica.persistence.resume()
    })
  }

  /** Whether any disk has a value for this key. */
  isOnDisk(key: string): boolean {
    return [...this.#disks.values()].some((disk) => disk.has(key))
  }

  pause(process: SimulatedProcess): void {
    process.paused = true
  }

  /** Pauses a process in the middle of a turn: its replica has acted, but only `sent` more messages get out. */
  pauseBeforeSend(process: SimulatedProcess, sent = 0): void {
    process.sendsUntilPause = sent
  }

  /**
   * @param order `arrival` handles the waiting events as they came. `source` handles the timers and each connection in
   *   random order, as an event loop does
   */
  resume(process: SimulatedProcess, order: 'arrival' | 'source' = 'arrival'): void {
    process.paused = false
    process.sendsUntilPause = Number.POSITIVE_INFINITY
    process.resumedAt = this.now
    this.#act(process)

    const events = process.held.splice(0)
    if (order === 'source') {
      const ranks = new Map(events.map(({ from }) => [from, this.random.next()]))
      events.sort((a, b) => (ranks.get(a.from) as number) - (ranks.get(b.from) as number))
    }
    for (const { run } of events) run()
  }

  /** Sends a ping and its reply over the connection that carries the store's messages. */
  ping(from: string, to: string, received: (() => void) | undefined, answered: () => void): void {
    const deliver = (sender: string, receiver: string, run: () => void): void =>
      this.links.send(sender, receiver, () => {
        const process = this.processes.get(receiver)
        if (process !== undefined) this.handle(process, run, sender)
      })
    deliver(from, to, () => {
      received?.()
      deliver(to, from, answered)
    })
  }

  /** Moves a node's wall clock forward or back by the given number of milliseconds. */
  setClock({ name }: SimulatedProcess, by: number): void {
    this.#wallOffsets.set(name, (this.#wallOffsets.get(name) as number) + by)
  }

  submit(
    process: SimulatedProcess,
    operation: Operation | Increment,
    durability: 'local' | 'majority' | 'all',
    { lease, fence }: { readonly lease?: number; readonly fence?: number } = {},
  ): number {
    const request = ++process.request
    this.handle(process, () => process.replica.requests.submit(request, operation, { durability, lease, fence }))
    return request
  }

  /** Makes a consistent read: `then` runs once the process has every write that was acknowledged before. */
  catchUp(process: SimulatedProcess, then: () => void): void {
    this.handle(process, () => process.reads.add(NEVER_ABORTED, { resolve: then, reject: () => {} }))
  }

  /** Runs a function in a process, immediately or when the process is resumed. */
  handle(process: SimulatedProcess, run: (now: number) => void, from?: string): void {
    if (!process.alive) return
    if (process.paused) {
      process.held.push({ run: () => this.handle(process, run, from), from })
      return
    }

    const now = this.clock(process)
    run(now)
    this.#act(process)

    const { ticks } = process.replica
    if (ticks.isSlow && !this.#isQuiet(process, now)) this.#tickAfter(process, ticks.next(now, false))
    if (process.flushing) return

    process.flushing = true
    this.at(this.random.next() * 2, () => this.#flush(process))
  }

  // Events

  #flush(process: SimulatedProcess): void {
    if (process.paused) {
      process.held.push({ run: () => this.#flush(process) })
      return
    }
    process.flushing = false
    if (!process.alive) return
    process.changes.deliver(1 + this.random.below(20))
    process.lifecycle?.advance(this.clock(process))
    if (process.lifecycle?.phase === 'closed') return this.close(process)
    this.founding.offer(process.replica, this.clock(process))
    process.replica.flush(this.clock(process))
    this.#act(process)
    if (!process.paused) {
      process.reads.advance()
      this.#act(process)
    }
    if (process.replica.busy || !process.changes.isEmpty) this.handle(process, () => {})
  }

  #tick(process: SimulatedProcess): void {
    if (!process.alive) return
    this.handle(process, (now) => {
      const { replica } = process
      if (process.lifecycle === undefined) replica.tick(now)
      else process.lifecycle.tick(now)
      replica.reportReads()
      this.#tickAfter(process, replica.ticks.tick(now, this.#isQuiet(process, now), replica.acceptsWrites))
    })
  }

  /** The event loop of a recently busy process is not idle. */
  #isQuiet({ replica, resumedAt }: SimulatedProcess, now: number): boolean {
    return replica.isQuiet(now) && this.now - resumedAt > 2000
  }

  /** Schedules the next regular tick, replacing any earlier schedule. The delay is on the process's clock. */
  #tickAfter(process: SimulatedProcess, delay: number): void {
    const plan = ++process.ticks
    this.at(delay / process.rate, () => {
      if (plan === process.ticks) this.#tick(process)
    })
  }

  #act(process: SimulatedProcess): void {
    const actions = process.replica.actions
    process.replica.actions = []
    const savesEntries = actions.some((action) => action.kind === 'save' && action.entries.length > 0)
    for (const [index, action] of actions.entries()) {
      if (action.kind === 'send' && process.sendsUntilPause-- <= 0) {
        process.replica.actions.unshift(...actions.slice(index))
        return this.pause(process)
      }
      this.#do(process, action, savesEntries)
    }
  }

  #do(process: SimulatedProcess, action: ReplicaAction, savesEntries: boolean): void {
    switch (action.kind) {
      case 'send':
        return this.#send(process, action.to, action.message)
      case 'save':
        process.saves.push({ ...action, entries: [...action.entries], isWithEntries: savesEntries })
        return this.#save(process)
      case 'settled':
        return this.#observer.settled(process, action.request, action.outcome, action.written)
      case 'refused':
        return this.#observer.refused(process, action.request, action.code)
      case 'lease':
        return this.#observer.lease(process, action.request, action.verdict)
      case 'lease-lost':
        return this.#observer.leaseLost(process, action.request)
      case 'change':
      case 'replaced':
        return process.changes.add(action)
      case 'leader':
        return this.#observer.leader?.(process, action.name, action.lost)
      case 'wake':
        return this.at(action.delay / process.rate, () => {
          if (process.alive) this.handle(process, (now) => process.replica.tick(now))
        })
      case 'yielded':
      case 'split':
        if (this.#observer[action.kind] === undefined) throw new Error(`${process.client} has another history`)
        return this.#observer[action.kind]?.(process)
      case 'incompatible':
        throw new Error(`${process.name} excludes ${action.peer}: ${action.reason}`)
    }
  }

  #send(process: SimulatedProcess, to: string, given: ReplicaMessage): void {
    this.#observer.sent(process, to, given)
    const { tamper } = this.options.mutation ?? {}
    const message = tamper === undefined ? given : tamper(given, process.name, to)
    if (message === undefined) return

    this.links.send(process.name, to, () => {
      const receiver = this.processes.get(to)
      if (receiver === undefined) return
      const receive = (now: number): void => {
        this.#observer.delivered(receiver, process.name, message)
        if (isReadMessage(message)) return receiver.reads.receive(process.name, message, now)
        receiver.replica.receive(process.name, message, now)
        this.#patched.check(process, receiver, message)
      }
      this.handle(receiver, receive, process.name)
    })
  }

  #atEnd(name: string): ReturnType<LinksHost['atEnd']> {
    const process = this.processes.get(name)
    if (process === undefined) return undefined

    return (run) =>
      this.handle(process, (now) =>
        run({
          up: (peer) => process.replica.handshake.greet(peer),
          down: (peer) => {
            this.#observer.down(process, peer)
            process.replica.peerDown(peer, now)
          },
        }),
      )
  }

  #save(process: SimulatedProcess): void {
    if (process.saving || process.saves.length === 0 || process.diskFailed) return
    process.saving = true

    // All waiting saves are written together.
    const saves = process.saves.slice()
    const committed = process.replica.table.lastApplied
    const finish = (): void => {
      process.saving = false
      if (!process.alive) return
      for (const save of saves) this.#write(process, save)
      if (saves.some(({ meta }) => meta) && saves.some(({ isWithEntries }) => isWithEntries))
        process.disk?.markCommitted(committed)
      if (process.diskFailed) return
      // A repair may have replaced the queue while this write was pending.
      process.saves = process.saves.filter((save) => !saves.includes(save))
      const { id } = saves.at(-1) as PendingSave
      this.handle(process, (now) => process.replica.saved(id, now))
      this.#save(process)
    }

    this.at(1 + this.random.next() ** 3 * 60, () => {
      const stall = process.diskStall
      if (process.diskFailed) process.saving = false
      else if (stall === undefined) finish()
      else {
        stall.finish = finish
        this.at(STALL_MS, () => process.diskStall === stall && this.failDisk(process, 'stalled'))
      }
    })
  }

  #write({ disk }: SimulatedProcess, given: PendingSave): void {
    const save = this.options.mutation?.save?.(given) ?? given
    disk?.write(save)
  }
}
