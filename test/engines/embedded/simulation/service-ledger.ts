import type { Term } from '../../../../src/erlang/term/index.ts'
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
  readonly #fail: (message: string) => never
  /** The items whose removal has run, and those whose removal was also acknowledged. */
  readonly #removed = new Set<string>()
  readonly #gone = new Set<string>()
  readonly #failing = new Set<string>()
  readonly #acknowledged = new Set<string>()

  constructor(fail: (message: string) => never) {
    this.#fail = fail
  }

  start(state: ServiceState, isReplaced: () => boolean): ServiceInstance {
    this.#checkCount(state.keys(), state.get('count'))
    const handle = (call: LedgerCall): unknown => {
      // Such an instance reads another one's writes. It must neither commit nor reply, and a client reports this error.
      if (isReplaced()) throw new Error('a replaced instance has replied')
      return this.#handle(state, call)
    }
    return {
      handleCall: (request: Term) => {
        const call = request as LedgerCall
        return call[4] ? Promise.resolve(call).then(handle) : handle(call)
      },
      recall: Number,
    }
  }

  acknowledged([action, item]: LedgerCall): void {
    if (action === 'add') this.#acknowledged.add(ITEM + item)
    if (action === 'remove') this.#gone.add(ITEM + item)
  }

  /** Checks a node's state after the faults. */
  checkEnd(keys: ReadonlySet<string>, count: Term): void {
    this.#checkCount(keys, count)
    for (const item of this.#acknowledged) {
      if (!this.#removed.has(item) && !keys.has(item)) this.#fail(`${item} was acknowledged, and is lost`)
    }
    for (const item of this.#gone) if (keys.has(item)) this.#fail(`${item} was removed, and is back`)
    for (const item of this.#failing) if (keys.has(item)) this.#fail(`${item} was added by a call that failed`)
  }

  #handle(state: ServiceState, [action, item, client, number, isAsync]: LedgerCall): unknown {
    const key = ITEM + item
    // A failure is not stored, so the call can run again later.
    if (!isAsync && action !== 'fail') {
      const last = state.get<number>(`last ${client}`) ?? 0
      if (number <= last) this.#fail(`${client}/${number} takes effect twice, or after ${last}`)
      state.set(`last ${client}`, number)
    }
    if (action !== 'remove' && state.has(key)) this.#fail(`${key} is added twice`)

    if (action === 'remove') this.#removed.add(key)
    const count = put(state, key, action === 'remove' ? undefined : number)
    if (action !== 'fail') return number % 2 === 0 ? count : withReplayToken(count, `${count}`)
    this.#failing.add(key)
    throw new Error('expected')
  }

  #checkCount(keys: Iterable<string>, count: Term): void {
    const items = [...keys].filter((key) => key.startsWith(ITEM)).length
    if (items !== (count ?? 0)) this.#fail(`a state has ${items} items, and a count of ${count}`)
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
