import type { LogEntry, VersionVector } from '../../../../src/engines/embedded/replication/log/log.ts'
import type { Term } from '../../../../src/erlang/term/index.ts'
import type { Version } from '../../../../src/store/engine/version.ts'
import { withReplayToken } from '../../../../src/store/services/reply-wrappers.ts'
import type { ServiceInstance } from '../../../../src/store/services/service.ts'
import type { ServiceState } from '../../../../src/store/services/service-state.ts'

/** `add` and `fail` create the item, and `fail` then throws. Synchronous calls of a client must keep their order. */
export type LedgerCall = readonly [
  action: 'add' | 'remove' | 'fail',
  item: number,
  client: string,
  number: number,
  isAsync: boolean,
]

const ITEM = 'item '

/**
 * The service of a simulated schedule, and the checks of its guarantees. Its state is a set of items and their count,
 * which must always agree. Each item is added by one call, and removed by at most one.
 */
export class Ledger {
  /** The changes that `merge` has received. */
  merged = 0
  /** An instance has started on a half-replaced state, because all nodes that could finish the merge were lost. */
  isMixed = false
  readonly #prefix: string
  readonly #hasMembers: boolean
  readonly #fail: (message: string) => never
  /** The versions with which each item was added and deleted, on any node. */
  readonly #additions = new Map<string, Version[]>()
  readonly #deletions = new Map<string, Version[]>()
  readonly #removed = new Set<string>()
  readonly #failing = new Set<string>()
  readonly #acknowledged = new Set<string>()
  /** The items that all nodes had before the first fault. */
  #common = new Set<string>()

  constructor(prefix: string, hasMembers: boolean, fail: (message: string) => never) {
    this.#prefix = prefix
    this.#hasMembers = hasMembers
    this.#fail = fail
  }

  start(state: ServiceState, mergesInSteps: boolean, isReplaced: () => boolean): ServiceInstance {
    this.#checkCount(state.keys(), state.get('count'))
    const mergeOne = (key: string, value: Term | undefined): void => this.#merge(state, key, value)
    const handle = (call: LedgerCall): unknown => {
      // Such an instance reads another one's writes. It must neither commit nor reply, and a client reports this error.
      if (isReplaced()) throw new Error('a replaced instance has replied')
      return this.#handle(state, call)
    }
    const instance = {
      handleCall: (request: Term) => {
        const call = request as LedgerCall
        return call[4] ? Promise.resolve(call).then(handle) : handle(call)
      },
      recall: Number,
    }

    function* mergeInSteps(changes: ReadonlyMap<string, Term | undefined>): Generator<string[]> {
      for (const [key, value] of changes) {
        mergeOne(key, value)
        yield [key]
      }
    }

    const mergeAtOnce = (changes: ReadonlyMap<string, Term | undefined>): void => {
      for (const [key, value] of changes) mergeOne(key, value)
    }
    return { ...instance, merge: mergesInSteps ? mergeInSteps : mergeAtOnce }
  }

  acknowledged([action, item]: LedgerCall): void {
    if (action === 'add') this.#acknowledged.add(ITEM + item)
  }

  /** A node applies a log entry. */
  applied({ operation, version }: LogEntry): void {
    if (operation.kind !== 'write') return
    for (const { key, bytes } of operation.writes) {
      if (!key.startsWith(this.#prefix + ITEM)) continue
      const [versions, item] = [bytes === undefined ? this.#deletions : this.#additions, key.slice(this.#prefix.length)]
      const known = versions.get(item) ?? []
      if (!known.some((other) => other.equals(version))) versions.set(item, [...known, version])
    }
  }

  /** To be called before the first fault. */
  markCommon(): void {
    this.#common = new Set(this.#acknowledged)
  }

  /**
   * Checks a node's state after the faults. Without members, a write can be lost together with all nodes that had it.
   * If the node's vector covers a write, it was not, and a merge must have kept it.
   */
  checkEnd(keys: ReadonlySet<string>, count: Term, vector: VersionVector): void {
    this.#checkCount(keys, count)
    const hasSurvived = (versions: readonly Version[] = []): boolean => versions.some((each) => vector.covers(each))

    for (const item of this.#acknowledged) {
      const mustExist = !this.#removed.has(item) && (this.#hasMembers || hasSurvived(this.#additions.get(item)))
      if (mustExist && !keys.has(item)) this.#fail(`${item} was acknowledged, and is lost`)
    }
    for (const item of this.#failing) if (keys.has(item)) this.#fail(`${item} was added by a call that failed`)
    for (const item of this.#common) {
      // A write beats a concurrent deletion.
      const isRewritten = this.#additions.get(item)?.length !== 1
      if (isRewritten || this.isMixed || !keys.has(item)) continue
      if (hasSurvived(this.#deletions.get(item))) this.#fail(`${item} was removed, and is back`)
    }
  }

  #handle(state: ServiceState, [action, item, client, number, isAsync]: LedgerCall): unknown {
    const key = ITEM + item
    // A failure is not stored, so the call can run again later.
    if (!isAsync && action !== 'fail') {
      const last = state.get<number>(`last ${client}`) ?? 0
      if (number <= last) this.#fail(`${client}/${number} takes effect twice, or after ${last}`)
      state.set(`last ${client}`, number)
    }
    // Without members, a call can run on both sides of a partition.
    if (this.#hasMembers && action !== 'remove' && state.has(key)) this.#fail(`${key} is added twice`)

    if (action === 'remove') this.#removed.add(key)
    const count = put(state, key, action === 'remove' ? undefined : number)
    if (action !== 'fail') return number % 2 === 0 ? count : withReplayToken(count, `${count}`)
    this.#failing.add(key)
    throw new Error('expected')
  }

  #merge(state: ServiceState, key: string, value: Term | undefined): void {
    this.merged++
    if (this.#hasMembers) this.#fail(`${key} is merged in a store with members`)
    if (value === undefined && !this.#removed.has(key)) this.#fail(`${key} is merged as deleted, but never was`)
    if (key.startsWith(ITEM)) put(state, key, value)
  }

  #checkCount(keys: Iterable<string>, count: Term): void {
    const items = [...keys].filter((key) => key.startsWith(ITEM)).length
    if (!this.isMixed && items !== (count ?? 0)) this.#fail(`a state has ${items} items, and a count of ${count}`)
  }
}

/** Adds or removes an item, and returns the new count. */
function put(state: ServiceState, key: string, value: Term | undefined): number {
  const count = (state.get<number>('count') ?? 0) + Number(value !== undefined) - Number(state.has(key))
  if (value === undefined) state.delete(key)
  else state.set(key, value)
  state.set('count', count)
  return count
}
