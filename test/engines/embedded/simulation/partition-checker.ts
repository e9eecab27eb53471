import type { TableConflict } from '../../../../src/engines/embedded/replication/log/table.ts'
import { decode, encode, type Term } from '../../../../src/erlang/term/index.ts'
import { CREATED, HEAD, SET_ASIDE_PREFIX, statePrefix } from '../../../../src/store/engine/service-keys.ts'
import { Random } from '../../../support/random.ts'
import type { Mutation, SimulatedProcess, SimulationObserver } from './simulated-process.ts'
import { ScheduleError } from './store-checker.ts'
import { StoreSimulation } from './store-simulation.ts'

const SERVICE = statePrefix('x')
/** With enough keys, the larger side writes some for the first time while the network heals. */
const PLAIN_KEYS = Array.from({ length: 60 }, (_, i) => `key${i}`)
const SERVICE_KEYS = Array.from({ length: 20 }, (_, i) => `${SERVICE}key${i}`)
const SETTLE_MS = 20_000

interface PendingWrite {
  readonly key: string
  /** Undefined for a deletion. */
  readonly value: number | undefined
  readonly isLarger: boolean
}

/**
 * Splits a store without members into two unequal sides, which both write and delete plain keys and the keys of a
 * service. Nodes of the larger side may crash or restart, and the network heals at once or link by link. Silent
 * connections resume later than new ones, so empty nodes may meet both sides first. Checks that what the larger side
 * has acknowledged survives, and that the smaller side's writes are kept, reported or set aside.
 * Returns the number of keys that both sides have changed.
 *
 * @throws ScheduleError
 */
export function checkPartition(seed: number, mutation?: Mutation): number {
  return new Partition(seed, mutation).run()
}

class Partition implements SimulationObserver {
  readonly #random: Random
  readonly #simulation: StoreSimulation
  readonly #smaller: readonly string[]
  readonly #larger: readonly string[]
  /** By client and request. */
  readonly #pending = new Map<string, PendingWrite>()
  /** The last write to each key that each side has acknowledged. */
  readonly #byLarger = new Map<string, number | undefined>()
  readonly #bySmaller = new Map<string, number | undefined>()
  readonly #reported = new Set<string>()
  /** The connections between the sides are still open, but deliver nothing. */
  #isSilent = false
  #isHealing = false
  /** The sides no longer exist, so later acknowledgments belong to neither. */
  #isOver = false
  #writes = 0

  constructor(seed: number, mutation: Mutation | undefined) {
    const random = new Random(seed ^ 0x1f83d9ab)
    const names = Array.from({ length: random.pick([3, 3, 4, 5, 5, 7]) }, (_, i) => `n${i}`)
    this.#random = random
    this.#smaller = names.slice(0, 1 + random.below(Math.floor((names.length - 1) / 2)))
    this.#larger = names.slice(this.#smaller.length)

    const store = { members: undefined, loader: undefined, durable: random.chance(0.5), compares: random.chance(0.5) }
    const latency = random.pick([2, 50])
    this.#simulation = new StoreSimulation({ ...store, mutation, seed, names, latency, logEntries: 1000 }, this)
  }

  run(): number {
    const [random, simulation] = [this.#random, this.#simulation]
    for (const name of simulation.options.names) simulation.start(name)
    this.#wait(SETTLE_MS)
    const keys = random.chance(0.8) ? [...PLAIN_KEYS, ...SERVICE_KEYS] : PLAIN_KEYS
    for (const key of keys) this.#submit(this.#running(this.#larger)[0] as SimulatedProcess, key, 0, 'before')
    this.#wait(2000)

    const repairs = this.#split()
    this.#work(random.pick([8000, 12_000, 30_000]), [this.#smaller, this.#larger])
    if (random.chance(0.3)) this.#faultLargerSide()
    if (this.#isSilent && random.chance(0.5)) this.#startNewcomers()

    // The larger side goes on working until its loader steps down.
    const loader = this.#running(this.#larger).find(({ replica }) => replica.acceptsWrites)
    const gapMs = random.pick([0, 300, 4000])
    this.#isHealing = true
    while (repairs.length > 0) {
      repairs.splice(random.below(repairs.length), 1)[0]?.()
      this.#work(random.next() * gapMs, [this.#larger], loader)
    }
    this.#isOver = true
    this.#wait(SETTLE_MS)

    for (const process of simulation.processes.values()) this.#check(process)
    return [...this.#bySmaller.keys()].filter((key) => this.#byLarger.has(key)).length
  }

  /** Resets or silences the links between the sides, and returns a function for each that repairs it. */
  #split(): (() => void)[] {
    const { links } = this.#simulation
    this.#isSilent = this.#random.chance(0.5)
    const cut = (a: string, b: string): (() => void) => {
      if (this.#isSilent) {
        links.mute(a, b)
        links.mute(b, a)
      } else links.block(a, b)

      return () => {
        links.unmute(a, b)
        links.unmute(b, a)
        links.unblock(a, b)
      }
    }
    return this.#smaller.flatMap((a) => this.#larger.map((b) => cut(a, b)))
  }

  /** Kills the loader for good, or restarts all nodes from their disks, after which they may forget deletions. */
  #faultLargerSide(): void {
    const simulation = this.#simulation
    this.#wait(2000)
    const restarts = simulation.options.durable && this.#random.chance(0.5)
    for (const process of this.#running(this.#larger)) {
      if (restarts || process.replica.acceptsWrites) simulation.kill(process)
    }
    if (restarts) {
      this.#isSilent = false
      for (const name of this.#larger) simulation.start(name)
      for (const key of PLAIN_KEYS.filter((it) => this.#byLarger.has(it) && this.#byLarger.get(it) === undefined)) {
        this.#byLarger.delete(key)
        this.#bySmaller.delete(key)
      }
    }
    this.#wait(10_000)
  }

  /** The network is back, but the old connections wait for TCP's next retransmission. */
  #startNewcomers(): void {
    for (let count = 1 + this.#random.below(3); count > 0; count--) {
      this.#simulation.start(`new${count}`)
      this.#work(this.#random.below(5000), [this.#smaller, this.#larger])
    }
  }

  #work(durationMs: number, sides: readonly (readonly string[])[], loader?: SimulatedProcess): void {
    for (const end = this.#simulation.now + durationMs; this.#simulation.now < end; this.#wait(1)) {
      this.#isOver ||= loader?.replica.acceptsWrites === false
      if (!this.#isOver && this.#random.chance(0.01)) this.#write(this.#random.pick(sides))
    }
  }

  #write(side: readonly string[]): void {
    const random = this.#random
    const key = random.pick(random.chance(0.3) ? SERVICE_KEYS : PLAIN_KEYS)
    const isLarger = side === this.#larger
    if ([...this.#pending.values()].some((it) => it.key === key && it.isLarger === isLarger)) return

    const process = random.pick(this.#running(side))
    const value = process.replica.table.read(key) !== undefined && random.chance(0.3) ? undefined : ++this.#writes
    const request = this.#submit(process, key, value, side.join())
    this.#pending.set(`${process.client}/${request}`, { key, value, isLarger })
  }

  /** Writes a service's key as its instance would, together with its head. */
  #submit(process: SimulatedProcess, key: string, value: number | undefined, instance: string): number {
    const values = new Map<string, Term>([[key, value]])
    if (key.startsWith(SERVICE)) {
      values.set(SERVICE + HEAD, [1, ++this.#writes, instance])
      if (process.replica.table.read(SERVICE + CREATED) === undefined) values.set(SERVICE + CREATED, this.#writes)
    }
    const writes = Array.from(values, ([key, value]) => {
      return {
        key,
        bytes: value === undefined ? undefined : encode(value),
        ttl: undefined,
        stale: 0,
        expected: undefined,
      }
    })
    return this.#simulation.submit(process, { kind: 'write', writes }, 'majority')
  }

  #check({ name, replica: { table } }: SimulatedProcess): void {
    const fail = (key: string, what: string): never => {
      throw new ScheduleError(
        this.#simulation.options.seed,
        `${name} has ${read(key)} for ${JSON.stringify(key)}, ${what}`,
      )
    }
    const read = (key: string): Term => {
      const entry = table.read(key)
      return entry && decode(entry.bytes)
    }
    const unknown = [...this.#pending.values()]

    for (const [key, value] of this.#byLarger) {
      const isOverwritten = unknown.some((it) => it.key === key && it.value === read(key))
      if (read(key) !== value && !isOverwritten) fail(key, `but the larger side has acknowledged ${value}`)
    }

    const isSetAside = [...table.entries()].some(([key]) => key.startsWith(SET_ASIDE_PREFIX))
    for (const [key, value] of this.#bySmaller) {
      if (value === undefined || read(key) === value || unknown.some((it) => it.key === key)) continue
      const isExcused = key.startsWith(SERVICE) ? isSetAside : this.#byLarger.has(key) && this.#reported.has(key)
      if (!isExcused) fail(key, `and the smaller side's ${value} is lost silently`)
    }
  }

  #running(side: readonly string[]): SimulatedProcess[] {
    return side.flatMap((name) => this.#simulation.processes.get(name) ?? [])
  }

  #wait(durationMs: number): void {
    this.#simulation.run(this.#simulation.now + durationMs)
  }

  settled({ client }: SimulatedProcess, request: number): void {
    const write = this.#pending.get(`${client}/${request}`)
    if (write === undefined || this.#isOver || (this.#isHealing && !write.isLarger)) return
    this.#pending.delete(`${client}/${request}`)
    const acknowledged = write.isLarger ? this.#byLarger : this.#bySmaller
    acknowledged.set(write.key, write.value)
    // The merge may be over, in which case this is no conflict.
    if (this.#isHealing) this.#bySmaller.delete(write.key)
  }

  conflict(_process: SimulatedProcess, { key }: TableConflict): void {
    this.#reported.add(key)
  }

  applied(): void {}
  change(): void {}
  refused(): void {}
  lease(): void {}
  leaseLost(): void {}
  delivered(): void {}
  sent(): void {}
  down(): void {}
}
