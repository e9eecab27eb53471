/** @module-tag long */
import { expect, it } from 'vitest'
import { ephemeralLifetime, type Write } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { ReplicaMessage } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import type { TableChange, TableConflict } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { STORAGE_FORMAT, storagePrefix, summarize } from '../../../../../src/store/engine/actor-keys.ts'
import { CREATED, HEAD, statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { Random } from '../../../../support/random.ts'
import { seed } from '../../../../support/seed.ts'
import type { SimulatedProcess } from '../../simulation/simulated-process.ts'
import { Scene } from '../scene.ts'

const RUNS = Number(process.env.TSUNAGI_STORE_RUNS ?? 60)
const KEYS = 40
const names = ['a', 'b', 'c']

/** The versions that a merge assigns depend on the order of the keys. Each written value is unique instead. */
function describeEntry(entry: StoredEntry | undefined): string {
  return entry === undefined ? 'nothing' : `${Buffer.from(entry.bytes).toString('hex')} ${entry.expiresAt}`
}

/** Random writes in one to three partitions. Two runs with the same seed are identical until the last one heals. */
class Partitions extends Scene {
  /** The events of each node since the last partition healed. */
  declare events: string[] | undefined
  declare onMergeStart: (() => void) | undefined
  readonly #random: Random
  #writes = 0

  constructor(seed: number) {
    const random = new Random(seed)
    const cache = { maxEntries: KEYS / 2, maxBytes: Number.POSITIVE_INFINITY, isExempt: (key: string) => key < 'a' }
    const options = { durable: random.chance(0.5), ...(random.chance(0.2) && { cache }) }
    super({ seed, others: names, loader: names, compares: true, latency: 2, logEntries: 5, ...options })
    this.#random = random
  }

  outcome(comparesLast: boolean): { readonly events: string[]; readonly tables: string[][] } {
    const { links } = this.simulation
    this.#writeAtRandom(names, 60)
    for (let left = this.#random.below(3); left > 0; left--) {
      this.#partition(this.#random.pick(names))
      links.unblockAll()
      this.run(10_000)
    }
    this.#partition(this.#random.pick(['b', 'c']))

    // These writes reach the leader after it has taken stock of its table, and before the other side's keys do.
    const late = [this.#plainWrite(), ...this.#actorWrites('a', { ...this.#plainWrite(), bytes: undefined })]
    this.onMergeStart = () => this.simulation.at(0, () => this.#applyNow('a', late))
    this.events = []
    this.sentMessages.length = 0
    this.fullTransfers.length = 0
    if (!comparesLast) {
      for (const { replica } of this.all) Object.assign(replica.options, { minComparedBytes: Number.POSITIVE_INFINITY })
    }
    links.unblockAll()
    this.run(10_000)

    this.expectEqual()
    const tables = this.all.map(({ replica }) =>
      Array.from(replica.table.entries(), ([key, entry]) => `${key} ${describeEntry(entry)}`).sort(),
    )
    return { events: this.events.sort(), tables }
  }

  #partition(alone: string): void {
    const { simulation } = this
    for (const name of names) if (name !== alone) simulation.links.block(name, alone)
    this.run(7000)
    this.#writeAtRandom(names, this.#random.pick([0, 5, 30]))

    // A restart forgets the tombstones.
    if (simulation.options.durable && this.#random.chance(0.3)) {
      simulation.kill(this.process(alone))
      simulation.start(alone)
    }
    this.run(12_000)
  }

  #writeAtRandom(writers: readonly string[], count: number): void {
    const random = this.#random
    for (let i = 0; i < count; i++) {
      const name = random.pick(writers)
      const write = this.#plainWrite()
      const kind = random.below(8)
      if (kind === 0) this.#submit(name, [{ ...write, ttl: random.pick([500, 10_000_000]) }])
      else if (kind === 1) this.#submit(name, [{ ...write, ...ephemeralLifetime(this.process(name).replica.owner) }])
      else if (kind < 4) this.#submit(name, this.#serviceWrites(name, write))
      else if (kind === 4) this.#submit(name, this.#actorWrites(name, write))
      else this.#submit(name, [write])
      this.run(20)
    }
  }

  #plainWrite(): Write {
    const bytes = this.#random.chance(0.3) ? undefined : encode(`${++this.#writes}`)
    return { key: `k${this.#random.below(KEYS)}`, bytes, ttl: undefined, stale: 0, expected: undefined }
  }

  #serviceWrites(name: string, write: Write): Write[] {
    const prefix = statePrefix(this.#random.pick(['s', 't']))
    const isNew = this.process(name).replica.table.read(prefix + CREATED) === undefined
    return [
      { ...write, key: prefix + write.key.slice(0, 2) },
      { ...write, key: prefix + HEAD, bytes: encode([1, ++this.#writes, name]) },
      ...(isNew ? [{ ...write, key: prefix + CREATED, bytes: encode(this.#writes) }] : []),
    ]
  }

  /** Writes an actor's record, and a key of its storage if it is new. Or deletes both. */
  #actorWrites(name: string, write: Write): Write[] {
    const key = `actor:${this.#random.below(2)}`
    const bytes = this.process(name).replica.table.read(key)?.bytes
    const { storageId = `id${++this.#writes}`, createdAt = this.#writes } = summarize(bytes) ?? {}
    const record = encode([STORAGE_FORMAT, null, null, [++this.#writes], [], null, storageId, [createdAt, 0]])
    const recordWrite = { ...write, key, bytes: write.bytes && record }
    if (bytes !== undefined && write.bytes !== undefined) return [recordWrite]
    return [{ ...write, key: `${storagePrefix(storageId)}key` }, recordWrite]
  }

  #submit(name: string, writes: Write[]): void {
    if (writes.length > 0) this.simulation.submit(this.process(name), { kind: 'write', writes }, 'local')
  }

  /** A request normally waits for the end of the turn, and a fast round trip could overtake it. */
  #applyNow(name: string, writes: Write[]): void {
    const leader = this.process(name)
    this.#submit(name, writes)
    this.simulation.handle(leader, (now) => leader.replica.flush(now))
  }

  override change({ name }: SimulatedProcess, { key, entry, previous, cause }: TableChange): void {
    this.events?.push(`${name}: ${cause} ${key} from ${describeEntry(previous)} to ${describeEntry(entry)}`)
  }

  override conflict({ name }: SimulatedProcess, { key, discarded, kept }: TableConflict): void {
    this.events?.push(`${name}: conflict ${key} keeps ${describeEntry(kept)} over ${describeEntry(discarded)}`)
  }

  override sent(process: SimulatedProcess, to: string, message: ReplicaMessage): void {
    super.sent(process, to, message)
    if (message.kind !== 'compare' && message.kind !== 'merge-request') return
    this.onMergeStart?.()
    this.onMergeStart = undefined
  }
}

it('a merge of the differences has the same values, changes and conflicts as a full merge', {
  timeout: 60_000 + RUNS * 500,
}, () => {
  let conflicts = 0
  const fallbacks: { seed: number; reason: string }[] = []
  for (let run = 0; run < RUNS; run++) {
    const [partial, full] = [new Partitions(seed + run), new Partitions(seed + run)]
    const outcome = partial.outcome(true)

    expect(outcome, `seed ${seed + run}`).toEqual(full.outcome(false))
    for (const { reason } of partial.fullTransfers) if (reason !== 'empty') fallbacks.push({ seed: seed + run, reason })
    expect(full.sentMessages.map(({ kind }) => kind)).not.toContain('differences')
    conflicts += outcome.events.filter((event) => event.includes('conflict')).length
  }
  expect(conflicts).toBeGreaterThan(0)

  // A sketch is probabilistic, so a rare run falls back to a full merge: see the last test. Nothing else may cause one.
  expect(fallbacks.filter(({ reason }) => reason !== 'different')).toEqual([])
  expect(fallbacks.length, JSON.stringify(fallbacks)).toBeLessThanOrEqual(Math.ceil(RUNS / 1000))
})

it('both merges see a late write, even if the upload takes less than a turn', () => {
  expect(new Partitions(141130206).outcome(true)).toEqual(new Partitions(141130206).outcome(false))
})

it('falls back to a full merge if two fingerprints share their cells in every sketch', () => {
  const colliding = new Partitions(914386578)
  expect(colliding.outcome(true)).toEqual(new Partitions(914386578).outcome(false))
  expect(colliding.fullTransfers).toMatchObject([{ reason: 'different' }])
})
