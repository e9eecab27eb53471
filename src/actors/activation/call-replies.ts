// Connects an actor's calls to its `ReplyCache`, so that a call that is sent again gets the reply of its first run.
import { describeError } from '../../calls/protocol/errors.ts'
import { isAsyncIterable } from '../../calls/streams/streams.ts'
import type { Term } from '../../erlang/term/index.ts'
import { AGAIN, REPEATED } from '../protocol/wire.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { type CallTurn, runInTurn, stoppedError } from '../runtime/turn.ts'
import { isGivenUp } from './mailbox.ts'
import type { ChangingActor } from './turn-changes.ts'

/** Returns whether a call must run. Otherwise it has been refused, or given the reply from its earlier run. */
export function mustRun({ host, record, type }: LiveActor, turn: CallTurn): boolean {
  const verdict = turn.call.isAbandoned(turn.startedAt) ? 'out-of-order' : record.replies.check(turn.header)
  if (verdict === 'run') return true

  if (verdict === 'out-of-order') {
    if (isGivenUp(type, turn)) record.replies.skip(turn.header, host.environment.wallClock())
    turn.refuse(AGAIN)
  } else {
    turn.finish(verdict[1], verdict[2])
    // Only a commit proves that no attempt on another host has had, or will have, a different outcome.
    if (record.replies.store(turn.header)) record.save()
    record.afterCommit(turn)
  }
  return false
}

/** Turns the outcome of a finished call into its reply, and saves it. Returns false if the call must get no reply. */
export function saveReply(activation: ChangingActor, turn: CallTurn, isChange: boolean): boolean {
  // The error may only result from the cancellation, so it must not become the reply to another attempt.
  if (turn.isError && turn.call.isCanceled) return false

  const { address, host, record, type } = activation
  const now = host.environment.wallClock()
  const { types } = host.environment
  if (turn.isError) turn.outcome = describeError(turn.outcome, type.errors, types)

  // A delayed earlier attempt must not run later, even if this attempt has changed nothing.
  const isStored = isChange || (turn.header.flags & REPEATED) !== 0
  if (isStored) record.save()

  if (isAsyncIterable(turn.outcome)) {
    const lifetime = activation.context.ensureLifetime()
    turn.stream = lifetime.guardStream(turn.outcome, record, types, {
      run: (read) => runInTurn(turn, true, read),
      check: () => activation.state?.checkStreams(),
    })
    if (activation.state?.wasUsed) lifetime.stateUsedBy(turn.stream)
    turn.outcome = turn.stream
    // A stream cannot be repeated.
    record.replies.add(turn.header, true, describeError(stoppedError(address)), isStored, now)
  } else record.replies.add(turn.header, turn.isError, turn.outcome as Term, isStored, now)

  if (record.replies.needsReceipt(turn.outcome)) awaitReceipt(activation, turn.call.caller, turn.header.caller)
  return true
}

function awaitReceipt({ address, host, record }: LiveActor, node: string, caller: number): void {
  record.awaitReceipt(caller, () => host.environment.requestReceipt(node, address, caller))
}
