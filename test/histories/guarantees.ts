import { isDeepStrictEqual } from 'node:util'
import { type Event, eventsOf, operationsByKey, type RecordedOperation, type Table, workloadOf } from './history.ts'
import { checkLinearizability, type Operation } from './linearizability.ts'
import { checkLocks, countSharedHolds } from './locks.ts'
import { checkRewindReports, isUnnoticed, mayBeUndone, type Rewind, withRewinds } from './rewinds.ts'

/**
 * What a setup promises under its faults, according to `docs/guarantees/stores.md`. Each level includes those before it.
 *
 * - `convergent`: nodes end up with the same data, no value is invented, and every discarded write is reported.
 * - `lossless`: no acknowledged write is discarded.
 * - `linearizable`: local reads are monotonic, all other operations are linearizable, and no lock has too many holders.
 */
export type Guarantee = 'convergent' | 'lossless' | 'linearizable'

export interface Report {
  readonly violations: readonly string[]
  /** The number of completed operations that were checked for linearizability or for loss, by workload. */
  readonly checked: Readonly<Record<string, number>>
  /** The number of linearizable keys that are illegal once local reads are included. This is the negative control. */
  readonly staleKeys: number
}

export function checkHistory(history: readonly Event[], guarantee: Guarantee): Report {
  const [end] = eventsOf(history, 'final')
  if (end === undefined) return { violations: ['inconclusive: no final state'], checked: {}, staleKeys: 0 }
  const reports = history.filter(({ type }) => type === 'conflict' || type === 'log')
  const rewinds = eventsOf(history, 'rewind')
  const violations = [...checkRewindReports(history, end.tables.length)]
  const checked: Record<string, number> = {}
  let staleKeys = 0

  for (const [key, all] of operationsByKey(history)) {
    const [final = null, ...copies] = end.tables.map((table) => table[key] ?? null)
    if (copies.some((copy) => !isDeepStrictEqual(copy, final))) violations.push(`diverged: ${key}`)
    const durable = all.filter((operation) => !mayBeUndone(rewinds, operation))
    violations.push(...checkOrigins(key, all, final), ...checkLosses(key, durable, final, guarantee, reports))

    let operations = all.filter(isCumulative)
    if (guarantee === 'linearizable') {
      operations = all.filter(({ isLocal }) => !isLocal)
      const last = finalRead(final, end.at)
      const check = (some: RecordedOperation[]) => checkLinearizability([...withRewinds(rewinds, some), last])
      const verdict = check(operations)
      if (verdict.kind === 'illegal')
        violations.push(`not linearizable: ${key} at ${JSON.stringify(verdict.operation)}`)
      else if (verdict.kind === 'inconclusive') violations.push(`inconclusive: ${key}`)
      else if (all.length > operations.length && check(all).kind === 'illegal') staleKeys++
    }
    checked[workloadOf(key)] = (checked[workloadOf(key)] ?? 0) + operations.filter(({ outcome }) => outcome).length
  }

  const sharedHolds = countSharedHolds(history)
  if (sharedHolds > 0) checked.semaphore = sharedHolds

  if (guarantee === 'linearizable')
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

function* checkLosses(
  key: string,
  operations: readonly RecordedOperation[],
  final: Table[string],
  guarantee: Guarantee,
  reports: readonly Event[],
) {
  const acknowledged = operations.filter((operation) => isCumulative(operation) && operation.outcome)
  const kept = [final].flat()
  // Increments are anonymous. One was lost if the total is too low, or if two of them returned the same sum.
  const sums = acknowledged.map(({ outcome }) => Number(outcome?.result))
  const lost = acknowledged.filter(({ command, outcome }, index) => {
    if ('value' in command) return !kept.includes(command.value)
    return Number(outcome?.result) > Number(final) || sums.lastIndexOf(Number(outcome?.result)) !== index
  })

  // Only a write to the same key can displace a write, and an inserted key has no other. That includes storage keys.
  const mayDiscard = guarantee === 'convergent' && !['insert', 'actor-storage'].includes(workloadOf(key))
  const wrong = mayDiscard ? lost.filter((operation) => !reports.some((event) => isReportOf(operation, event))) : lost
  if (wrong.length > 0) yield `${mayDiscard ? 'lost silently' : 'lost'}: ${key} lacks ${wrong.map(({ id }) => id)}`
}

function isReportOf({ key, command, invokedAt }: RecordedOperation, event: Event): boolean {
  if (event.at < invokedAt) return false
  if (workloadOf(key) === 'actor') return event.type === 'log' && event.message.includes(key)
  if (event.type !== 'conflict' || event.key !== key) return false
  return !('value' in command) || [event.discarded].flat().includes(command.value)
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
