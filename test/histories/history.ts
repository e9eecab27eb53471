import { appendFileSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Operation } from './linearizability.ts'
import type { Command, Result, Value } from './model.ts'

/** The value of every key, as one node sees it. */
export type Table = Readonly<Record<string, Value | readonly string[]>>

/** What a process records. Keys have the form `workload.suffix`. */
export type Fact = Readonly<
  | { type: 'invoke'; id: string; key: string; command: Command; isLocal?: boolean }
  | { type: 'ok'; id: string; result: Result }
  /** After `fail`, the operation must not take effect. After `unknown`, it may. */
  | { type: 'fail' | 'unknown'; id: string; error: string }
  /** The version of an entry that a local read returned. */
  | { type: 'version'; key: string; sequence: number }
  /** `concurrency` is set for the holders of the semaphore, and absent for those of the mutex. */
  | { type: 'acquire'; fence: number; concurrency?: number | undefined }
  | { type: 'release'; fence: number }
  /** An attempt to take a lock whose only other holder has released it. */
  | { type: 'try-lock'; key: string; isGranted: boolean }
  | { type: 'log'; message: string }
  | { type: 'fault'; name: string; nodes: readonly number[] }
  /** The server was taken back to a captured state. Recorded once every node has reached the server again. */
  | { type: 'rewind'; capturingAt: number; capturedAt: number; rewindingAt: number; rewoundAt: number }
  | { type: 'pause' | 'resume'; target: string }
  | { type: 'final'; tables: readonly Table[] }
>

export type Event = Fact & { readonly process: string; readonly at: number }

export interface RecordedOperation extends Operation {
  readonly id: string
  readonly key: string
  readonly isLocal: boolean
}

/** Microseconds on the monotonic clock, which all processes of a machine share, and which clock jumps do not affect. */
export function now(): number {
  return Number(process.hrtime.bigint() / 1000n)
}

/** Returns a function that records a fact. It writes synchronously, so that a killed process loses nothing. */
export function recorder(directory: string, process: string): (fact: Fact) => void {
  const file = join(directory, `${process}.jsonl`)
  return (fact) => appendFileSync(file, `${JSON.stringify({ at: now(), process, ...fact })}\n`)
}

export function readHistory(directory: string): Event[] {
  return readdirSync(directory)
    .filter((file) => file.endsWith('.jsonl'))
    .flatMap((file) => readFileSync(join(directory, file), 'utf8').split('\n').slice(0, -1))
    .map((line) => JSON.parse(line) as Event)
    .sort((a, b) => a.at - b.at)
}

export function eventsOf<T extends Event['type']>(history: readonly Event[], type: T): (Event & { type: T })[] {
  return history.filter((event): event is Event & { type: T } => event.type === type)
}

export function workloadOf(key: string): string {
  return key.slice(0, key.indexOf('.'))
}

/** Pairs invocations with their outcomes. Failed operations are left out, so any effect of one is a violation. */
export function operationsByKey(history: readonly Event[]): Map<string, RecordedOperation[]> {
  const outcomes = new Map(eventsOf(history, 'ok').map(({ id, at, result }) => [id, { at, result }]))
  const failed = new Set(eventsOf(history, 'fail').map(({ id }) => id))

  const byKey = new Map<string, RecordedOperation[]>()
  for (const { id, key, command, at, isLocal = false } of eventsOf(history, 'invoke')) {
    const operations = byKey.get(key) ?? []
    byKey.set(key, operations)
    if (!failed.has(id)) operations.push({ id, key, command, isLocal, invokedAt: at, outcome: outcomes.get(id) })
  }
  return byKey
}
