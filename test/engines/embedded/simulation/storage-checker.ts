import { setImmediate } from 'node:timers/promises'
import type { ActorRecord } from '../../../../src/actors/records/record.ts'
import { parseRecord } from '../../../../src/actors/records/record-format.ts'
import { WriteBuffer } from '../../../../src/actors/records/write-buffer.ts'
import { getOrAdd } from '../../../../src/base/maps.ts'
import { decodeValue, encodeValue } from '../../../../src/calls/protocol/wire.ts'
import type { LogEntry, Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { Table, TableChange } from '../../../../src/engines/embedded/replication/log/table.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import {
  ChangeWeight,
  MERGE_PREFIX,
  RECORD_PREFIX,
  storageIdOfKey,
  storagePrefix,
  summarize,
  TRASH_PREFIX,
} from '../../../../src/store/engine/actor-keys.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import { FAULTS, RECOVERY, type RoleScheduleOptions, ScheduledCluster, STARTUP } from './role-checker.ts'
import { SimulatedHost } from './simulated-host.ts'
import type { SimulatedProcess } from './simulated-process.ts'

/** Promises settle between steps of this length. */
const STEP_MS = 50
/** New ids come into use at this interval, so that both sides of a partition create the same actor. */
const ID_INTERVAL_MS = 8000
const [KEPT, DELETABLE] = ['Kept', 'Deletable']

/** Statistics of a schedule. They show whether enough has happened in it to prove something. */
export interface StorageReport {
  readonly commits: number
  /** The storage that merges have marked for a move, and for deletion. */
  readonly moved: number
  readonly trashed: number
}

/** An acknowledged commit that added a key. */
interface Commit {
  readonly name: string
  readonly version: Version
}

/**
 * Runs a random schedule without members: hosts add keys to actors, read them and delete them, while nodes are killed,
 * disconnected and replaced by empty ones. A node may merge long before it hosts actors.
 *
 * It checks that every key that an actor's state counts is in its storage, so that a deletion is all or nothing. An
 * actor that is never deleted also keeps the keys of all sides, and the state of its oldest copy.
 *
 * @throws ScheduleError
 */
export function checkStorage(options: Omit<RoleScheduleOptions, 'voters'>): Promise<StorageReport> {
  return new StorageSchedule({ ...options, voters: false }).run()
}

class StorageSchedule extends ScheduledCluster {
  readonly #hosts = new Map<SimulatedProcess, SimulatedHost | undefined>()
  readonly #commits = new Map<string, Commit[]>()
  /** When each copy of an actor was created, by address and by the version of one of its commits. */
  readonly #births = new Map<string, Map<Version, number>>()
  readonly #markers = new Set<string>()
  #names = 0

  constructor(options: RoleScheduleOptions) {
    super(options, 0x3c6ef372)
  }

  async run(): Promise<StorageReport> {
    await this.#runUntil(STARTUP)
    this.faults.start(STARTUP + FAULTS)
    await this.#runUntil(STARTUP + FAULTS)
    this.faults.heal()
    await this.#runUntil(STARTUP + FAULTS + RECOVERY)

    for (const { replica } of this.cluster.simulation.processes.values()) this.#check(replica.table)
    const count = (prefix: string): number => [...this.#markers].filter((key) => key.startsWith(prefix)).length
    const commits = [...this.#commits.values()].flat().length
    return { commits, moved: count(MERGE_PREFIX), trashed: count(TRASH_PREFIX) }
  }

  granted(): void {}
  lost(): void {}

  change(process: SimulatedProcess, { key }: TableChange): void {
    this.#hosts.get(process)?.changed(key)
  }

  ended(process: SimulatedProcess, request: number, outcome: Outcome | string): void {
    this.#hosts.get(process)?.ended(request, outcome)
  }

  applied(process: SimulatedProcess, { operation, version }: LogEntry): void {
    if (this.options.log !== undefined && process.replica.acceptsWrites && 'writes' in operation) {
      for (const { key, bytes } of operation.writes) {
        const value = bytes && JSON.stringify(decode(bytes))
        this.log(`${version} ${operation.kind} ${JSON.stringify(key)} ${value ?? 'deleted'}`)
      }
    }
    if (operation.kind !== 'merge') return
    for (const { key, bytes, origin } of operation.writes) if (bytes && origin === undefined) this.#markers.add(key)
  }

  async #runUntil(time: number): Promise<void> {
    const { simulation } = this.cluster
    while (simulation.now < time) {
      simulation.run(Math.min(time, simulation.now + STEP_MS))
      for (const process of simulation.processes.values()) if (!this.#hosts.has(process)) this.#hostLater(process)
      await setImmediate()
    }
  }

  #hostLater(process: SimulatedProcess): void {
    const { simulation } = this.cluster
    const clock = simulation.clockOf(process)
    this.#hosts.set(process, undefined)
    clock.after(this.random.next() ** 3 * 10_000, () => {
      const host = new SimulatedHost(simulation, process)
      this.#hosts.set(process, host)
      const next = (): void => {
        if (simulation.now >= STARTUP + FAULTS) return
        if (simulation.now >= STARTUP - 3000) void this.#call(process, host)
        clock.after(this.random.below(500), next)
      }
      next()
    })
  }

  async #call(process: SimulatedProcess, host: SimulatedHost): Promise<void> {
    const random = this.random
    const className = random.pick([KEPT, DELETABLE, DELETABLE])
    const address = `${className}:${Math.floor(this.cluster.simulation.now / ID_INTERVAL_MS) - random.below(2)}`
    const record = host.open(address)
    if (record === undefined) return

    const isDeletion = className === DELETABLE && random.chance(0.12)
    const name = isDeletion || random.chance(0.2) ? undefined : this.#addKey(record)
    if (isDeletion) record.clear(false)
    if (isDeletion || name !== undefined) record.noteChange(ChangeWeight.state)
    record.save()
    if (!(await record.flush())) return

    const version = record.version as Version
    this.log(`${process.client} commits ${address} as ${version}: ${isDeletion ? 'delete' : name} ${record.storageId}`)
    if (name === undefined) return
    getOrAdd(this.#commits, address, () => []).push({ name, version })

    const stored = process.replica.table.read(RECORD_PREFIX + address)
    const createdAt = stored?.version.equals(version) ? summarize(stored.bytes)?.createdAt : undefined
    if (createdAt !== undefined) getOrAdd(this.#births, address, () => new Map()).set(version, createdAt)
  }

  /** The state lists the keys. */
  #addKey(record: ActorRecord): string {
    const name = `k${++this.#names}`
    const writes = new WriteBuffer()
    writes.set(name, encodeValue(true).bytes as Buffer)
    record.storageId ??= `storage of ${name}`
    record.state = encodeValue([...namesIn(record), name])
    record.addWrites(writes)
    return name
  }

  /** A commit can be lost together with all nodes that had it. If the table's vector covers it, it was not. */
  #check(table: Table): void {
    const used = new Set<string | undefined>([undefined])
    for (const [key, entry] of table.entries()) {
      if (key.startsWith(MERGE_PREFIX) || key.startsWith(TRASH_PREFIX)) this.fail(`the marker ${key} is left`)
      if (key.startsWith(RECORD_PREFIX)) used.add(summarize(entry.bytes)?.storageId)
    }

    for (const [address, commits] of this.#commits) {
      const record = parseRecord(address, table.read(RECORD_PREFIX + address))
      const has = (name: string): boolean => table.read(storagePrefix(`${record.storageId}`) + name) !== undefined
      for (const name of namesIn(record)) if (!has(name)) this.fail(`${address} counts ${name}, which is gone`)
      if (!address.startsWith(KEPT)) continue

      for (const { name, version } of commits) {
        if (table.vector.covers(version) && !has(name)) this.fail(`${address} has lost ${name}`)
      }
      for (const [version, createdAt] of this.#births.get(address) ?? []) {
        const isOlder = createdAt < (record.origin?.[0] ?? Number.POSITIVE_INFINITY)
        if (isOlder && table.vector.covers(version)) this.fail(`${address} has lost the older state of ${version}`)
      }
    }

    for (const [key] of table.entries()) if (!used.has(storageIdOfKey(key))) this.fail(`${key} belongs to no actor`)
  }
}

function namesIn({ state }: Pick<ActorRecord, 'state'>): string[] {
  return state === undefined ? [] : (decodeValue(state.bytes as Buffer) as string[])
}
