import { Pending } from '../../../base/pending.ts'
import { deferred } from '../../../base/wait.ts'
import type { ConnectError } from '../../link/errors.ts'
import { NOCONNECTION } from '../../process/exit-reason.ts'
import type { RemoteSpawn, SpawnListener } from '../../process/remote-spawn.ts'
import { type DecodeOptions, EncodeError, type Pid, type Term } from '../../term/index.ts'
import { checkRestored } from '../../term/opaque-value.ts'
import { noConnection, type RpcOutcome, type RpcTarget, readErpcReply, refused, unwrapOutcome } from './outcome.ts'

/** A pending request to another node. It settles once; later events are ignored. */
export abstract class PendingRequest<Result> extends Pending<Result> implements SpawnListener {
  readonly result: Promise<Result>
  readonly terms: DecodeOptions | undefined
  readonly target: RpcTarget
  /** Called once, when the request settles. */
  onSettled: () => void = () => {}
  /** Tells the other side that the result is no longer needed. */
  abandon: (() => void) | undefined
  /** Returns the last dial error for the node, if any. */
  dialError: () => ConnectError | undefined = () => undefined
  spawn: RemoteSpawn | undefined

  constructor(target: RpcTarget, terms?: DecodeOptions) {
    const { promise, reject, resolve } = deferred<Result>()
    super(resolve, reject)
    this.result = promise
    this.target = target
    this.terms = terms
  }

  /** Runs a step of the request, unless it has settled. If the step throws, the request fails with that error. */
  try(step: () => void): void {
    if (this.isSettled) return
    try {
      step()
    } catch (error) {
      // The arguments are the fourth element of what is sent.
      this.giveUp(EncodeError.of(error, 3))
    }
  }

  refused(reason: Term): void {
    this.reject(refused(this.target, reason))
  }

  down(reason: Term): void {
    if (reason === NOCONNECTION) this.reject(noConnection(this.target, this.dialError()))
    else this.ended(reason)
  }

  /** Called when the spawned process exits. */
  protected abstract ended(reason: Term): void

  override giveUp(error: unknown): void {
    if (!this.isSettled) this.abandon?.()
    this.reject(error)
  }

  protected override settled(): void {
    this.onSettled()
  }
}

/** A call waiting for its result. */
export class PendingResult extends PendingRequest<Term> {
  protected ended(reason: Term): void {
    if (this.spawn !== undefined) this.settle(readErpcReply(this.spawn.ref, reason))
  }

  settle(outcome: RpcOutcome): void {
    try {
      this.resolve(checkRestored(unwrapOutcome(this.target, outcome)))
    } catch (error) {
      this.reject(error)
    }
  }
}

/** A spawn request waiting for the pid. */
export class PendingPid extends PendingRequest<Pid> {
  spawned(pid: Pid): void {
    this.abandon?.()
    this.resolve(pid)
  }

  protected ended(): void {}
}
