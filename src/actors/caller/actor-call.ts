import { OptionError, TsunagiError } from '../../base/errors.ts'
import { rejectUnknownOptions } from '../../base/options.ts'
import type { CallRouter } from '../../calls/caller/call-attempts.ts'
import { asIterable } from '../../calls/caller/call-promise.ts'
import { CALL_OPTIONS, type Callee, type CallSettings, resolveCallSettings } from '../../calls/caller/call-settings.ts'
import { TypedCall } from '../../calls/caller/outgoing.ts'
import type { CallChannel } from '../../calls/channel.ts'
import { UNAVAILABLE } from '../../calls/protocol/wire.ts'
import { checkAtom } from '../../erlang/kernel/rpc/exposed.ts'
import { atom, type Term } from '../../erlang/term/index.ts'
import type { ActorOptions } from '../api/actor.ts'
import { CONNECTION_METHODS, SYNC_METHOD } from '../protocol/connection-wire.ts'
import { ACTOR_SERVICE, MAX_TIMEOUT_MS, splitAddress } from '../protocol/wire.ts'
import type { Turn } from '../runtime/turn.ts'
import type { CallOrigin, RoutedCall } from './router.ts'

/** Longer than the failover from a frozen host, which takes about 10 s with `members`. */
const DEFAULT_TIMEOUT_MS = 15_000
export const DEFAULT_CALL_SETTINGS = resolveActorOptions({})

/** What an {@link ActorCall} is sent through. */
export interface ActorCallRouter extends CallRouter<ActorCall> {
  readonly channel: CallChannel
}

/** The method that a call is for. `module` is the actor's class. */
export type ActorTarget = Pick<ActorCall, 'address' | 'method' | 'module'> & Pick<RoutedCall, 'origin'>

/** The router's record of a call to an actor. */
export class ActorCall implements RoutedCall, Callee {
  readonly outgoing: TypedCall<ActorCall>
  readonly module: string
  readonly method: string
  readonly address: string
  readonly origin: CallOrigin | undefined
  turn: Turn | undefined = undefined
  number = 0
  host: string | undefined = undefined
  mayHaveRun: boolean
  declined: Map<string, TsunagiError> | undefined = undefined
  readonly #router: CallRouter<ActorCall>

  constructor(router: ActorCallRouter, target: ActorTarget, args: readonly unknown[], settings: CallSettings) {
    const { address, method, module, origin } = target
    this.module = module
    this.method = method
    this.address = address
    this.origin = origin
    this.mayHaveRun = origin?.isRepeated === true
    this.#router = router
    this.outgoing = new TypedCall<ActorCall>(router.channel, router, this, args, settings)
  }

  attempt(host: string, header: Term): void {
    const node = atom(host)
    if (!this.outgoing.sendTo(node, { service: ACTOR_SERVICE, target: header }))
      this.#router.refused(this, node, UNAVAILABLE)
  }

  get kind(): 'actor' | undefined {
    return this.method === SYNC_METHOD ? undefined : 'actor'
  }

  get isSettled(): boolean {
    return this.outgoing.isSettled
  }

  fail(error: unknown): void {
    this.outgoing.fail(error)
  }
}

export function targetOf(address: string, method: string): ActorTarget {
  return { address, method, module: splitAddress(address)[0] }
}

/** Starts a call. Never throws. */
export function callActor(
  router: ActorCallRouter,
  target: ActorTarget,
  args: readonly unknown[],
  settings = DEFAULT_CALL_SETTINGS,
): Promise<unknown> {
  const { method, module } = target
  try {
    // A timeout's error needs the name as an atom, and nothing would catch an exception in its timer.
    checkAtom(method, 'method')
    if (CONNECTION_METHODS.has(method)) {
      throw new TsunagiError('ERR_RPC_UNDEF', `the actor class ${module} has no method ${method}`)
    }
    return new ActorCall(router, target, args, settings).outgoing.start()
  } catch (error) {
    return asIterable(Promise.reject(error))
  }
}

/** @throws OptionError */
export function resolveActorOptions(options: ActorOptions): CallSettings {
  rejectUnknownOptions(options, CALL_OPTIONS)
  const settings = resolveCallSettings({ ...options, timeout: options.timeout ?? DEFAULT_TIMEOUT_MS })
  if (settings.timeout <= MAX_TIMEOUT_MS) return { ...settings, maxTimeout: MAX_TIMEOUT_MS }
  throw new OptionError('timeout', settings.timeout, `at most ${MAX_TIMEOUT_MS} ms (use background work for more)`)
}
