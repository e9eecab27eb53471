import { VoterReplica } from '../../../../src/engines/embedded/replication/raft/voter-replica.ts'
import type { Random } from '../../../support/random.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

export interface FaultOptions {
  readonly simulation: StoreSimulation
  readonly random: Random
  readonly names: readonly string[]
  readonly members: readonly string[] | undefined
  readonly durable: boolean
  /** Uses only the basic faults. Pinned seeds set this, so that a new kind of fault does not change their schedules. */
  readonly basicFaults?: boolean | undefined
}

/** Do not change this list: see {@link FaultOptions.basicFaults}. A repeated kind is more likely. */
const BASIC_FAULTS = [
  'kill',
  'kill',
  'kill-loader',
  'pause',
  'partition',
  'partition',
  'regroup',
  'regroup',
  'heal',
  'flap',
  'close',
  'disk',
  'all',
  'kill-voter',
  'old-loader',
  'late',
  'late',
  'replace',
  'clock',
] as const
const ALL_FAULTS = [
  ...BASIC_FAULTS,
  'reset',
  'one-way',
  'bridge',
  'pause-several',
  'clocks',
  'change-members',
  'restart-all',
] as const

/** Nodes for a schedule of roles or services. With `voters`, some or all of them are members. */
export function randomCluster(random: Random, voters: boolean) {
  const count = voters ? 3 + random.below(3) : 2 + random.below(4)
  const names = Array.from({ length: count }, (_, i) => `n${i}`)
  const members = voters ? names.slice(0, random.pick([3, 3, count])) : undefined
  const durable = random.chance(0.3)
  return { names, members, durable, loader: undefined, logEntries: random.pick([20, 1000]), latency: 50 }
}

/**
 * Causes random faults in a simulation: kills, pauses, partitions, connection resets, late messages, replaced machines,
 * member changes, clock jumps, and restarts with and without the contents of the disks. A majority of the members
 * always keeps its state, because a store cannot survive more.
 */
export class ScheduleFaults {
  /** The number of faults of each kind. */
  readonly counts: Record<string, number> = {}
  readonly #simulation: StoreSimulation
  readonly #random: Random
  /** The nodes that run after the faults. */
  readonly #names: string[]
  readonly #kinds: readonly (typeof ALL_FAULTS)[number][]
  /** The members at the start. */
  readonly #members: readonly string[] | undefined
  readonly #durable: boolean
  /** Members that have lost their state and not recovered it yet. */
  readonly #lost = new Set<string>()
  /** Whether to kill the next voter as soon as its vote has arrived. */
  #killsNextVoter = false
  #until = 0

  constructor({ simulation, random, names, members, durable, basicFaults }: FaultOptions) {
    this.#kinds = basicFaults ? BASIC_FAULTS : ALL_FAULTS
    this.#simulation = simulation
    this.#random = random
    this.#names = [...names]
    this.#members = members
    this.#durable = durable
  }

  /** Causes faults until this time. */
  start(until: number): void {
    const random = this.#random
    const simulation = this.#simulation
    this.#until = until

    const next = (): void => {
      if (simulation.now >= until) return
      this.#fault()
      simulation.at(200 + random.next() ** 2 * 8000, next)
    }
    simulation.at(random.below(3000), next)

    // A loader that is blocked for part of each second triggers a handover.
    const loader = [...simulation.processes.values()].find(({ replica }) => replica.acceptsWrites)
    if (loader !== undefined && random.chance(0.3)) this.#keepBusy(loader, 150 + random.below(300))
  }

  #fault(): void {
    const random = this.#random
    const simulation = this.#simulation
    const processes = [...simulation.processes.values()]
    const names = processes.map(({ name }) => name)
    const kind = random.pick(this.#kinds)
    const loader = processes.find(({ replica }) => replica.acceptsWrites)
    const anyone = (): SimulatedProcess | undefined => (processes.length === 0 ? undefined : random.pick(processes))
    const count = (): void => {
      this.counts[kind] = (this.counts[kind] ?? 0) + 1
    }

    switch (kind) {
      case 'reset': {
        // Only one side sees its connections close.
        const victim = random.chance(0.7) ? loader : anyone()
        if (victim === undefined) return
        count()
        const isUnaware = random.chance(0.7)
        for (const other of random.chance(0.7) ? names : [random.pick(names)]) {
          const [aware, unaware] = isUnaware ? [other, victim.name] : [victim.name, other]
          simulation.links.reset(aware, unaware, 500 + random.below(8000))
        }
        return
      }
      case 'one-way': {
        // One group hears the other, but is not heard.
        count()
        const unheard = names.filter(() => random.chance(0.5))
        for (const from of unheard) for (const to of names) if (!unheard.includes(to)) simulation.links.mute(from, to)
        return simulation.at(1000 + random.below(12_000), () => simulation.links.unmuteAll())
      }
      case 'bridge': {
        // Two groups cannot reach each other, but one node reaches both.
        if (names.length < 3) return
        count()
        const bridge = random.pick(names)
        const left = names.filter((name) => name !== bridge)
        const right = left.splice(1 + random.below(left.length - 1))
        for (const a of left) for (const b of right) simulation.links.block(a, b)
        return simulation.at(1000 + random.below(12_000), () => simulation.links.unblockAll())
      }
      case 'pause-several': {
        count()
        const sharedMs = 500 + random.below(10_000)
        for (const process of processes) {
          if (!process.paused && random.chance(0.7)) this.#pause(process, sharedMs + random.below(1500))
        }
        return
      }
      case 'clocks':
        count()
        for (const process of processes) simulation.setClock(process, random.below(120_000) - 60_000)
        return
      case 'change-members':
        if (this.#changeMembers()) count()
        return
      case 'restart-all':
        // Unlike `all`, this includes stores without members, and graceful shutdowns.
        if (!this.#durable || !random.chance(0.5)) return
        count()
        for (const process of processes) this.#end(process, random.chance(0.5), false, 300 + random.below(3000))
        return
      case 'kill':
      case 'kill-loader':
      case 'close': {
        const victim = kind === 'kill-loader' ? loader : anyone()
        if (victim === undefined) return
        const losesDisk = random.chance(0.4)
        if (!this.#canLose(victim.name, losesDisk)) return
        count()
        this.#end(victim, kind === 'close', losesDisk)
        return
      }
      case 'all': {
        // All nodes at the same time. Their disks keep their contents.
        if (!this.#durable || !random.chance(0.2)) return
        if (this.#members === undefined) return
        count()
        for (const process of processes) if (this.#canLose(process.name, false)) this.#end(process, false, false)
        return
      }
      case 'kill-voter': {
        // Pausing the loader causes an election. It wakes up again soon after that.
        if (this.#members === undefined || loader === undefined || loader.paused) return
        count()
        this.#killsNextVoter = true
        return this.#pause(loader, 5000 + random.below(4000))
      }
      case 'old-loader': {
        // The others elect a new loader. Before the old one notices, one of the voters restarts without its state, and
        // connects only to the old loader.
        const voters = processes.filter(({ name }) => this.#members?.includes(name) && name !== loader?.name)
        if (loader === undefined || voters.length < 2) return

        const victim = random.pick(voters)
        count()
        for (const name of names) if (name !== loader.name) simulation.links.block(loader.name, name)

        simulation.at(800 + random.below(2500), () => {
          if (!victim.alive || !this.#canLose(victim.name, true)) return
          for (const name of names)
            if (name !== loader.name && name !== victim.name) simulation.links.block(victim.name, name)
          this.#end(victim, false, true, 20 + random.below(300))
          simulation.links.unblock(loader.name, victim.name)
        })

        simulation.at(6000 + random.below(6000), () => simulation.links.unblockAll())
        return
      }
      case 'pause': {
        const process = anyone()
        if (process === undefined || process.paused) return
        count()
        return this.#pause(process, 500 + random.next() ** 2 * 12_000)
      }
      case 'partition': {
        count()
        const side = new Set(names.filter(() => random.chance(0.5)))
        const oneWay = random.chance(0.3) ? random.pick(this.#names) : undefined
        for (const a of this.#names) {
          for (const b of this.#names) {
            if (a < b && (oneWay === undefined ? side.has(a) !== side.has(b) : a === oneWay))
              simulation.links.block(a, b)
          }
        }

        simulation.at(1000 + random.next() * 12_000, () => simulation.links.unblockAll())
        return
      }
      case 'regroup': {
        // Up to three groups of nodes, which change several times. In a store without members, each group has a loader.
        count()
        const regroup = (times: number): void => {
          if (simulation.now >= this.#until) return
          const side = new Map(this.#names.map((name) => [name, random.below(3)]))
          for (const a of this.#names) {
            for (const b of this.#names) {
              if (a >= b) continue
              if (side.get(a) === side.get(b)) simulation.links.unblock(a, b)
              else simulation.links.block(a, b)
            }
          }

          simulation.at(1000 + random.next() * 6000, () =>
            times > 1 ? regroup(times - 1) : simulation.links.unblockAll(),
          )
        }
        return regroup(2 + random.below(4))
      }
      case 'heal':
        count()
        return simulation.links.unblockAll()
      case 'late': {
        // Messages wait in one or both directions, as they do when packets are lost or a receiver is busy.
        if (names.length < 2) return

        count()
        const name = random.pick(names)
        const [sends, receives] = random.pick([
          [true, true],
          [true, false],
          [false, true],
        ] as const)

        for (const other of random.chance(0.5) ? names : [random.pick(names)]) {
          if (sends) simulation.links.mute(name, other)
          if (receives) simulation.links.mute(other, name)
        }

        simulation.at(500 + random.next() * 12_000, () => simulation.links.unmuteAll())
        return
      }
      case 'replace': {
        // A new machine, with a new name and an empty disk, takes the place of another one.
        const victim = anyone()
        if (victim === undefined) return
        if (this.#members?.includes(victim.name)) return this.#replaceTwice(victim, this.#members)
        if (simulation.members?.includes(victim.name)) return
        if (this.#members === undefined && simulation.options.loader?.includes(victim.name)) return

        count()
        simulation.kill(victim)
        simulation.loseDisk(victim.name)

        const name = `${victim.name}'`
        this.#names[this.#names.indexOf(victim.name)] = name
        simulation.at(300 + random.below(3000), () => this.#startIfEnded(name))
        return
      }
      case 'clock': {
        const process = anyone()
        if (process === undefined) return
        count()
        return simulation.setClock(process, random.pick([-3_600_000, -30_000, 2000, 3_600_000]))
      }
      case 'flap': {
        if (names.length < 2) return
        count()
        return simulation.links.flap(random.pick(names), random.pick(names))
      }
      case 'disk': {
        const victim = anyone()
        if (victim === undefined || !this.#durable || victim.diskFailed || victim.paused) return

        count()
        simulation.failDisk(victim)
        const isRepaired = random.chance(0.5)
        simulation.at(2000 + random.below(8000), () => {
          if (!victim.alive) return
          if (isRepaired) simulation.repairDisk(victim)
          else this.#end(victim, false, false)
        })
      }
    }
  }

  /**
   * Adds or removes a member with a rolling restart, while other faults continue. Lists may differ by only one name, so a
   * schedule has at most one change. Returns whether it has begun.
   */
  #changeMembers(): boolean {
    const simulation = this.#simulation
    const members = this.#members
    if (members === undefined || members !== simulation.members || members.length < 3) return false

    const changed = this.#random.pick(this.#names)
    const isAdded = !members.includes(changed)
    this.#forgetRecovered()
    if (this.#lost.size > 0 || simulation.options.loader?.includes(changed)) return false
    if (!isAdded && members.length === 3) return false

    const others = members.filter((name) => name !== changed)
    simulation.members = isAdded ? [...others, changed] : others
    if (isAdded) this.#lost.add(changed)
    this.#restartInTurn(isAdded ? [changed, ...others] : [...others, changed])
    return true
  }

  /** Continues after the faults have ended, because nodes that disagree about the members are not a healed cluster. */
  #restartInTurn(names: readonly string[]): void {
    const simulation = this.#simulation
    const [name, ...rest] = names
    if (name === undefined) return

    const process = simulation.processes.get(name)
    const canRestart = this.#canLose(name, false)
    if (process !== undefined && canRestart) this.#end(process, true, false, 300)
    simulation.at(2000, () => this.#restartInTurn(canRestart ? rest : names))
  }

  /** Replaces a member's machine twice. Only one member hears of the first replacement, and misses the second. */
  #replaceTwice(victim: SimulatedProcess, members: readonly string[]): void {
    const simulation = this.#simulation
    const { links } = simulation
    const { name } = victim
    if (!this.#canLose(name, true)) return

    this.counts.replace = (this.counts.replace ?? 0) + 1
    const witness = this.#random.pick(members.filter((member) => member !== name))
    const others = this.#names.filter((other) => other !== name && other !== witness)
    for (const other of others) links.block(name, other)
    this.#end(victim, false, true, 50)

    simulation.at(1500, () => {
      const replacement = simulation.processes.get(name)
      if (simulation.now >= this.#until || replacement === undefined || !this.#canLose(name, true)) return
      this.#end(replacement, false, true, 50)
      for (const other of others) links.unblock(name, other)
      for (const other of [name, ...others]) links.block(witness, other)
    })
    simulation.at(8000, () => links.unblockAll())
  }

  #keepBusy(process: SimulatedProcess, time: number): void {
    const simulation = this.#simulation
    if (!process.alive || simulation.now >= this.#until) return
    if (!process.paused) this.#pause(process, time)
    simulation.at(1000, () => this.#keepBusy(process, time))
  }

  #pause(process: SimulatedProcess, time: number): void {
    this.#simulation.pause(process)
    this.#simulation.at(time, () => {
      if (process.alive) this.#simulation.resume(process)
    })
  }

  /** Whether a majority of the members keeps its state if this node is killed. */
  #canLose(name: string, losesDisk: boolean): boolean {
    if (!this.#isMember(name) || (this.#durable && !losesDisk)) return true
    this.#forgetRecovered()
    const isLost = (member: string): boolean => member === name || this.#lost.has(member)
    return [this.#members, this.#simulation.members].every((list = []) => list.filter(isLost).length < list.length / 2)
  }

  /** Whether a node is a member before or after a change. */
  #isMember(name: string): boolean {
    return [this.#members, this.#simulation.members].some((members) => members?.includes(name))
  }

  #forgetRecovered(): void {
    for (const lost of this.#lost) {
      const replica = this.#simulation.processes.get(lost)?.replica
      if (replica instanceof VoterReplica && replica.recovered) this.#lost.delete(lost)
    }
  }

  /** A vote has arrived. If its voter is to be killed, it restarts soon after. */
  voted(name: string): void {
    if (!this.#killsNextVoter) return
    this.#killsNextVoter = false
    const losesDisk = this.#random.chance(0.5)
    const voter = this.#simulation.processes.get(name)
    if (voter === undefined || voter.paused || !this.#canLose(name, losesDisk)) return
    this.#simulation.at(0, () => {
      if (voter.alive) this.#end(voter, false, losesDisk, 20 + this.#random.below(300))
    })
  }

  /** Stops a process, and restarts its node after a delay. @param closes whether the store is closed first */
  #end(process: SimulatedProcess, closes: boolean, losesDisk: boolean, downtime = this.#randomDowntime()): void {
    const simulation = this.#simulation
    const { name } = process
    if (closes) simulation.close(process)
    else simulation.kill(process)
    if (!this.#durable || losesDisk) {
      simulation.loseDisk(name)
      if (this.#isMember(name)) this.#lost.add(name)
    }
    simulation.at(downtime, () => this.#startIfEnded(name))
  }

  #startIfEnded(name: string): void {
    if (!this.#simulation.processes.has(name)) this.#simulation.start(name)
  }

  #randomDowntime(): number {
    return 300 + this.#random.next() ** 2 * 15_000
  }

  /** Ends all faults, and starts all nodes. */
  heal(): void {
    const simulation = this.#simulation
    simulation.links.unblockAll()
    simulation.links.unmuteAll()
    for (const process of [...simulation.processes.values()]) {
      if (process.paused) simulation.resume(process)
      if (process.diskFailed) simulation.kill(process)
    }
    simulation.at(500, () => {
      for (const name of this.#names) this.#startIfEnded(name)
    })
  }
}
