import { getOrAdd } from '../../../../src/base/maps.ts'
import {
  type LogEntry,
  type Outcome,
  VersionVector,
  type Write,
} from '../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
import type { TableChange, TableConflict } from '../../../../src/engines/embedded/replication/log/table.ts'
import { decode } from '../../../../src/erlang/term/index.ts'
import type { StoredEntry } from '../../../../src/store/engine/stored-entry.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import type { SimulatedProcess } from './simulated-process.ts'

interface Grant {
  readonly holder: string
  readonly request: number
  readonly until: number
  readonly epoch: string
  over: boolean
}

/**
 * The shortest time for which leases are requested. A longer one may still be held after that, which is not checked.
 */
export const SHORTEST_HOLD = 500

/** Checks that each loader grants only one lease per key at a time. */
export class LeaseWatch {
  /** The number of granted leases. */
  granted = 0
  readonly #clock: (process: SimulatedProcess) => number
  readonly #fail: (message: string) => never
  readonly #grants = new Map<string, Grant>()
  /**
   * The key of each request, as its loader received it. When the answer is sent, the requesting node may have
   * restarted.
   */
  readonly #requested = new Map<string, string>()

  constructor(clock: (process: SimulatedProcess) => number, fail: (message: string) => never) {
    this.#clock = clock
    this.#fail = fail
  }

  sent(loader: SimulatedProcess, to: string, message: ReplicaMessage): void {
    if (message.kind === 'lease-lost') this.over(loader, to, message.request)
    if (message.kind === 'leave') this.down(loader, to)
    if (message.kind !== 'lease-answer' || message.answer.kind !== 'granted') return
    const key = this.#requested.get(`${loader.client} ${to}/${message.request}`)
    if (key !== undefined) this.grant(loader, to, key, message.request)
  }

  delivered(loader: SimulatedProcess, from: string, message: ReplicaMessage): void {
    if (message.kind === 'lease-request')
      this.#requested.set(`${loader.client} ${from}/${message.request}`, message.key)
    if (message.kind === 'lease-end') this.over(loader, from, message.request)
    if (message.kind === 'bye' || message.kind === 'join' || message.kind === 'leave') this.down(loader, from)
    if (message.kind !== 'submit') return
    for (const { lease } of message.requests) if (lease !== undefined) this.over(loader, from, lease)
  }

  /** A loader has lost the connection to a node. */
  down(loader: SimulatedProcess, peer: string): void {
    for (const [place, grant] of this.#grants) {
      if (place.startsWith(`${loader.client} `) && grant.holder === peer) grant.over = true
    }
  }

  grant(loader: SimulatedProcess, holder: string, key: string, request: number): void {
    this.granted++
    const place = `${loader.client} ${key}`
    const { epoch, loader: name } = loader.replica.leaderTerm
    const now = this.#clock(loader)
    const before = this.#grants.get(place)
    const current = `${epoch} ${name}`
    if (before !== undefined && !before.over && before.epoch === current && now < before.until) {
      this.#fail(`${loader.client} grants the lease of ${key} to ${holder}, while ${before.holder} holds it`)
    }
    this.#grants.set(place, { holder, request, until: now + SHORTEST_HOLD, epoch: current, over: false })
  }

  over(loader: SimulatedProcess, holder: string, request: number): void {
    for (const [place, grant] of this.#grants) {
      const isIt = grant.holder === holder && grant.request === request
      if (isIt && place.startsWith(`${loader.client} `)) grant.over = true
    }
  }
}

/**
 * Checks that each increment adds to the value that its key has, that no value contains an increment twice, and that
 * the requesting node gets the sum. Without members, a merge may discard a value only with a conflict event, even if
 * the other side has reached the same sum. The exception is a value whose acknowledged increments were all resent.
 */
export class CounterWatch {
  /** The number of increments that had an effect. */
  added = 0
  readonly #fail: (message: string) => never
  /** What each request adds. */
  readonly #requested = new Map<string, number>()
  /** The increments in each value, by the version in which it was first written. */
  readonly #contained = new Map<string, ReadonlySet<string>>()
  readonly #sums = new Map<string, number>()
  readonly #acknowledged = new Set<string>()
  /** The origins of the values that each process has received. */
  readonly #held = new Map<SimulatedProcess, Set<string>>()
  /** The origin of each version. */
  readonly #origins = new Map<string, string>()
  readonly #overwritten = new Set<string>()
  /** The origins of the values that have expired, or are in a conflict event. */
  readonly #ended = new Set<string>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  requested(id: string, by: number): void {
    this.#requested.set(id, by)
  }

  /** Called before a replica applies an entry. */
  applied({ client: node, replica: { table } }: SimulatedProcess, entry: LogEntry): void {
    const { at, client, operation, request, version } = entry
    const id = `${client}/${request}`
    const by = this.#requested.get(id)
    const [write] = operation.kind === 'write' ? operation.writes : []
    if (by === undefined || write?.bytes === undefined || this.#contained.has(`${version}`)) return

    const current = table.live(write.key, at)
    const isAsExpected = write.expected === 'absent' ? current === undefined : write.expected?.equals(current?.version)
    if (table.isOver(client, request) || !isAsExpected) return

    const sum = Number(decode(write.bytes))
    const before = current === undefined ? 0 : Number(decode(current.bytes))
    const contained = current === undefined ? new Set<string>() : this.#contained.get(`${current.origin}`)
    if (sum !== before + by) this.#fail(`${node} adds ${by} to ${before}, and gets ${sum}`)
    if (contained === undefined) this.#fail(`${node} adds to ${before}, which no increment has written`)
    if (contained.has(id)) this.#fail(`${node} counts ${id} twice: ${sum}`)
    this.#contained.set(`${version}`, new Set([...contained, id]))
    this.#sums.set(`${version}`, sum)
    this.added++
  }

  settled(id: string, { version, changed }: Outcome, written: Uint8Array | undefined): void {
    if (!this.#requested.has(id) || changed.length === 0 || written === undefined) return
    this.#acknowledged.add(id)
    const sum = this.#sums.get(`${version}`)
    if (decode(written) !== sum) this.#fail(`${id} returns ${decode(written)}, but the sum is ${sum}`)
  }

  change(process: SimulatedProcess, { previous, entry, cause }: TableChange): void {
    if (entry !== undefined) {
      getOrAdd(this.#held, process, () => new Set()).add(`${entry.origin}`)
      this.#origins.set(`${entry.version}`, `${entry.origin}`)
    }
    if (previous !== undefined && cause !== 'merge' && cause !== 'resync') this.#overwritten.add(`${previous.origin}`)
    // An increment after the expiry starts again at zero.
    const restarts = cause === 'put' && this.#contained.get(`${entry?.origin}`)?.size === 1
    if (previous !== undefined && (cause === 'expire' || restarts)) this.#ended.add(`${previous.origin}`)
  }

  conflict({ discarded }: TableConflict): void {
    const origin = this.#origins.get(`${discarded?.version}`)
    if (origin !== undefined) this.#ended.add(origin)
  }

  /** Called after the faults. Values that only a dead process had may be lost. */
  check(last: StoredEntry | undefined): void {
    const incrementsIn = (origin: string): string[] => [...(this.#contained.get(origin) ?? [])]
    const accounted = new Set([...this.#ended, `${last?.origin}`].flatMap(incrementsIn))
    for (const [{ alive, client }, held] of this.#held) {
      for (const origin of alive ? held : []) {
        if (this.#overwritten.has(origin)) continue
        const lost = incrementsIn(origin).find((id) => this.#acknowledged.has(id) && !accounted.has(id))
        if (lost !== undefined)
          this.#fail(`the increment ${lost} was on ${client}, and is lost without a conflict event`)
      }
    }
  }
}

interface Deletion {
  readonly version: Version
  /** The value that was deleted, if the key had one. */
  readonly value: string | undefined
}

/**
 * Tracks all values of a store without members. Each value is written only once. In the end, it must still exist, or
 * have been overwritten or reported in a conflict event. A deleted value must stay deleted, unless a conflict event
 * says otherwise. If a value replaces a deletion that its loader did not know, a conflict event must say so, if a node
 * that has applied the deletion receives the value and has not restarted since.
 *
 * A store may also omit this event if both nodes that merged the two sides have restarted, or after many partitions.
 * The check does not know these exceptions, because random schedules hardly ever meet them.
 */
export class ValueFates {
  readonly #fail: (message: string) => never
  readonly #overwritten = new Set<string>()
  readonly #conflicted = new Set<string>()
  /** The values that conflict events report as kept. */
  readonly #kept = new Set<string>()
  /** The values that each process has received, with their keys. */
  readonly #held = new Map<SimulatedProcess, Map<string, string>>()
  /** The values that each process has seen deleted, with their keys. */
  readonly #deleted = new Map<SimulatedProcess, Map<string, string>>()
  /** The loader's version vector at each write. */
  readonly #known = new Map<string, VersionVector>()
  /** The last deletion of each key that a process has applied, if the key has no value since. */
  readonly #deletions = new Map<SimulatedProcess, Map<string, Deletion>>()
  /** Values that have replaced a concurrent deletion. */
  readonly #restored: { readonly process: SimulatedProcess; readonly entry: StoredEntry }[] = []

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  get conflicts(): number {
    return this.#conflicted.size
  }

  change(process: SimulatedProcess, { key, version, previous, entry, cause }: TableChange): void {
    // A merge writes values with versions above those that they replace. An older version can only replace a value that
    // was deleted on the other side, or discarded by a conflict.
    const isBack = previous !== undefined && entry !== undefined && version.compare(previous.version) < 0
    if (isBack && !this.#overwritten.has(textOf(previous)) && !this.#conflicted.has(textOf(previous))) {
      this.#fail(`${process.client} replaces ${key} at ${previous.version} by ${version} (${cause})`)
    }

    if (previous !== undefined && cause !== 'merge' && cause !== 'resync') this.#overwritten.add(textOf(previous))
    if (previous !== undefined && entry === undefined && cause !== 'expire') note(this.#deleted, process, previous)
    if (entry !== undefined) note(this.#held, process, entry)

    if (cause === 'put' || cause === 'delete') {
      const write = `${version}`
      // The loader is the first to apply it.
      if (!this.#known.has(write)) this.#known.set(write, VersionVector.of(process.replica.table.vector.copy()))
    }

    const deletions = getOrAdd(this.#deletions, process, () => new Map<string, Deletion>())
    const deletion = deletions.get(key)
    if (cause === 'delete') deletions.set(key, { version, value: previous && textOf(previous) })
    else if (entry !== undefined) deletions.delete(key)
    if (entry === undefined || deletion === undefined || (cause !== 'merge' && cause !== 'resync')) return

    const isConcurrent =
      this.#known.get(`${entry.origin}`)?.covers(deletion.version) === false &&
      this.#known.get(`${deletion.version}`)?.covers(entry.origin) === false
    if (!isConcurrent) return

    this.#restored.push({ process, entry })
    // A discarded deletion is reported once, with the value that replaced it. The deleted value can follow in a later
    // merge without another event, if a resent request also wrote it on the other side.
    if (deletion.value !== undefined) this.#deleted.get(process)?.delete(deletion.value)
  }

  conflict({ discarded, kept }: TableConflict): void {
    if (discarded !== undefined && kept !== undefined && textOf(discarded) === textOf(kept)) {
      this.#fail(`the resent write of ${textOf(kept)} is reported as a conflict with itself`)
    }
    if (discarded !== undefined) this.#conflicted.add(textOf(discarded))
    if (kept !== undefined) this.#kept.add(textOf(kept))
  }

  /** Called after the faults. Values that only a dead process had may be lost. */
  check(processes: Iterable<SimulatedProcess>): void {
    const there = new Set<string>()
    for (const { replica } of processes) for (const [, entry] of replica.table.entries()) there.add(textOf(entry))

    for (const [process, held] of this.#held) {
      if (!process.alive) continue
      for (const [value, key] of held) {
        if (there.has(value) || this.#overwritten.has(value) || this.#conflicted.has(value)) continue
        this.#fail(`${value} for ${key} was on ${process.client}, and is lost without a conflict event`)
      }
    }

    for (const [process, deleted] of this.#deleted) {
      if (!process.alive) continue
      for (const [value, key] of deleted) {
        if (there.has(value) && !this.#kept.has(value))
          this.#fail(`${value} for ${key} was deleted on ${process.client}, and is back without a conflict event`)
      }
    }

    for (const { process, entry } of this.#restored) {
      if (!process.alive || this.#kept.has(textOf(entry))) continue
      this.#fail(`${textOf(entry)} replaces a deletion of ${entry.key} on ${process.client} without a conflict event`)
    }
  }
}

function note(values: Map<SimulatedProcess, Map<string, string>>, process: SimulatedProcess, entry: StoredEntry): void {
  const known = getOrAdd(values, process, () => new Map<string, string>())
  known.set(textOf(entry), entry.key)
}

function textOf({ bytes }: StoredEntry): string {
  return Buffer.from(bytes).toString()
}

/**
 * Gives each process a private key to which it writes increasing numbers. With a single writer, no acknowledged write
 * may be undone, whatever happens to connections and clocks: as long as a process that has seen a number is alive, the
 * key holds that number or a higher one.
 */
export class OwnKeys {
  readonly #fail: (message: string) => never
  /** The number in each request. */
  readonly #requested = new Map<string, number>()
  /** The highest number of each client that was acknowledged. */
  readonly #acknowledged = new Map<string, number>()
  /** The highest number that each process has seen of each key. */
  readonly #seen = new Map<SimulatedProcess, Map<string, number>>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  static isOne(key: string): boolean {
    return key.startsWith('own ')
  }

  /** Returns the next write of a process. `request`: the number of the request that it will be. */
  next(process: SimulatedProcess, request: number): Write {
    const { client, replica } = process
    const key = `own ${client}`
    const [found, acknowledged] = [numberIn(replica.table.read(key)), this.#acknowledged.get(client) ?? 0]
    if (found < acknowledged)
      this.#fail(`${client} reads ${found} from its own key, after ${acknowledged} was acknowledged`)
    this.#requested.set(`${client}/${request}`, request)
    return { key, bytes: Buffer.from(String(request)), ttl: undefined, stale: 0, expected: undefined }
  }

  settled(client: string, request: number): void {
    const number = this.#requested.get(`${client}/${request}`)
    if (number === undefined) return
    this.#acknowledged.set(client, Math.max(number, this.#acknowledged.get(client) ?? 0))
  }

  change(process: SimulatedProcess, { key, entry }: TableChange): void {
    if (!OwnKeys.isOne(key)) return
    const seen = getOrAdd(this.#seen, process, () => new Map<string, number>())
    seen.set(key, Math.max(numberIn(entry), seen.get(key) ?? 0))
  }

  /** Called after the faults, when all processes have the same values. */
  check(processes: Iterable<SimulatedProcess>): void {
    const alive = [...processes]
    for (const [client, acknowledged] of this.#acknowledged) {
      const key = `own ${client}`
      const witness = alive.find((process) => (this.#seen.get(process)?.get(key) ?? 0) >= acknowledged)
      if (witness === undefined) continue

      for (const { client: reader, replica } of alive) {
        const found = numberIn(replica.table.read(key))
        if (found >= acknowledged) continue
        const what = `${reader} has ${found} for ${client}, although ${acknowledged} was acknowledged`
        this.#fail(`${what}, and ${witness.client} had it`)
      }
    }
  }
}

function numberIn(entry: StoredEntry | undefined): number {
  return Number(Buffer.from(entry?.bytes ?? '0').toString())
}

interface Replayed {
  readonly last: number
  readonly table: ReadonlyMap<string, { readonly version: Version }>
  readonly done: ReadonlyMap<string, Outcome>
}

/**
 * The log entries that the replicas of a store with members have applied. All must apply the same ones at the same
 * indexes.
 */
export class StoreHistory {
  readonly #fail: (message: string) => never
  readonly #entries = new Map<number, LogEntry>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  applied(process: SimulatedProcess, entry: LogEntry): void {
    const { sequence } = entry.version
    const known = this.#entries.get(sequence)
    if (known === undefined) this.#entries.set(sequence, entry)
    else if (!sameEntry(known, entry)) {
      this.#fail(`${process.client} applies ${describe(entry)}, where others have applied ${describe(known)}`)
    }
  }

  /** Compares the entries with the outcomes that clients got, and with the tables of the replicas. */
  check(settled: ReadonlyMap<string, Outcome>, processes: Iterable<SimulatedProcess>, acknowledgedTo: number): void {
    const { last, table, done } = this.#replay()
    for (const [id, outcome] of settled) {
      const found = done.get(id)
      if (found === undefined) return this.#fail(`${id} was acknowledged at ${outcome.version}, and is lost`)
      const isSame =
        found.version.equals(outcome.version) &&
        String(found.changed) === String(outcome.changed) &&
        found.refused?.key === outcome.refused?.key
      if (!isSame) this.#fail(`${id} got another outcome than it has in the log`)
    }

    for (const process of processes) {
      const position = process.replica.table.lastApplied.sequence
      if (position < acknowledgedTo) this.#fail(`${process.client} has applied only up to ${position}`)
      const entries = new Map(process.replica.table.entries())
      if (position === last && entries.size !== table.size)
        this.#fail(`${process.client} has other keys than it should`)

      for (const [key, { version }] of position === last ? table : []) {
        if (!version.equals(entries.get(key)?.version))
          this.#fail(`${process.client} has another ${key} than it should`)
      }
    }
  }

  /** Applies all entries again, by a simpler implementation. */
  #replay(): Replayed {
    const table = new Map<string, { version: Version; expiresAt: number | undefined }>()
    const done = new Map<string, Outcome>()
    const floors = new Map<string, number>()
    const last = Math.max(0, ...this.#entries.keys())
    for (let sequence = 1; sequence <= last; sequence++) {
      const entry = this.#entries.get(sequence)
      if (entry === undefined) return this.#fail(`no replica has applied entry ${sequence} (the last is ${last})`)

      const { operation, client, request, version } = entry
      if (operation.kind === 'expire') {
        for (const { key, version: at } of operation.expired) if (at.equals(table.get(key)?.version)) table.delete(key)
      }

      if (operation.kind !== 'write') continue
      const floor = Math.max(floors.get(client) ?? 0, entry.floor)
      floors.set(client, floor)

      const id = `${client}/${request}`
      if (request < floor || done.has(id)) continue

      const isLive = (key: string): boolean => table.has(key) && (table.get(key)?.expiresAt ?? Infinity) > entry.at
      const refused = operation.writes.find(({ key, expected }) => {
        if (expected === 'absent') return isLive(key)
        return expected !== undefined && !expected.equals(table.get(key)?.version)
      })
      const changed: boolean[] = []

      for (const { key, bytes, ttl, stale } of refused === undefined ? operation.writes : []) {
        changed.push(bytes !== undefined || isLive(key))
        if (bytes === undefined) table.delete(key)
        else table.set(key, { version, expiresAt: ttl === undefined ? undefined : entry.at + ttl + stale })
      }

      done.set(id, { version, changed, refused: refused && { key: refused.key, current: undefined } })
    }

    return { last, table, done }
  }
}

function sameEntry(a: LogEntry, b: LogEntry): boolean {
  return a.version.equals(b.version) && a.client === b.client && a.request === b.request
}

function describe({ version, client, request, operation }: LogEntry): string {
  return `${version} ${client}/${request} ${operation.kind}`
}
