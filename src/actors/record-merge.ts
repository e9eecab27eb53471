// Without `members`, two nodes can write an actor's record while they cannot see each other. When their stores merge,
// one record is kept, and the store cannot tell a year-old actor from one that an empty node has just started. So the
// hosts repair the result:
//
//   - If the records have different origins, the older actor's record wins, provided that it has data.
//   - If one side has deleted an actor with storage, the deletion wins, because its keys are already gone.
//   - The loser's keys move into the winner's storage, where they never replace a key.
//   - Only if the winner has deleted the loser are the loser's keys dropped.
//
// The store itself drops a deleted actor's record in favor of a successor with another origin: see `succeeds`.
//
// Every host that learns of the conflict does this, so that no single failure prevents it. Each step is a
// compare-and-set on the record, which makes the hosts' attempts idempotent and fences any live instance. A marker
// lasts until the last key has moved, so any host can resume, and no host starts the actor in the meantime.
import { hasCode } from '../base/errors.ts'
import { pause } from '../base/wait.ts'
import { EncodedTerm } from '../erlang/term/encoder.ts'
import type { Term } from '../erlang/term/index.ts'
import { LAST_CHARACTER, RECORD_PREFIX, storagePrefix, TRASH_PREFIX } from '../store/engine/actor-keys.ts'
import type { Conflict, Delete, Put } from '../store/engine/engine.ts'
import type { Version } from '../store/engine/version.ts'
import type { HostEnvironment } from './environment.ts'
import type { ActorProblems } from './problems.ts'
import {
  alarmWrite,
  hasData,
  newStorageId,
  parseRecord,
  type RecordFields,
  recordWrite,
  valueBytes,
} from './record-format.ts'

/** Prefix of the markers for storage whose keys must move. The storage ID follows, and the value is the address. */
export const MERGE_PREFIX = 'actor-merge:'

const MOVES_PER_BATCH = 200
const MAX_BATCH_BYTES = 1024 * 1024
/** After a lost compare-and-set, this host's copy needs a moment to show the winner's write. */
const RACE_DELAY_MS = 20
const RETRY_DELAY_MS = 1000

interface MergingHost {
  readonly environment: Pick<HostEnvironment, 'clock' | 'range' | 'read' | 'submit'>
  readonly problems: Pick<ActorProblems, 'failed' | 'storageMerged'>
  evict(address: string): void
  /** Keeps the actor from starting until `repair` has resolved. */
  holdBack(address: string, repair: Promise<void>): void
}

/** Repairs the actors whose records have conflicted. */
export class RecordMerges {
  readonly #host: MergingHost
  readonly #closing: AbortSignal
  /** The storage IDs whose keys this host is moving. */
  readonly #moving = new Set<string>()

  constructor(host: MergingHost, closing: AbortSignal) {
    this.#host = host
    this.#closing = closing
  }

  conflict({ key, discarded, kept }: Conflict): void {
    if (!key.startsWith(RECORD_PREFIX)) return
    const address = key.slice(RECORD_PREFIX.length)

    try {
      const [lost, won] = [parseRecord(address, discarded), parseRecord(address, kept)]
      if ((lost.storageId ?? won.storageId) !== undefined) this.#host.problems.storageMerged(address)
      if (prevails(lost, won) || hasOtherStorage(lost, won)) this.#repair(address, () => this.#resolve(address, lost))
    } catch (error) {
      this.#host.problems.failed(address, 'merging its records', error)
    }
  }

  /** Called when a marker has changed. `address` is undefined if it was deleted. */
  changed(storageId: string, address: unknown): void {
    if (typeof address !== 'string' || this.#moving.has(storageId)) return
    this.#moving.add(storageId)
    this.#repair(address, async () => {
      while (await this.#moveBatch(address, storageId));
      this.#moving.delete(storageId)
    })
  }

  #repair(address: string, attempt: () => Promise<void>): void {
    this.#host.holdBack(address, this.#retry(address, attempt))
    // The store's listeners must not run an actor's code.
    void Promise.resolve().then(() => this.#host.evict(address))
  }

  async #retry(address: string, attempt: () => Promise<void>): Promise<void> {
    while (!this.#closing.aborted) {
      try {
        return await attempt()
      } catch (error) {
        const isRace = hasCode(error, 'ERR_VERSION')
        if (!isRace && !this.#closing.aborted) this.#host.problems.failed(address, 'merging its records', error)
        await pause(isRace ? RACE_DELAY_MS : RETRY_DELAY_MS, this.#host.environment.clock, this.#closing).catch(
          () => {},
        )
      }
    }
  }

  /** Compares a discarded record with the current one, which another host may have repaired already. */
  async #resolve(address: string, discarded: RecordFields): Promise<void> {
    const { submit } = this.#host.environment
    const [current, version] = await this.#readRecord(address)
    const [winner, loser] = prevails(discarded, current) ? [discarded, current] : [current, discarded]
    const orphan = hasOtherStorage(loser, winner) ? loser.storageId : undefined

    if (orphan !== undefined && hasDeleted(winner, loser)) {
      const restored = [recordWrite(address, { ...winner, owner: null }, version), alarmWrite(address, winner.alarm)]
      await submit([
        ...(winner === current ? [] : restored),
        { kind: 'put', key: TRASH_PREFIX + orphan, value: address },
      ])
      return
    }

    const hasKeys = orphan !== undefined && (await this.#firstKeys(orphan, 1)).length > 0
    if (winner === current && !hasKeys) return

    const storageId = winner.storageId ?? (hasKeys ? newStorageId() : undefined)
    const origin = winner.origin ?? loser.origin
    const writes = [recordWrite(address, { ...winner, owner: null, storageId, origin }, version)]
    const markers: Put[] = hasKeys ? [{ kind: 'put', key: MERGE_PREFIX + orphan, value: address }] : []
    await submit([...writes, alarmWrite(address, winner.alarm), ...markers])
    if (hasKeys) this.changed(orphan, address)
  }

  /** Returns whether there may be more keys. */
  async #moveBatch(address: string, source: string): Promise<boolean> {
    const { read, submit } = this.#host.environment
    const [record, version] = await this.#readRecord(address)
    if ((await read(MERGE_PREFIX + source)) === undefined) return false

    const target = record.storageId
    const page = target === undefined || target === source ? [] : await this.#firstKeys(source, MOVES_PER_BATCH)
    if (target === undefined || page.length === 0) {
      // Without a target, the actor was deleted on a host that did not know of the marker.
      const trash: Put[] = target === undefined ? [{ kind: 'put', key: TRASH_PREFIX + source, value: address }] : []
      await submit([{ kind: 'delete', key: MERGE_PREFIX + source }, ...trash])
      return false
    }

    const writes: (Put | Delete)[] = [recordWrite(address, { ...record, owner: null }, version)]
    let bytes = 0
    for (const [sourceKey, entry] of page) {
      const key = storagePrefix(target) + sourceKey.slice(storagePrefix(source).length)
      const value = new EncodedTerm(valueBytes(entry), [], []) as unknown as Term
      if ((await read(key)) === undefined) writes.push({ kind: 'put', key, value })
      writes.push({ kind: 'delete', key: sourceKey })
      bytes += entry.bytes.length
      if (bytes >= MAX_BATCH_BYTES) break
    }
    await submit(writes)
    return true
  }

  async #readRecord(address: string): Promise<[RecordFields, Version | undefined]> {
    const entry = await this.#host.environment.read(RECORD_PREFIX + address)
    return [parseRecord(address, entry), entry?.version]
  }

  #firstKeys(storageId: string, limit: number): ReturnType<HostEnvironment['range']> {
    const start = storagePrefix(storageId)
    return this.#host.environment.range({ start, end: start + LAST_CHARACTER, reverse: false, limit })
  }
}

/**
 * Whether a record must replace the one that the store has kept. Between versions of one actor, the store decides,
 * unless the kept record has storage that the other side has deleted: the merge applies the deletion of those keys.
 */
function prevails(record: RecordFields, kept: RecordFields): boolean {
  if (kept.storageId !== undefined && hasDeleted(record, kept)) return true

  const [createdAt, keptCreatedAt] = [record.origin?.[0] ?? 0, kept.origin?.[0]]
  if (!hasData(record) || createdAt === keptCreatedAt) return false
  return !hasData(kept) || createdAt < (keptCreatedAt ?? 0)
}

function hasOtherStorage(loser: RecordFields, winner: RecordFields): boolean {
  return loser.storageId !== undefined && loser.storageId !== winner.storageId
}

function hasDeleted({ origin: winner }: RecordFields, { origin: loser }: RecordFields): boolean {
  return winner !== undefined && winner[0] === loser?.[0] && winner[1] > loser[1]
}
