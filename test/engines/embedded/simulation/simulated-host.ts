import { ActorRecord, Committer } from '../../../../src/actors/records/record.ts'
import type { HostEnvironment } from '../../../../src/actors/runtime/environment.ts'
import { StorageCleanup } from '../../../../src/actors/storage/storage-cleanup.ts'
import { StorageMoves } from '../../../../src/actors/storage/storage-moves.ts'
import { TsunagiError } from '../../../../src/base/errors.ts'
import type { Outcome } from '../../../../src/engines/embedded/replication/log/log.ts'
import { decode, encode } from '../../../../src/erlang/term/index.ts'
import { MERGE_PREFIX, RECORD_PREFIX, TRASH_PREFIX } from '../../../../src/store/engine/actor-keys.ts'
import type { Delete, KeyRange, Put } from '../../../../src/store/engine/engine.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from './simulated-process.ts'
import type { StoreSimulation } from './store-simulation.ts'

/** Much shorter than in production, so that deleted records expire during partitions. */
const EMPTY_RECORD_TTL_MS = 1000

/** The parts of an actor host that write to the store: real records, and the real moves and cleanup of storage. */
export class SimulatedHost {
  readonly #simulation: StoreSimulation
  readonly #process: SimulatedProcess
  readonly #committer: Committer
  readonly #moves: StorageMoves
  readonly #cleanup: StorageCleanup
  readonly #requests = new Map<number, (outcome: Outcome | string) => void>()
  readonly #records = new Map<string, ActorRecord>()
  /** The number of running moves, by address. */
  readonly #heldBack = new Map<string, number>()

  constructor(simulation: StoreSimulation, process: SimulatedProcess) {
    this.#simulation = simulation
    this.#process = process
    const clock = simulation.clockOf(process)
    const environment = {
      clock,
      wallClock: () => process.replica.options.wallOffset() + simulation.clock(process),
      later: (run: () => void) => clock.after(0, run),
      read: async (key: string) => process.replica.table.read(key),
      range: async (range: KeyRange) => this.#range(range),
      submit: (writes: readonly (Put | Delete)[]) => this.#submit(writes),
    }
    const count = (address: string, change: number): void =>
      void this.#heldBack.set(address, (this.#heldBack.get(address) ?? 0) + change)
    const holdBack = (address: string, move: Promise<void>): void => {
      count(address, 1)
      void move.then(() => count(address, -1))
    }

    this.#committer = new Committer(environment)
    const host = { environment, problems: { failed: () => {} }, evict: () => {}, holdBack }
    this.#moves = new StorageMoves(host, new AbortController().signal)
    this.#cleanup = new StorageCleanup(environment as unknown as HostEnvironment, () => true)
    for (const [key] of process.replica.table.entries()) this.changed(key)
  }

  /** Returns an actor's current record, unless its keys are moving or its last commit is in flight. */
  open(address: string): ActorRecord | undefined {
    if (this.#heldBack.get(address) || this.#records.get(address)?.isCommitted === false) return undefined
    const entry = this.#process.replica.table.read(RECORD_PREFIX + address)
    const record = new ActorRecord(address, entry, this.#committer, { isStopped: false, abort: () => {} })
    this.#records.set(address, record)
    return record
  }

  changed(key: string): void {
    const follower = key.startsWith(MERGE_PREFIX) ? this.#moves : key.startsWith(TRASH_PREFIX) && this.#cleanup
    const bytes = this.#process.replica.table.read(key)?.bytes
    if (follower) follower.changed(key.slice(key.indexOf(':') + 1), bytes && decode(bytes))
  }

  ended(request: number, outcome: Outcome | string): void {
    this.#requests.get(request)?.(outcome)
    this.#requests.delete(request)
  }

  #range({ start, end, reverse, limit }: KeyRange) {
    const entries = [...this.#process.replica.table.entries()].filter(([key]) => key >= start && key < end)
    entries.sort(([a], [b]) => (a < b === reverse ? 1 : -1))
    // Small pages let faults happen in the middle of a move.
    return entries.slice(0, Math.min(limit, 3))
  }

  #submit(given: readonly (Put | Delete)[]): Promise<Version> {
    const writes = given.map((write) => ({
      key: write.key,
      bytes: write.kind === 'put' ? encode(write.value) : undefined,
      ttl: write.kind === 'put' && write.ttl !== undefined ? EMPTY_RECORD_TTL_MS : undefined,
      stale: 0,
      expected: write.expected,
    }))
    return new Promise((resolve, reject) => {
      this.#requests.set(this.#process.request + 1, (outcome) => {
        if (typeof outcome === 'string') reject(new Error(outcome))
        else if (outcome.refused === undefined) resolve(outcome.version)
        else reject(new TsunagiError('ERR_VERSION', 'the key has another version'))
      })
      this.#simulation.submit(this.#process, { kind: 'write', writes }, 'majority')
    })
  }
}
