import type { LogEntry, Outcome, Write } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../src/engines/embedded/replication/log/messages.ts'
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
    if (message.kind !== 'lease-answer' || message.answer.kind !== 'granted') return
    const key = this.#requested.get(`${loader.client} ${to}/${message.request}`)
    if (key !== undefined) this.grant(loader, to, key, message.request)
  }

  delivered(loader: SimulatedProcess, from: string, message: ReplicaMessage): void {
    if (message.kind === 'lease-request')
      this.#requested.set(`${loader.client} ${from}/${message.request}`, message.key)
    if (message.kind === 'lease-end') this.over(loader, from, message.request)
    if (message.kind === 'bye') this.down(loader, from)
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
 * the requesting node gets the sum.
 */
export class CounterWatch {
  /** The number of increments that had an effect. */
  added = 0
  readonly #fail: (message: string) => never
  /** What each request adds. */
  readonly #requested = new Map<string, number>()
  /** The increments in each value, by its version. */
  readonly #contained = new Map<string, ReadonlySet<string>>()
  readonly #sums = new Map<string, number>()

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
    const contained = current === undefined ? new Set<string>() : this.#contained.get(`${current.version}`)
    if (sum !== before + by) this.#fail(`${node} adds ${by} to ${before}, and gets ${sum}`)
    if (contained === undefined) this.#fail(`${node} adds to ${before}, which no increment has written`)
    if (contained.has(id)) this.#fail(`${node} counts ${id} twice: ${sum}`)
    this.#contained.set(`${version}`, new Set([...contained, id]))
    this.#sums.set(`${version}`, sum)
    this.added++
  }

  settled(id: string, { version, changed }: Outcome, written: Uint8Array | undefined): void {
    if (!this.#requested.has(id) || changed.length === 0 || written === undefined) return
    const sum = this.#sums.get(`${version}`)
    if (decode(written) !== sum) this.#fail(`${id} returns ${decode(written)}, but the sum is ${sum}`)
  }
}

/**
 * Gives each process a private key to which it writes increasing numbers. With a single writer, the key must never hold a
 * lower number than an acknowledged one, whatever happens to connections and clocks.
 */
export class OwnKeys {
  readonly #fail: (message: string) => never
  /** The number in each request. */
  readonly #requested = new Map<string, number>()
  /** The highest number of each client that was acknowledged. */
  readonly #acknowledged = new Map<string, number>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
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

  /** Called after the faults, when all processes have the same values. */
  check(processes: Iterable<SimulatedProcess>): void {
    for (const { client: reader, replica } of processes) {
      for (const [client, acknowledged] of this.#acknowledged) {
        const found = numberIn(replica.table.read(`own ${client}`))
        if (found < acknowledged)
          this.#fail(`${reader} has ${found} for ${client}, but ${acknowledged} was acknowledged`)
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

/** The log entries that a store's replicas have applied. All must apply the same ones at the same indexes. */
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
