import type { StoredReplies } from '../../../src/actors/records/reply-cache.ts'
import { StorageActor } from '../../../src/index.ts'

/** A call's item is a multiple of 4. The item that its alarm or its background work adds follows it. */
export const ITEM_STEP = 4
const ALARM_ITEM = 1
const BACKGROUND_ITEM = 2
/** The storage holds this many of the latest items. */
const STORED_ITEMS = 4

/** The values that the storage must have beside a state, in the order of their keys. */
export function expectedStorage(items: readonly number[]): number[] {
  return [...items.slice(-STORED_ITEMS), ...items.slice(-1)]
}

interface LedgerState {
  items: number[]
  /** The call that has set the alarm, or 0. */
  armedBy: number
}

/** The result of `clear`, which tells the history about items that no commit has contained. */
interface Cleared {
  readonly cleared: readonly number[]
}

/** What a {@link Ledger} needs from the simulated process that it runs in. */
export interface LedgerWorld {
  pause(): Promise<void>
  wallClock(): number
  started(id: string, fence: number): void
  readStorage(found: readonly unknown[], expected: readonly unknown[]): void
}

/** An actor whose state is the list of calls that have changed it. */
export abstract class Ledger extends StorageActor {
  override state: LedgerState = { items: [], armedBy: 0 }
  protected abstract readonly world: LedgerWorld

  add(item: number): void {
    const position = 1000 + this.state.items.push(item)
    this.storage.put(`item:${position}`, item)
    this.storage.delete(`item:${position - STORED_ITEMS}`)
    this.storage.put('last', item)
  }

  /** Its reads combine committed keys, commits in flight and its own writes. */
  async addAndRead(item: number): Promise<void> {
    const { items } = this.state
    const check = (found: Promise<unknown[]>, expected: unknown[]): Promise<void> =>
      found.then(
        (values) => this.world.readStorage(values, expected),
        () => {},
      )

    await check(Promise.all([this.storage.get('last')]), [items.at(-1)])
    this.add(item)
    const [reverse, limit] = [items.length % 2 === 0, 1 + (item % 7)]
    const expected = reverse ? expectedStorage(items).reverse() : expectedStorage(items)
    await check(
      this.storage.list({ reverse, limit }).then((found) => [...found.values()]),
      expected.slice(0, limit),
    )
  }

  async addSlowly(item: number): Promise<void> {
    this.add(item)
    await this.world.pause()
  }

  /** Whether it succeeds depends on the state, so a second run of the same call can have another outcome. */
  async addIfEven(item: number): Promise<void> {
    this.add(item)
    if (item % (2 * ITEM_STEP) === 0) await this.world.pause()
    if (this.state.items.length % 2 === 0) throw new RangeError('odd')
  }

  addWithAlarm(item: number): void {
    this.add(item)
    this.state.armedBy = item
    this.setAlarm(this.world.wallClock() + (item % 700))
  }

  addInBackground(item: number): void {
    this.add(item)
    this.runInBackground(async () => {
      await this.world.pause()
      await this.runExclusive(() => this.add(item + BACKGROUND_ITEM))
    })
  }

  clear(item: number): Cleared {
    this.deleteSelf()
    return { cleared: [...this.state.items, item] }
  }

  last(): number {
    return this.state.items.at(-1) ?? 0
  }

  protected override onStart(): void {
    this.world.started(this.id, this.fence)
  }

  protected override onAlarm(): void {
    this.add(this.state.armedBy + ALARM_ITEM)
    this.state.armedBy = 0
  }
}

/** A call, as its caller saw it. */
export interface Observation {
  readonly item: number
  readonly caller: string
  readonly method: string
  /** The length of the history when the call was made. */
  readonly committedBefore: number
  outcome: 'pending' | 'returned' | 'threw' | 'unknown'
  /** For `last`: the item that it returned. */
  saw?: number
}

/** The commits of one actor, and the calls to it. Every method throws if it finds a violation. */
export class History {
  readonly calls = new Map<number, Observation>()
  /** The position of each committed item, from 1. */
  readonly #positions = new Map<number, number>()
  readonly #lastItems = new Map<string, number>()
  /** The items in the latest committed state. */
  #items: readonly number[] = []
  #armedBy = 0
  #fence = 0

  get length(): number {
    return this.#positions.size
  }

  get hasAlarm(): boolean {
    return this.#armedBy !== 0
  }

  started(fence: number, mustBeLatest: boolean): void {
    if (fence === this.#fence || (mustBeLatest && fence < this.#fence)) throw new Error(`the fence ${fence} is not new`)
    this.#fence = Math.max(this.#fence, fence)
  }

  committed(state: LedgerState | undefined, sessions: readonly StoredReplies[]): void {
    for (const [, , outcome] of sessions.flatMap((session) => session[3])) {
      const cleared = (outcome as Partial<Cleared> | undefined)?.cleared
      if (cleared === undefined || this.#positions.has(cleared.at(-1) as number)) continue
      this.#extend(cleared)
      this.#items = []
    }
    this.#extend(state?.items ?? [])
    this.#armedBy = state?.armedBy ?? 0
  }

  /** @param isFresh whether a read must reflect every earlier commit, which requires leases that hold */
  returned(call: Observation, result: unknown, isFresh: boolean): void {
    call.outcome = 'returned'
    if (call.method !== 'last') {
      if (!this.#positions.has(call.item)) throw new Error(`${call.item} was acknowledged before it was committed`)
      return
    }

    call.saw = result as number
    // An empty list may follow any deletion.
    if (call.saw === 0) return
    const position = this.#positions.get(call.saw)
    if (position === undefined) throw new Error(`${call.item} read ${call.saw}, which is not committed`)
    if (isFresh && position < call.committedBefore) throw new Error(`${call.item} read the stale item ${call.saw}`)
  }

  checkEnd(): void {
    for (const { caller, item, outcome, saw } of this.calls.values()) {
      if (outcome === 'threw' && this.#positions.has(item)) throw new Error(`${item} threw, but changed the state`)

      const seen = this.#positions.get(saw ?? 0) ?? 0
      for (const other of seen === 0 ? [] : this.calls.values()) {
        const isLater = other.caller === caller && other.item > item
        if (isLater && (this.#positions.get(other.item) ?? Number.POSITIVE_INFINITY) <= seen) {
          throw new Error(`${item} read the change of ${other.item} out of order`)
        }
      }
    }
  }

  #extend(items: readonly number[]): void {
    const lost = this.#items.find((item, index) => items[index] !== item)
    if (lost !== undefined) throw new Error(`the committed item ${lost} was lost`)

    for (const item of items.slice(this.#items.length)) {
      if (this.#positions.has(item)) throw new Error(`${item} was applied twice`)
      this.#positions.set(item, this.#positions.size + 1)

      const cause = item - (item % ITEM_STEP)
      if (!this.#positions.has(cause)) throw new Error(`${item} was added by a call that was not committed`)
      if (item !== cause) continue

      const { caller } = this.calls.get(item) as Observation
      if (item < (this.#lastItems.get(caller) ?? 0)) throw new Error(`${item} was applied out of order`)
      this.#lastItems.set(caller, item)
    }
    this.#items = items
  }
}
