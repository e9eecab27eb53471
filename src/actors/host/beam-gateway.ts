// Elixir and Erlang reach actors through the `tsunagi_actors` process of any host, which forwards their calls:
//
//   call  {Class, Id, Method, Args[, Meta]}                  a new call, which is lost if this host fails
//   call  {once, {Caller, Number, IsRepeated, Ms}, Request}  the same, but the caller may repeat it through another host
//   send  {received, Class, Id, Caller, Number}              the caller has the reply, so the actor can drop it
//
// The reply is `{ok, Value}` or `{error, #{name, message, code}}`. A host that closes answers `once` with `closed`.
import { errorMessage, OptionError } from '../../base/errors.ts'
import { withTimeout } from '../../base/wait.ts'
import type { CallSettings } from '../../calls/caller/call-settings.ts'
import { snapshotMeta } from '../../calls/protocol/wire.ts'
import { collectStream, isAsyncIterable } from '../../calls/streams/streams.ts'
import type { From } from '../../erlang/process/from.ts'
import { atom, isAtom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import { envelope, isList } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import type { NodeInternals } from '../../node/node-internals.ts'
import { callActor, DEFAULT_CALL_SETTINGS, resolveActorOptions } from '../caller/actor-call.ts'
import type { ActorClient } from '../caller/client.ts'
import type { CallOrigin } from '../caller/router.ts'
import { actorAddress } from '../protocol/wire.ts'

const ONCE = atom('once')
const RECEIVED = atom('received')
const CLOSED = atom('closed')

/** Forwards the calls of BEAM processes to actors, which may be on any host. */
export class BeamGateway {
  readonly #node: NodeInternals
  readonly #client: ActorClient

  constructor(node: NodeInternals, client: ActorClient) {
    this.#node = node
    this.#client = client
  }

  /** Answers a `GenServer.call`. Never rejects. */
  async call(message: Term, from: From): Promise<void> {
    const isOnce = isTuple(message) && message.length === 3 && message[0] === ONCE
    try {
      const value = await (isOnce ? this.#forward(message[2], ...parseOrigin(message[1])) : this.#forward(message))
      from.reply(envelope(atom('ok'), value as Term))
    } catch (error) {
      const { name = 'Error', code = null } = error instanceof Error ? (error as NodeJS.ErrnoException) : {}
      const failure = tuple(atom('error'), { name, message: errorMessage(error), code })
      from.reply(isOnce && this.#client.isClosed ? CLOSED : failure)
    }
  }

  /** Handles a receipt, and ignores any other message. */
  receive(message: Term): void {
    if (!isTuple(message) || message[0] !== RECEIVED) return
    const [, className, id, caller, number] = message
    if (typeof className !== 'string' || typeof id !== 'string') return
    if (typeof caller !== 'number' || typeof number !== 'number') return
    this.#client.onReceipt?.(`${className}:${id}`, caller, number + 1)
  }

  async #forward(request: Term, origin?: CallOrigin, settings = DEFAULT_CALL_SETTINGS): Promise<unknown> {
    const [className, id, method, args, meta = {}] = isTuple(request) && request.length <= 5 ? request.map(toName) : []
    if (typeof method !== 'string' || !isList(args)) {
      throw new OptionError('request', request, '{class, id, method, args}, such as {"Room", "lobby", :join, ["ada"]}')
    }

    const fields: unknown = meta instanceof Map ? Object.fromEntries(meta) : meta
    if (!isPlainObject(fields)) throw new OptionError('meta', undefined, '', 'meta: expected a map')

    const { calls, limits } = this.#node
    const address = actorAddress(className as string, id as string)
    const snapshot = snapshotMeta(fields, limits.callMetaBytes, calls.core.options.types)
    const result = await this.#client.rejectUnknownClass(className as string, (signals) => {
      const own = { ...settings, meta: snapshot, signals, isFromBeam: true }
      return callActor(this.#client, { address, method, module: className as string, origin }, args, own)
    })
    return isAsyncIterable(result) ? this.#collect(result as AsyncIterableIterator<unknown>, settings.timeout) : result
  }

  /** A `GenServer.call` has a single reply, so a stream becomes a list. */
  async #collect(stream: AsyncIterableIterator<unknown>, timeout: number): Promise<unknown[]> {
    const { calls, clock, limits } = this.#node
    const collect = (signal: AbortSignal): Promise<unknown[]> =>
      collectStream(stream, limits.mailboxBytes, signal, calls.core.options.types)
    try {
      return await withTimeout({ clock, timeout }, 'the stream did not end', collect)
    } finally {
      await stream.return?.()
    }
  }
}

/** @throws OptionError */
function parseOrigin(term: Term): [CallOrigin, CallSettings] {
  const [caller, number, isRepeated, timeout] = isTuple(term) ? term : []
  if (![caller, number, timeout].every(Number.isSafeInteger) || (number as number) <= 0) {
    throw new OptionError('request', term, '{caller, number, repeated?, timeout}')
  }
  const origin = { caller: caller as number, number: number as number, isRepeated: isRepeated === true }
  return [origin, resolveActorOptions({ timeout: timeout as number })]
}

/** Elixir code may write a name as an atom or as a string. */
function toName(term: Term): Term {
  return isAtom(term) ? term.name : term
}
