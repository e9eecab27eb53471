import { TsunagiError } from '../../base/errors.ts'
import { exact } from '../../erlang/term/exact.ts'
import type { Atom, Term } from '../../erlang/term/index.ts'
import { encodeCallValue, explainUnsendable } from '../protocol/call-values.ts'
import * as wire from '../protocol/wire.ts'
import { MAX_WINDOW_BYTES, MAX_WINDOW_ITEMS } from '../streams/window.ts'
import type { CallDeadline } from './call-deadline.ts'
import type { Callee, CallSettings } from './call-settings.ts'
import type { CallerChannel } from './caller-channel.ts'
import { isUpload, OutgoingUploads, type UploadOwner } from './outgoing-uploads.ts'

/** Where an attempt goes on its node. */
export interface Destination {
  readonly service: Atom
  /** Identifies the callee within the service. */
  readonly target: Term
  /** Whether the node must queue the call, rather than refuse it as `busy`. */
  readonly insists?: boolean
}

/** What a call sends. It is a snapshot, because the application may change the arguments before an attempt is made. */
export class CallRequest {
  /** The number of arguments, without the signals among them. */
  readonly arity: number
  /** Those of the proxy, of an outer call and of the arguments. */
  readonly signals: readonly AbortSignal[]
  /** The call must close these, however it ends. */
  uploads: OutgoingUploads | undefined = undefined
  readonly #callee: Callee
  readonly #settings: CallSettings
  readonly #args: Term
  readonly #signalPositions: Term

  /** @throws EncodeError */
  constructor(
    channel: CallerChannel,
    callee: Callee,
    given: readonly unknown[],
    settings: CallSettings,
    owner: UploadOwner,
  ) {
    this.#callee = callee
    this.#settings = settings

    const copy = wire.copyPlainData(given)
    const split = copy === undefined ? wire.splitSignals(given) : undefined
    const args = split?.args ?? given
    this.#args = copy === undefined ? this.#encode(channel, args, owner) : exact(copy)
    this.arity = args.length
    this.#signalPositions = settings.isFromBeam ? wire.FROM_BEAM : split?.positions
    this.signals = split === undefined ? settings.signals : [...settings.signals, ...split.signals]
  }

  /** Whether an error is the reason of a signal that the call has inherited. One in the arguments is meant to abort. */
  isInheritedAbort(error: unknown): boolean {
    return this.#signalPositions === undefined && this.signals.some(({ reason }) => reason === error)
  }

  /** Builds the `call` message of an attempt. */
  toMessage(id: number, to: Destination, { deadline, timeoutMs }: CallDeadline, traceToken: Term): Term[] {
    const { meta, readAhead, readAheadBytes } = this.#settings
    const hasDeadline = timeoutMs !== Number.POSITIVE_INFINITY
    const message = [
      wire.CALL,
      id,
      to.service,
      to.target,
      this.#callee.method,
      this.#args,
      this.#signalPositions,
      // An absent value is sent as 0, which is cheaper than an atom.
      traceToken ?? 0,
      hasDeadline ? Math.ceil(deadline - timeoutMs) : undefined,
      hasDeadline ? timeoutMs : undefined,
      meta ?? 0,
    ]
    if (this.uploads !== undefined) message.push(exact(this.uploads.headers))
    if (readAhead !== MAX_WINDOW_ITEMS || to.insists || readAheadBytes !== MAX_WINDOW_BYTES) {
      if (this.uploads === undefined) message.push(0)
      message.push(readAhead, to.insists === true, readAheadBytes)
    }
    return message
  }

  #encode({ core, transport }: CallerChannel, args: readonly unknown[], owner: UploadOwner): Term {
    const { types } = core.options
    const { method, module } = this.#callee
    try {
      if (args.some((arg) => isUpload(arg, types))) {
        this.uploads = new OutgoingUploads(args, transport, types, owner, this.#settings)
        if (this.#settings.allowsUploads !== true) {
          const why = 'only the methods of a module can take a stream or a Blob as an argument'
          throw new TsunagiError('ERR_UNSUPPORTED', `${module}.${method} was not called: ${why}`)
        }
      }
      return encodeCallValue(this.uploads?.args ?? args, types) as unknown as Term
    } catch (error) {
      this.uploads?.close()
      throw explainUnsendable(error, `${module}.${method}`, 'arguments')
    }
  }
}
