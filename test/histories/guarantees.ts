import { isDeepStrictEqual } from 'node:util'
import { type Event, eventsOf, operationsByKey, type RecordedOperation, type Table, workloadOf } from './history.ts'
import { checkLinearizability, type Operation } from './linearizability.ts'
import { checkLocks, countSharedHolds } from './locks.ts'
import { checkRewindReports, isUnnoticed, mayBeUndone, type Rewind, withRewinds } from './rewinds.ts'

export interface Report {
  readonly violations: readonly string[]
  /** The number of completed operations that were checked, by workload. */
  readonly checked: Readonly<Record<string, number>>
  /** The number of linearizable keys that are illegal once local reads are included. This is the negative control. */
  readonly staleKeys: number
}

/**
 * Checks what `docs/guarantees/stores.md` promises on every engine: nodes end up with the same data, no value is invented
 * or lost, local reads are monotonic, all other operations are linearizable, and no lock has too many holders.
 */
export function checkHistory(history: readonly Event[]): Report {
  const [end] = eventsOf(history, 'final')
  if (end === undefined) return { violations: ['inconclusive: no final state'], checked: {}, staleKeys: 0 }
  const rewinds = eventsOf(history, 'rewind')
  const violations = [...checkRewindReports(history, end.tables.length)]
  const checked: Record<string, number> = {}
  let staleKeys = 0

  for (const [key, all] of operationsByKey(history)) {
    const [final = null, ...copies] = end.tables.map((table) => table[key] ?? null)
    if (copies.some((copy) => !isDeepStrictEqual(copy, final))) violations.push(`diverged: ${key}`)
    const durable = all.filter((operation) => !mayBeUndone(rewinds, operation))
    violations.push(...checkOrigins(key, all, final), ...checkLosses(key, durable, final))

    const operations = all.filter(({ isLocal }) => !isLocal)
    const last = finalRead(final, end.at)
    const check = (some: RecordedOperation[]) => checkLinearizability([...withRewinds(rewinds, some), last])
    const verdict = check(operations)
    if (verdict.kind === 'illegal') violations.push(`not linearizable: ${key} at ${JSON.stringify(verdict.operation)}`)
    else if (verdict.kind === 'inconclusive') violations.push(`inconclusive: ${key}`)
    else if (all.length > operations.length && check(all).kind === 'illegal') staleKeys++
    checked[workloadOf(key)] = (checked[workloadOf(key)] ?? 0) + operations.filter(({ outcome }) => outcome).length
  }

  const sharedHolds = countSharedHolds(history)
  if (sharedHolds > 0) checked.semaphore = sharedHolds

  violations.push(...checkLocks(history, rewinds), ...checkMonotonicReads(history, rewinds))
  return { violations, checked, staleKeys }
}

function finalRead(final: Table[string], at: number): Operation {
  const result = typeof final === 'object' ? final?.length || null : final
  return { command: { f: 'read' }, invokedAt: at, outcome: { at, result } }
}

/** Whether nothing overwrites the operation's effect, so that the final state shows if it was lost. */
function isCumulative({ key, command }: RecordedOperation): boolean {
  return command.f === 'append' || ['counter', 'insert'].includes(workloadOf(key))
}

/** Every value must come from one write that did not fail. Clients never write the same value twice. */
function* checkOrigins(key: string, operations: readonly RecordedOperation[], final: Table[string]) {
  const written = new Set(operations.map(({ command }) => ('value' in command ? command.value : undefined)))
  const kept = [final].flat()
  for (const value of [...kept, ...operations.map(({ outcome }) => outcome?.result)]) {
    if (typeof value === 'string' && !written.has(value)) yield `never written: ${value} in ${key}`
  }
  const isTooHigh = typeof final === 'number' && final > operations.length
  if (isTooHigh || new Set(kept).size < kept.length) yield `applied twice: a write to ${key}`
}

function* checkLosses(key: string, operations: readonly RecordedOperation[], final: Table[string]) {
  const acknowledged = operations.filter((operation) => isCumulative(operation) && operation.outcome)
  const kept = [final].flat()
  // Increments are anonymous. One was lost if the total is too low, or if two of them returned the same sum.
  const sums = acknowledged.map(({ outcome }) => Number(outcome?.result))
  const lost = acknowledged.filter(({ command, outcome }, index) => {
    if ('value' in command) return !kept.includes(command.value)
    return Number(outcome?.result) > Number(final) || sums.lastIndexOf(Number(outcome?.result)) !== index
  })
  if (lost.length > 0) yield `lost: ${key} lacks ${lost.map(({ id }) => id)}`
}

function* checkMonotonicReads(history: readonly Event[], rewinds: readonly Rewind[]) {
  const latest = new Map<string, { sequence: number; at: number }>()
  for (const { process, key, sequence, at } of eventsOf(history, 'version')) {
    const copy = `${key} on ${process}`
    const before = latest.get(copy) ?? { sequence, at }
    if (sequence < before.sequence && !isUnnoticed(rewinds, before.at, at)) yield `read went back in time: ${copy}`
    latest.set(copy, { sequence, at })
  }
}
