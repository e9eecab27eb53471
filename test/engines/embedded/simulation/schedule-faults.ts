import type { VoterInfo } from '../../../../src/engines/embedded/replication/log/configuration.ts'
import type { Random } from '../../../support/random.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

/** A repeated kind is more likely. */
const FAULTS = [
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
  'kill-voter',
  'old-loader',
  'late',
  'late',
  'replace',
  'clock',
  'reset',
  'one-way',
  'bridge',
  'pause-several',
  'clocks',
  'change-members',
  'restart-all',
] as const

/** Nodes for a schedule of roles or services. With `hasMembers`, some or all of them are members. */
export function randomCluster(random: Random, hasMembers: boolean) {
  const count = hasMembers ? 3 + random.below(3) : 2 + random.below(4)
  const names = Array.from({ length: count }, (_, i) => `n${i}`)
  const members = hasMembers ? names.slice(0, random.pick([3, 3, count])) : undefined
  const durable = random.chance(0.3)
  return { names, members, durable, loader: undefined, logEntries: random.pick([20, 1000]), latency: 50 }
}

/**
 * Causes random faults in a simulation: kills, pauses, partitions, connection resets, late messages, replaced machines,
 * member changes, clock jumps, and restarts with and without the contents of the disks. A quorum of the voters
 * always keeps its state, because a store cannot survive more. `voter-checker.ts` goes beyond that.
 */
export class ScheduleFaults {
  /** The number of faults of each kind. */
  readonly counts: Record<string, number> = {}
  readonly #simulation: StoreSimulation
  readonly #random: Random
  /** The nodes that run after the faults. */
  readonly #names: string[]
  /** The processes that these faults have ended. */
  readonly #ended: SimulatedProcess[] = []
  /** The ones whose state is gone. */
  readonly #lost = new Set<SimulatedProcess>()
  /** Whether to kill the next voter as soon as its vote has arrived. */
  #killsNextVoter = false
  #hasChangedMembers = false
  #until = 0

  constructor(simulation: StoreSimulation, random: Random) {
    this.#simulation = simulation
    this.#random = random
    this.#names = [...simulation.options.names]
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
    const loader = this.#running.find(({ replica }) => replica.acceptsWrites)
    if (loader !== undefined && random.chance(0.3)) this.#keepBusy(loader, 150 + random.below(300))
  }

  #fault(): void {
    const random = this.#random
    const simulation = this.#simulation
    const processes = this.#running
    const names = processes.map(({ name }) => name)
    const kind = random.pick(FAULTS)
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
        if (!simulation.options.durable || !random.chance(0.5)) return
        count()
        for (const process of processes) this.#end(process, random.chance(0.5), false, 300 + random.below(3000))
        return
      case 'kill':
      case 'kill-loader':
      case 'close': {
        const victim = kind === 'kill-loader' ? loader : anyone()
        if (victim === undefined) return
        const losesDisk = random.chance(0.4)
        if (!this.#canLose(victim, losesDisk)) return
        count()
        this.#end(victim, kind === 'close', losesDisk)
        return
      }
      case 'kill-voter': {
        // Pausing the loader causes an election. It wakes up again soon after that.
        if (loader === undefined || loader.paused) return
        count()
        this.#killsNextVoter = true
        return this.#pause(loader, 5000 + random.below(4000))
      }
      case 'old-loader': {
        // The others elect a new loader. Before the old one notices, one of the voters restarts without its state, and
        // connects only to the old loader.
        const voters = processes.filter((process) => process.replica.hasVote && process !== loader)
        if (loader === undefined || voters.length < 2) return

        const victim = random.pick(voters)
        count()
        for (const name of names) if (name !== loader.name) simulation.links.block(loader.name, name)

        simulation.at(800 + random.below(2500), () => {
          if (!victim.alive || !this.#canLose(victim, true)) return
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
        // Up to three groups of nodes, which change several times.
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
        if (victim === undefined || !this.#canLose(victim, true)) return
        if ([...(simulation.members ?? []), ...(simulation.options.loader ?? [])].includes(victim.name)) return
        if (victim.replica.voters.configuration?.isFixed && this.#hasChangedMembers) return

        count()
        this.#stop(victim, false, true)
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
        if (victim === undefined || !simulation.options.durable || victim.diskFailed || victim.paused) return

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

  /** Changes the list of members with a rolling restart, while other faults continue. Returns whether it has begun. */
  #changeMembers(): boolean {
    const simulation = this.#simulation
    const { durable, loader = [] } = simulation.options
    // In memory, removed members that restart before the leader does would use up the quorum that its restart needs.
    const kept = durable ? loader : (simulation.members ?? [])
    const members = this.#names.filter((name) => kept.includes(name) || this.#random.chance(0.7))
    if (this.#hasChangedMembers || (simulation.members?.length ?? 0) < 3 || members.length < 3) return false

    this.#hasChangedMembers = true
    simulation.members = members
    this.#restartOutdated()
    return true
  }

  /** Continues after the faults have ended, because nodes that disagree about the members are not a healed cluster. */
  #restartOutdated(): void {
    const simulation = this.#simulation
    const outdated = this.#running.filter(({ replica }) => replica.options.members !== simulation.members)
    if (outdated.length === 0) return

    const process = outdated.find((each) => this.#canLose(each, false))
    if (process !== undefined) this.#end(process, true, false, 300)
    simulation.at(2000, () => this.#restartOutdated())
  }

  get #running(): SimulatedProcess[] {
    return [...this.#simulation.processes.values()]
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

  /** Whether every set of voters that is or may become current keeps a quorum if this process is killed. */
  #canLose(victim: SimulatedProcess, losesDisk: boolean): boolean {
    const { durable } = this.#simulation.options
    if (durable && !losesDisk) return true

    // A leader that has not noticed a loss could still promote that node.
    const lost = [...this.#lost]
    const isKnown = ({ client, name }: SimulatedProcess): boolean =>
      this.#running.some(({ replica }) => replica.peers.get(name)?.client === client)
    if (lost.some(isKnown)) return false
    // It could also adopt a longer list of members, in which the victim is one of too few that have the data.
    const isAdding = ({ replica: { leading, options, voters } }: SimulatedProcess): boolean =>
      leading !== undefined &&
      options.members?.some((name) => !voters.configuration?.sets.flat().some((it) => it.name === name)) === true
    if (this.#running.some(isAdding)) return false

    const ids = new Set(['', ...[victim, ...lost].flatMap(({ replica }) => replica.copy.ids)])
    const survives = (set: readonly VoterInfo[], _index: number, sets: readonly unknown[]): boolean => {
      const left = set.filter(({ copy }) => !ids.has(copy)).length
      // The pair rule helps only the survivor itself. It must not restart, or need the vote of a node with a longer log.
      return 2 * left > set.length || (!durable && sets.length === 1 && set.length === 2 && left === 1)
    }
    const replicas = [...this.#running, ...this.#ended].map(({ replica }) => replica)
    const { table } = replicas.reduce((a, b) => (b.commitIndex > a.commitIndex ? b : a))
    const current = replicas.filter(({ log }) => log.last.compare(table.lastApplied) >= 0)
    const configurations = [table.configuration, ...current.map(({ voters }) => voters.configuration)]
    return configurations.every((configuration) => configuration?.sets.every(survives))
  }

  /** A vote has arrived. If its voter is to be killed, it restarts soon after. */
  voted(name: string): void {
    if (!this.#killsNextVoter) return
    this.#killsNextVoter = false
    const losesDisk = this.#random.chance(0.5)
    const voter = this.#simulation.processes.get(name)
    if (voter === undefined || voter.paused) return
    this.#simulation.at(0, () => {
      if (voter.alive && this.#canLose(voter, losesDisk))
        this.#end(voter, false, losesDisk, 20 + this.#random.below(300))
    })
  }

  /** Stops a process, and restarts its node after a delay. @param closes whether the store is closed first */
  #end(process: SimulatedProcess, closes: boolean, losesDisk: boolean, downtime = this.#randomDowntime()): void {
    this.#stop(process, closes, losesDisk)
    this.#simulation.at(downtime, () => this.#startIfEnded(process.name))
  }

  #stop(process: SimulatedProcess, closes: boolean, losesDisk: boolean): void {
    const simulation = this.#simulation
    if (closes) simulation.close(process)
    else simulation.kill(process)
    this.#ended.push(process)
    if (!simulation.options.durable || losesDisk) {
      simulation.loseDisk(process.name)
      this.#lost.add(process)
    }

    // Without a proof, the other of a pair would wait for a process that cannot return.
    if (this.#lost.has(process) || this.#random.chance(0.3)) {
      simulation.at(this.#random.next() ** 2 * 15_000, () => {
        for (const other of this.#running) simulation.prove(other, process)
      })
    }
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
    for (const process of this.#running) {
      if (process.paused) simulation.resume(process)
      if (process.diskFailed) this.#stop(process, false, false)
    }
    simulation.at(500, () => {
      for (const name of this.#names) this.#startIfEnded(name)
    })
  }
}
