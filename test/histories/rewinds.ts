// What a restore or a failover may do to a history, according to `docs/guarantees/databases.md`. Each key returns to its
// state at the capture. Until a node has reached the server again, it may still trust its locks and its copies.
import { type Event, eventsOf, type RecordedOperation, workloadOf } from './history.ts'
import type { Operation } from './linearizability.ts'

export type Rewind = Event & { type: 'rewind' }

/** Whether some node may have been unaware of a rewind during a period. */
export function isUnnoticed(rewinds: readonly Rewind[], from: number, to = from): boolean {
  return rewinds.some(({ rewindingAt, at }) => to > rewindingAt && from < at)
}

/** Whether an operation may have taken effect between a capture and its rewind. */
export function mayBeUndone(rewinds: readonly Rewind[], operation: Operation): boolean {
  return rewinds.some(({ capturingAt, rewoundAt }) => overlaps(operation, capturingAt, rewoundAt))
}

/** Adds the rewinds to a key's operations, so that the result must be linearizable. */
export function withRewinds(rewinds: readonly Rewind[], operations: readonly RecordedOperation[]): Operation[] {
  // Actors and services answer reads from memory while they hold their locks.
  const mayBeStale = ({ key, command, invokedAt, outcome }: RecordedOperation): boolean =>
    command.f === 'read' && /actor|service/.test(workloadOf(key)) && isUnnoticed(rewinds, invokedAt, outcome?.at)

  const added = rewinds.flatMap(({ capturingAt, capturedAt, rewindingAt, rewoundAt }): Operation[] => [
    { command: { f: 'capture' }, invokedAt: capturingAt, outcome: { at: capturedAt, result: null } },
    { command: { f: 'rewind' }, invokedAt: rewindingAt, outcome: { at: rewoundAt, result: null } },
    // A write in flight can be applied, undone, and then applied again by its retry.
    ...operations
      .filter((operation) => operation.command.f !== 'read' && overlaps(operation, rewindingAt, rewoundAt))
      .map(({ command, invokedAt }) => ({ command, invokedAt, isUndone: true })),
  ])
  return [...operations.filter((operation) => !mayBeStale(operation)), ...added]
}

/** Every node must log each rewind, and nothing else as one. */
export function* checkRewindReports(history: readonly Event[], nodes: number) {
  const rewinds = eventsOf(history, 'rewind')
  const reports = eventsOf(history, 'log').filter(({ message }) => message.includes('was rewound'))
  for (const { process, at } of reports) if (!isUnnoticed(rewinds, at)) yield `false rewind: on ${process} at ${at}`

  for (const rewind of rewinds) {
    const reporters = new Set(reports.filter(({ at }) => isUnnoticed([rewind], at)).map(({ process }) => process))
    if (reporters.size < nodes) yield `silent rewind: at ${rewind.rewindingAt}`
  }
}

function overlaps({ invokedAt, outcome }: Operation, from: number, to: number): boolean {
  return invokedAt < to && (outcome === undefined || outcome.at > from)
}
