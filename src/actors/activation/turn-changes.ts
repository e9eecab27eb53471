// The end of a turn: its changes to the state, the alarm and its effects pass to the record together, or are all undone.
import { encodeStoredResult } from '../../calls/protocol/call-values.ts'
import { discardResult, isAsyncIterable, openSource, toIterable } from '../../calls/streams/streams.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { BackgroundWork } from '../runtime/background.ts'
import { CallTurn, type Turn } from '../runtime/turn.ts'
import { type AlarmOwner, keepAlarm, rollBackAlarm } from './alarm.ts'
import type { ActorState } from './state.ts'

export interface ChangingActor extends AlarmOwner {
  state: ActorState | undefined
  isDeleted: boolean
}

/** Keeps the changes of a successful turn, or undoes those of a failed one. Returns whether a change has been kept. */
export function keepOrRollBack(activation: ChangingActor, turn: Turn): boolean {
  const isChange = !turn.isError && keepChanges(activation, turn)
  if (turn.isError) rollBack(activation, turn)

  activation.context.lifetime?.releaseStreams(false)
  activation.context.connections?.turnEnded(turn, activation.instance)
  turn.isUntracked = false
  if (turn.effects !== undefined) for (const effect of turn.effects) effect.ended?.()
  return isChange
}

/**
 * Snapshots the result and the state, and schedules a commit if anything has changed. If either cannot be encoded, the
 * turn fails instead.
 */
function keepChanges(activation: ChangingActor, turn: Turn): boolean {
  if (activation.isDeleted) {
    // What `onStop` changes after a deletion is discarded, but its background work still waits for the commit.
    for (const effect of turn.effects ?? []) if (effect instanceof BackgroundWork) effect.keep()
    return false
  }

  const { context, record } = activation
  let state: EncodedTerm | undefined
  try {
    if (turn instanceof CallTurn) turn.outcome = snapshotResult(activation, turn)
    if (!turn.isStopRequest && !turn.deletesActor) state = activation.state?.encode(turn.label, turn.isReadOnly)
    context.connections?.prepare(turn)
  } catch (error) {
    if (turn instanceof CallTurn) discardResult(turn.outcome)
    turn.finish(true, error)
    return false
  }

  activation.state?.keep(turn.effects?.some((effect) => effect instanceof BackgroundWork) === true)
  let hasWrites = false
  if (turn.effects !== undefined) for (const effect of turn.effects) if (effect.keep?.()) hasWrites = true

  if (turn.deletesActor) {
    activation.isDeleted = true
    activation.state = undefined
    record.clear()
    context.alarm = null
  } else if (state !== undefined) {
    record.state = state
  } else if (context.alarm === record.alarm && !hasWrites && !turn.firesAlarm) return false

  keepAlarm(activation, turn)
  record.save()
  return true
}

function rollBack(activation: ChangingActor, turn: Turn): void {
  turn.failedIn = activation.address
  for (const effect of turn.effects?.toReversed() ?? []) effect.rollBack?.()
  rollBackAlarm(activation, turn)
  if (!turn.isStopRequest) activation.state?.rollBack()
}

/** A result may be a part of the state, which later turns can change before the reply is sent. @throws EncodeError */
function snapshotResult({ host, type }: ChangingActor, { name, outcome: result }: Turn): unknown {
  // A stream that cannot be opened must fail its turn.
  if (isAsyncIterable(result)) return toIterable(openSource(result))
  const isImmutable = result === undefined || typeof result === 'number' || typeof result === 'string'
  if (isImmutable) return result

  return encodeStoredResult(result, `${type.name}.${name}`, host.environment.types)
}
