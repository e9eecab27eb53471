// The end of a turn: its changes to the state, the alarm and its effects pass to the record together, or are all undone.

import { encodeStoredResult } from '../../calls/protocol/call-values.ts'
import { discardResult, isAsyncIterable, openSource, toIterable } from '../../calls/streams/streams.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import type { ActorRecord } from '../records/record.ts'
import { BackgroundWork } from '../runtime/background.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { ReportingHost } from '../runtime/problems.ts'
import { CallTurn, EXCLUSIVE, START, STOP, type Turn } from '../runtime/turn.ts'
import { isStopRequest } from './admission.ts'
import type { ActorState } from './state.ts'

/** These turns may have no caller that would see their error. */
const LOGGED_TURNS = ['onAlarm', START, STOP, EXCLUSIVE]

/** The parts of an `Activation` that a turn can change. */
interface Instance {
  readonly address: string
  readonly type: HostedClass
  readonly host: ReportingHost
  readonly record: ActorRecord
  readonly connections: { prepare(turn: Turn): void } | undefined
  state: ActorState | undefined
  alarm: number | null
  isDeleted: boolean
}

/**
 * Snapshots the result and the state after a successful turn, and schedules a commit if anything has changed. If either
 * cannot be encoded, the turn fails instead. Returns whether anything has changed.
 */
export function keepChanges(activation: Instance, turn: Turn): boolean {
  if (activation.isDeleted) {
    // What `onStop` changes after a deletion is discarded, but its background work still waits for the commit.
    for (const effect of turn.effects ?? []) if (effect instanceof BackgroundWork) effect.keep()
    return false
  }

  const { host, record, type } = activation
  let state: EncodedTerm | undefined
  try {
    if (turn instanceof CallTurn) turn.outcome = snapshotResult(turn, type.name, host.environment)
    if (!isStopRequest(turn) && !turn.deletesActor) state = activation.state?.encode(turn.label, turn.isReadOnly)
    activation.connections?.prepare(turn)
  } catch (error) {
    if (turn instanceof CallTurn) discardResult(turn.outcome)
    turn.finish(true, error)
    return false
  }

  activation.state?.keep()
  let hasWrites = false
  if (turn.effects !== undefined) for (const effect of turn.effects) if (effect.keep?.()) hasWrites = true

  if (turn.deletesActor) {
    activation.isDeleted = true
    activation.state = undefined
    record.clear()
    activation.alarm = null
  } else if (state !== undefined) {
    record.state = state
  } else if (activation.alarm === record.alarm && !hasWrites && !turn.firesAlarm) return false

  if (record.alarmFailures > 0 && (turn.firesAlarm || activation.alarm !== record.alarm)) {
    record.alarmFailures = 0
    host.problems.alarmRecovered(activation.address)
  }
  if (record.alarmCrashes !== undefined && (turn.firesAlarm || activation.alarm === null)) {
    record.alarmCrashes = undefined
    host.problems.alarmRecovered(activation.address)
  }
  if (turn.name === START && skipsDueAlarm(activation)) host.problems.alarmPostponed(activation)
  record.alarm = activation.alarm
  record.save()
  return true
}

/** Undoes a failed turn. */
export function rollBack(activation: Instance, turn: Turn): void {
  const { address, host, record } = activation
  for (const effect of turn.effects?.toReversed() ?? []) effect.rollBack?.()
  activation.alarm = record.alarm
  if (!isStopRequest(turn)) activation.state?.rollBack()
  if (turn.firesAlarm) {
    record.alarmCrashes = undefined
    host.problems.alarmFailed(address, ++record.alarmFailures, turn.outcome)
    record.save()
  }

  if (LOGGED_TURNS.includes(turn.label)) host.problems.failed(address, turn.label, turn.outcome)
}

/** Whether a due alarm has moved past the next idle stop, so that the next start will find it due again. */
function skipsDueAlarm({ alarm, host, record, type }: Instance): boolean {
  const now = host.environment.wallClock()
  return record.alarm !== null && record.alarm <= now && alarm !== null && alarm - now >= type.idleTimeout
}

/** A result may be a part of the state, which later turns can change before the reply is sent. @throws EncodeError */
function snapshotResult({ name, outcome: result }: Turn, className: string, { types }: HostEnvironment): unknown {
  // A stream that cannot be opened must fail its turn.
  if (isAsyncIterable(result)) return toIterable(openSource(result))
  const isImmutable = result === undefined || typeof result === 'number' || typeof result === 'string'
  if (isImmutable) return result

  return encodeStoredResult(result, `${className}.${name}`, types)
}
