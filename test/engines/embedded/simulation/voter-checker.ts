import type { LogEntry, Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import { toFencingToken, type Version } from '../../../../src/store/engine/version.ts'
import { Random } from '../../../support/random.ts'
import { SimulatedDisk } from './simulated-disk.ts'
import type { Mutation, SimulatedProcess, SimulationObserver } from './simulated-process.ts'
import { StoreSimulation } from './store-simulation.ts'

/** Ways to break the rules that a replica relies on, but cannot enforce itself. */
export type BrokenRule =
  /** A refused connection proves an exit. */
  | 'refusalIsProof'
  /** A store says bye, and then runs on as the same voter. */
  | 'byeBeforeClose'
  /** An heir retires a directory before it has saved its log. */
  | 'retireFirst'
  /** An heir records the inherited id before it has retired the directory. */
  | 'recordFirst'
  /** A frozen process whose directory was taken continues elsewhere under its old id. */
  | 'keepIdAfterTakeover'
  /** A directory is restored from an older snapshot, and keeps its id. */
  | 'rolledBack'
  /** A copy of a directory votes under the same id. */
  | 'cloned'

export interface VoterScheduleOptions {
  readonly seed: number
  /**
   * Also clones directories, founds second stores, and recovers while the missing voters are only cut off. Two histories
   * can then exist, and each acknowledged write must be in one that still runs, or on a node that reports the split.
   * The exception is a write that several voters commit after a clone was made. If the clone leads before it meets its
   * original, that is a rolled-back disk, and the copies that have the write may not know that it is committed.
   */
  readonly splits?: boolean
  readonly broken?: BrokenRule
  readonly mutation?: Mutation
}

/** How often each thing has happened, which shows that schedules reach the rules that they are meant to check. */
export type VoterReport = Record<string, number>

/** A schedule has broken an invariant. */
export class Violation extends Error {}

interface Directory {
  readonly machine: string
  disk: SimulatedDisk
  holder: SimulatedProcess | undefined
  /** The id of the copy that is inheriting this one. */
  heir?: string | undefined
  backup?: SimulatedDisk
}

const FAULTS_MS = 12_000
const HEALING_MS = 12_000
const MAX_PROCESSES = 40

/**
 * Runs a short random schedule in which processes come and go, in memory or on directories that they share with the
 * others on their machine. No fault is held back to keep a quorum. These invariants are checked:
 *
 * - All nodes of a store apply the same entry at each index, and its fencing tokens increase.
 * - A new leader has every entry that was applied in an earlier term.
 * - Once all directories are in use or inherited, a store that has only used directories accepts writes on every node.
 *   Any other store does after a recovery.
 *
 * @throws Violation
 */
export function checkVoters(options: VoterScheduleOptions): VoterReport {
  return new VoterSchedule(options).run()
}

class VoterSchedule implements SimulationObserver {
  readonly #options: VoterScheduleOptions
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #limit: number
  readonly #machines: number
  readonly #durableShare: number
  readonly #directories: Directory[] = []
  readonly #ended: SimulatedProcess[] = []
  /** The applied versions of each store, by index. */
  readonly #applied = new Map<string | undefined, Map<number, Version>>()
  /** The key of each pending write. */
  readonly #pending = new Map<string, string>()
  readonly #acknowledged: string[] = []
  /** Whether a clone can undo each write, as of its commit: see {@link VoterScheduleOptions.splits}. */
  readonly #exposed = new Map<string, boolean>()
  readonly #inheriting = new Set<SimulatedProcess>()
  readonly #report: VoterReport = {}
  #started = 0
  #isHealing = false

  constructor(options: VoterScheduleOptions) {
    const { mutation, seed, splits } = options
    const random = new Random(seed ^ 0x2545f491)
    this.#options = options
    this.#random = random
    this.#limit = random.pick([2, 2, 3, 3, 4, 6])
    this.#machines = random.pick([1, 2, 6])
    this.#durableShare = splits ? 1 : random.pick([0, 0, 0.5, 1, 1])
    const network = { latency: random.pick([5, 50, 400]), notice: 50 }
    const store = { members: undefined, loader: undefined, durable: false, logEntries: random.pick([3, 1000]) }
    this.#simulation = new StoreSimulation({ seed, names: [], mutation, ...network, ...store }, this)
  }

  run(): VoterReport {
    const simulation = this.#simulation
    const [random, faultGapMs] = [this.#random, this.#random.pick([300, 1000, 2500])]
    this.#start()
    simulation.run(500)
    this.#every(faultGapMs, () => this.#isHealing || this.#fault())
    this.#every(800, () => this.#isHealing || this.#all.length >= this.#limit || this.#start())
    this.#every(500, () => this.#isHealing || (this.#all.length > 0 && this.#write(random.pick(this.#all))))
    this.#every(400, () => this.#lookAround())
    simulation.run(FAULTS_MS)
    if (this.#options.broken === undefined && this.#options.mutation === undefined) this.#heal()
    return this.#report
  }

  get #all(): SimulatedProcess[] {
    return [...this.#simulation.processes.values()]
  }

  #every(maxGapMs: number, run: () => unknown): void {
    this.#simulation.at(this.#random.next() * maxGapMs, () => {
      run()
      this.#every(maxGapMs, run)
    })
  }

  #count(what: string): void {
    this.#report[what] = (this.#report[what] ?? 0) + 1
  }

  #fail(message: string): never {
    throw new Violation(`seed ${this.#options.seed}: ${message} (at ${Math.round(this.#simulation.now)} ms)`)
  }

  // Processes and directories

  #start(
    machine = `m${this.#random.below(this.#machines)}`,
    isDurable = this.#random.chance(this.#durableShare),
  ): void {
    if (this.#started >= MAX_PROCESSES && !this.#isHealing) return
    const free = this.#freeDirectories(machine).filter(({ heir }) => heir === undefined)
    const directory = isDurable ? (free[0] ?? this.#addDirectory(machine)) : undefined
    const process = this.#simulation.start(`p${this.#started++}`, { machine, disk: directory?.disk ?? null })
    if (directory !== undefined) directory.holder = process
  }

  #addDirectory(machine: string, disk = new SimulatedDisk()): Directory {
    const directory = { machine, disk, holder: undefined }
    this.#directories.push(directory)
    return directory
  }

  #freeDirectories(machine: string): Directory[] {
    return this.#directories.filter((it) => it.machine === machine && !it.holder?.alive)
  }

  #end(process: SimulatedProcess, isGraceful = false): void {
    if (!process.alive) return
    this.#simulation[isGraceful ? 'close' : 'kill'](process)
    this.#ended.push(process)
  }

  /** What the engine does besides running the replica: it checks for exits, marks commits, and looks for free directories. */
  #lookAround(): void {
    for (const process of this.#all) {
      const { machine } = process.replica.options.profile
      const isAwaited = ({ client }: SimulatedProcess): boolean =>
        process.replica.voters.all.some((voter) => voter.client === client)
      for (const other of this.#ended) {
        if (other.replica.options.profile.machine === machine && isAwaited(other))
          this.#simulation.prove(process, other)
      }
      if (this.#options.broken === 'refusalIsProof') {
        for (const other of this.#all) {
          if (other !== process && !process.replica.peers.has(other.name)) this.#simulation.prove(process, other)
        }
      }
      if (process.disk === undefined || process.paused || process.diskFailed) continue
      // Half of the schedules have no marks, like a store that has written little since it started.
      const isMarked = this.#options.seed % 4 >= 2 && process.replica.counts
      if (isMarked) process.disk.markCommitted(process.replica.table.lastApplied)
      this.#inherit(process, machine)
    }
  }

  /** Follows the steps of `Siblings`, with a delay and possibly a crash after each. */
  #inherit(process: SimulatedProcess, machine: string): void {
    const { replica } = process
    const simulation = this.#simulation
    if (!replica.status.needsVotes || this.#inheriting.has(process)) return
    const isFit = ({ disk, heir }: Directory): boolean => {
      const saved = disk.load()
      if (saved === undefined || (heir !== undefined && !replica.copy.ids.includes(heir))) return false
      return replica.lineage.compareCopy(saved) === 'same'
    }
    const directory = this.#freeDirectories(machine).find(isFit)
    const saved = directory?.disk.load()
    if (directory === undefined || saved === undefined) return

    const [ownId] = replica.copy.ids
    const { client, ids = [] } = replica.lineage.copyOf(saved) ?? {}
    const save = (next: () => void): void => replica.lineage.inherit(saved, next)
    const record = (next: () => void): void => replica.lineage.addCopyIds(ids, client, next)
    const retire = (next: () => void): void => {
      directory.heir = ownId
      next()
    }
    const { broken } = this.#options
    const steps =
      broken === 'retireFirst'
        ? [retire, record, save]
        : broken === 'recordFirst'
          ? [save, record, retire]
          : [save, retire, record]

    let isOver = false
    const finish = (): void => {
      if (!isOver && directory.holder === process) directory.holder = undefined
      if (!isOver) this.#inheriting.delete(process)
      isOver = true
    }
    const run = (index: number): void => {
      const step = steps[index]
      if (isOver || replica.copy.ids[0] !== ownId) return finish()
      if (step === undefined) {
        Object.assign(directory, { disk: new SimulatedDisk(), heir: undefined })
        this.#count('inherited')
        return finish()
      }
      step(() => {
        if (!this.#isHealing && this.#random.chance(0.15)) return simulation.at(0, () => this.#end(process))
        simulation.at(this.#random.below(30), () => simulation.handle(process, () => run(index + 1)))
      })
    }
    directory.holder = process
    this.#inheriting.add(process)
    simulation.handle(process, () => run(0))
    // A save is never confirmed if the disk fails, or the copy yields.
    simulation.at(1000, finish)
  }

  #write(process: SimulatedProcess): string {
    const key = `${process.client}/${process.request + 1}`
    const write = { key, bytes: Buffer.from('1'), ttl: undefined, stale: 0, expected: undefined }
    this.#simulation.submit(process, { kind: 'write', writes: [write] }, 'majority')
    this.#pending.set(key, key)
    return key
  }

  // Faults

  #fault(): void {
    const [random, simulation, all] = [this.#random, this.#simulation, this.#all]
    if (all.length === 0) return
    const { links } = simulation
    const process = (random.chance(0.4) && all.find(({ replica }) => replica.acceptsWrites)) || random.pick(all)
    const { name, replica } = process
    const kinds = [
      'kill',
      'kill',
      'close',
      'leave',
      'partition',
      'reset',
      'mute',
      'pause',
      'disk',
      'heal',
      'expire',
    ] as const
    if ((this.#options.splits || this.#options.broken !== undefined) && random.chance(0.25)) return this.#split(process)

    switch (random.pick(kinds)) {
      case 'kill':
        return this.#end(process)
      case 'close':
        return this.#end(process, true)
      case 'leave':
        simulation.handle(process, () => replica.resign())
        return simulation.at(random.below(1500), () => this.#end(process, true))
      case 'partition': {
        const side = all.filter((other) => other === process || random.chance(0.2))
        for (const a of side) for (const b of all) if (!side.includes(b)) links.block(a.name, b.name)
        return
      }
      case 'reset':
        for (const other of all) if (other !== process) links.reset(other.name, name, random.below(3000))
        return
      case 'mute':
        return links.mute(name, random.pick(all).name)
      case 'pause':
        simulation.pause(process)
        return simulation.at(random.below(8000), () => process.alive && process.paused && simulation.resume(process))
      case 'disk':
        if (process.disk === undefined || process.diskFailed || process.paused) return
        simulation.failDisk(process)
        return simulation.at(random.below(4000), () => simulation.repairDisk(process, random.chance(0.5)))
      case 'expire':
        return this.#expireLock(all.find(({ paused }) => paused) ?? process)
      case 'heal':
        links.unblockAll()
        return links.unmuteAll()
    }
  }

  /** A frozen process loses its directory. It notices before it does anything else, and moves to an empty one. */
  #expireLock(process: SimulatedProcess): void {
    const directory = this.#directories.find(({ disk }) => disk === process.disk)
    if (directory === undefined || !process.paused || process.diskFailed || this.#inheriting.has(process)) return
    this.#count('expired')
    directory.holder = undefined
    const { broken } = this.#options
    const next = this.#addDirectory(
      directory.machine,
      broken === 'keepIdAfterTakeover' ? directory.disk.clone() : undefined,
    )
    next.holder = process
    process.disk = next.disk
    if (broken === 'keepIdAfterTakeover') return

    process.saves = []
    process.diskFailed = true
    process.held.unshift({
      run: () => {
        this.#simulation.handle(process, (now) => {
          process.replica.lineage.loseCopy()
          process.replica.diskFailed(now)
        })
        this.#simulation.at(100, () => this.#simulation.repairDisk(process))
      },
    })
  }

  /** Does something that can lead to two histories. */
  #split(process: SimulatedProcess): void {
    const { broken, splits } = this.#options
    const directory = this.#directories.find(({ disk }) => disk === process.disk)
    const kind = splits ? this.#random.pick(['cloned', 'recover', 'recover', 'found']) : broken
    if (kind === 'cloned' && directory !== undefined) {
      this.#count('cloned')
      this.#addDirectory(`m${this.#random.below(this.#machines + 1)}`, directory.disk.clone())
    } else if (kind === 'rolledBack' && directory !== undefined) {
      if (directory.backup === undefined) directory.backup = directory.disk.clone()
      else {
        this.#end(process)
        directory.disk = directory.backup.clone()
      }
    } else if (kind === 'byeBeforeClose') {
      for (const other of this.#all) if (other !== process) this.#simulation.prove(other, process)
    } else if (kind === 'recover') this.#recover(process)
    else if (kind === 'found') {
      const name = `p${this.#started}`
      for (const other of this.#all) this.#simulation.links.block(name, other.name)
      this.#simulation.founding.reset()
      this.#start(`apart${name}`, true)
    }
  }

  /** As `tsunagi store recover` does when it is pointed at this process. */
  #recover(contact: SimulatedProcess): void {
    const reachable = this.#all.filter((it) => it === contact || contact.replica.peers.has(it.name))
    const isHealthy = ({ paused, diskFailed, replica }: SimulatedProcess): boolean =>
      !paused && !diskFailed && replica.lineage.split === undefined && replica.status.isLeaderlessFor(0)
    if (!reachable.every(isHealthy)) return

    const latest = reachable.reduce((a, b) =>
      b.replica.lineage.lastEntry.compare(a.replica.lineage.lastEntry) > 0 ? b : a,
    )
    this.#count('recovered')
    this.#simulation.handle(latest, (now) => latest.replica.lineage.recover(now))
  }

  // The end

  #heal(): void {
    const simulation = this.#simulation
    this.#isHealing = true
    simulation.links.unblockAll()
    simulation.links.unmuteAll()
    for (const process of this.#all) if (process.paused) simulation.resume(process)
    simulation.run(simulation.now + 4100)

    // One process for each machine must be enough, unless a crash has left a directory to an heir that is not running.
    for (const { machine } of [...this.#directories]) {
      const hasProcess = this.#directories.some(
        (it) => it.machine === machine && it.holder?.disk === it.disk && it.holder.alive,
      )
      if (!hasProcess) this.#start(machine, true)
    }
    if (this.#options.splits) {
      for (const { machine, heir, holder } of [...this.#directories])
        if (!holder?.alive && !heir) this.#start(machine, true)
    }
    if (this.#all.length === 0) return
    this.#runUntil(() => this.#isWritable)

    if (!this.#isWritable) {
      const isIntact = this.#durableShare === 1 && !this.#options.splits && this.#acknowledged.length > 0
      if (isIntact) this.#fail(`every directory is back, but ${this.#describe()}`)
      const contact = this.#all.find(
        ({ replica }) => replica.lineage.split === undefined && replica.loader === undefined,
      )
      if (contact !== undefined && !this.#all.some(({ replica }) => replica.acceptsWrites)) this.#recover(contact)
      this.#runUntil(() => this.#isWritable)
    }

    const hasLeader = this.#all.some(({ replica }) => replica.acceptsWrites)
    const active = this.#all.filter(({ replica }) => replica.loader !== undefined)
    if (!this.#options.splits && !(hasLeader && this.#isWritable)) this.#fail(`after a recovery, ${this.#describe()}`)
    const last = active.map((process) => this.#write(process))
    this.#runUntil(() => last.every((key) => !this.#pending.has(key)))
    if (this.#options.splits) return this.#checkNothingLost()

    for (const key of last) if (!this.#acknowledged.includes(key)) this.#fail(`${key} was not acknowledged in the end`)
    if (this.#report.recovered !== undefined) return
    const { table } = this.#all.reduce((a, b) => (b.replica.commitIndex > a.replica.commitIndex ? b : a)).replica
    for (const key of this.#acknowledged) if (table.read(key) === undefined) this.#fail(`${key} is lost`)
  }

  #runUntil(isMet: () => boolean): void {
    const simulation = this.#simulation
    for (const end = simulation.now + HEALING_MS; simulation.now < end && !isMet(); )
      simulation.run(simulation.now + 500)
  }

  get #isWritable(): boolean {
    const active = this.#all.filter(({ replica }) => replica.lineage.split === undefined)
    return active.every(
      ({ replica }) =>
        replica.status.ready && replica.loader !== undefined && replica.loader === active[0]?.replica.loader,
    )
  }

  #checkNothingLost(): void {
    const leaders = this.#all.filter(({ replica }) => replica.acceptsWrites && replica.status.isCurrent)
    if (leaders.length > 1) this.#fail(`connected nodes keep two histories: ${this.#describe()}`)
    // A node that has only just lost its leader gives no reason yet.
    const silent = new Set(this.#all)
    this.#runUntil(() => {
      for (const process of silent) if (process.replica.loader ?? process.replica.status.missing) silent.delete(process)
      return silent.size === 0
    })
    for (const { client } of silent) this.#fail(`${client} gives no reason`)
    for (const key of this.#acknowledged) {
      if (this.#directories.some(({ disk }) => disk.has(key))) continue
      if (!this.#exposed.get(key)) this.#fail(`${key} is on no disk`)
      this.#count('undone by a clone')
    }
  }

  #describe(): string {
    return this.#all
      .map(({ client, replica }) => `${client} is ${replica.status.role} (${replica.status.missing})`)
      .join('; ')
  }

  // Events

  applied({ client, replica }: SimulatedProcess, { operation, version }: LogEntry): void {
    if (operation.kind === 'configure' && replica.acceptsWrites) this.#count('configurations')
    for (const { key } of operation.kind === 'write' ? operation.writes : []) {
      if (!this.#exposed.has(key)) this.#exposed.set(key, this.#report.cloned !== undefined && !replica.voters.isSole)
    }
    // A replica has no store id yet while it reads its disk.
    if (this.#options.splits || replica.storeId === undefined) return

    const applied = this.#applied.get(replica.storeId) ?? new Map<number, Version>()
    this.#applied.set(replica.storeId, applied)
    const known = applied.get(version.sequence)
    if (known !== undefined && !known.equals(version))
      this.#fail(`${client} applies ${version}, and another node ${known}`)
    applied.set(version.sequence, version)
    if (toFencingToken(version) <= toFencingToken(replica.table.lastApplied))
      this.#fail(`the token of ${version} is too low`)
  }

  leader({ client, name, replica }: SimulatedProcess, leader: string | undefined): void {
    if (leader !== name || !replica.acceptsWrites) return
    this.#count('leaders')
    for (const [index, version] of this.#applied.get(replica.storeId) ?? []) {
      const isEarlier = version.compare(replica.log.last) < 0
      const has = replica.table.vector.covers(version) || version.equals(replica.log.at(index))
      if (isEarlier && !has) this.#fail(`the new leader ${client} lacks ${version}`)
    }
  }

  settled({ client, replica }: SimulatedProcess, request: number, _outcome: Outcome): void {
    const key = `${client}/${request}`
    this.#pending.delete(key)
    this.#acknowledged.push(key)
    this.#count('acknowledged')
    if (replica.voters.isSole && replica.voters.all.length > 1) this.#count('acknowledged by a survivor')
  }

  refused({ client }: SimulatedProcess, request: number): void {
    this.#pending.delete(`${client}/${request}`)
  }

  yielded({ client }: SimulatedProcess): void {
    this.#count('yielded')
    if (!this.#options.splits && this.#report.recovered === undefined) this.#fail(`${client} has met another history`)
  }

  split(process: SimulatedProcess): void {
    this.#count('split')
    if (!this.#options.splits && this.#report.recovered === undefined) this.#fail(`${process.client} is split`)
  }

  change(): void {}
  lease(): void {}
  leaseLost(): void {}
  delivered(): void {}
  sent(): void {}
  down(): void {}
}
