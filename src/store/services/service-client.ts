import { hasCode, OptionError, TsunagiError } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { describeUnreachable } from '../../base/node-name.ts'
import { rejectUnknownOptions } from '../../base/options.ts'
import { explainStall } from '../../base/process-stall.ts'
import { queueMicrotask, wallClock, yieldToEventLoop } from '../../base/timers.ts'
import { isTimeoutReason, WAIT_OPTIONS, type WaitOptions, withTimeout } from '../../base/wait.ts'
import type { PgScope } from '../../erlang/kernel/pg/pg-scope.ts'
import { recordCallTimeout, TIMED_OUT_CALLS } from '../../erlang/process/failing-calls.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { type Pid, type Sendable, type Term, tuple } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { LocalNode } from '../../node/local-node.ts'
import type { Roles } from '../locks/roles.ts'
import { PendingWrites, SERVICE_CALL_WEIGHT } from '../values/pending-writes.ts'
import type { ServiceReply } from './call-processor.ts'
import { ServiceCaller, type SizedCall } from './caller.ts'
import { AWAITED, QUERY_NUMBER, RESEND_DELAY_MS, type ReplyMessage, sendInBatches, toPayload } from './messages.ts'
import type { Transaction } from './transaction.ts'

/** The process group scope for service instances. Each instance joins the group named after its service. */
export const SERVICE_SCOPE = 'tsunagi_service'

/** Longer than a failover, which takes about 9 s in an embedded store. */
const CALL_TIMEOUT_MS = 10_000

/** A client that calls a service's instance on whichever node it runs. Returned by `node.service`. */
export interface ServiceClient {
  readonly name: string
  /** The node on which the instance runs; undefined if none is known. */
  readonly node: string | undefined

  /**
   * Calls the service and resolves with its reply. If no instance is running, the call waits for one. If the instance
   * stops before replying, the call is resent to its successor, and changes that were already committed are not
   * repeated.
   *
   * @throws TsunagiError `ERR_SERVICE` with the message of the handler's error, `ERR_TIMEOUT` after `timeout` ms
   *   (default 10,000; the call may still take effect), `ERR_LIMIT` if the request is too large for a message or
   *   too many calls are pending, `ERR_LINK_FULL`, `ERR_CLOSED`, `ERR_UNSUPPORTED` if a handler of this service waits for the call; the signal's
   *   reason; EncodeError
   */
  call<Reply extends Sendable = Term>(request: Sendable, options?: WaitOptions): Promise<Reply>
}

export class ServiceClientImpl implements ServiceClient {
  readonly name: string
  readonly #host: LocalNode
  readonly #scope: PgScope
  readonly #process: ServiceProcess
  readonly #id: string
  readonly #caller: ServiceCaller<Pid>
  /** The reject functions of pending calls, by call number. */
  readonly #rejecters = new Map<number, (error: unknown) => void>()
  readonly #pending = new PendingWrites('service calls', 'Await earlier calls first')
  #closed: TsunagiError | undefined
  /** The most recently started instance that this node knows of. */
  #instance: Pid | undefined

  constructor(host: LocalNode, name: string) {
    this.name = name
    this.#host = host
    // Each client adds listeners.
    this.#scope = host.pg(SERVICE_SCOPE).setMaxListeners(0)
    this.#process = internalsOf(host).serve(undefined, { ...internalsOf(host).terms }, (message) => {
      for (const [number, isError, value] of message as ReplyMessage) {
        if (number === QUERY_NUMBER) this.#listAwaited(value as Pid)
        else this.#caller.answered(number, { isError, value })
      }
    })

    const { pid } = this.#process
    this.#id = `${host.name} ${pid}`
    this.#caller = new ServiceCaller<Pid>({
      send: (instance, calls) => {
        const send = (batch: readonly SizedCall[]): void => {
          const list = batch.map(({ slot, number, request }) => tuple(slot, number, request))
          this.#process.send(instance, tuple(pid, this.#id, list, Math.floor(wallClock() / 1000)))
        }
        sendInBatches(calls, internalsOf(host).limits, send, ({ number }, error) =>
          this.#rejecters.get(number)?.(error),
        )
      },
      later: queueMicrotask,
    })

    const find = (): void => this.#setInstance(this.#scope.members(name).at(-1))
    this.#scope.on('join', (group, pids) => {
      if (group === name) this.#setInstance(pids.at(-1))
    })
    this.#scope.on('leave', (group, pids) => {
      if (group === name && pids.some((left) => left.equals(this.#instance))) find()
    })
    find()

    internalsOf(host).closeFirst(() => {
      this.#closed = new TsunagiError('ERR_CLOSED', `the node ${host.name} is closed`)
      for (const reject of this.#rejecters.values()) reject(this.#closed)
      this.#process.end()
    })
  }

  get node(): string | undefined {
    return this.#instance?.node
  }

  call<Reply extends Sendable = Term>(request: Sendable, options: WaitOptions = {}): Promise<Reply> {
    try {
      // The promise is derived, so that a rejection that nobody handles is still reported.
      return this.#pending.track(() => this.#call<Reply>(request, options), SERVICE_CALL_WEIGHT).then()
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async #call<Reply>(request: Sendable, options: WaitOptions): Promise<Reply> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    options.signal?.throwIfAborted()
    if (this.#closed !== undefined) throw this.#closed

    const { clock, limits, terms } = internalsOf(this.#host)
    const payload = toPayload(request, terms, limits)
    const handler = this.#candidate?.blockingCall()
    if (handler !== undefined) await this.#rejectDeadlock(handler)

    let number = 0
    const answer = new Promise<ServiceReply>((resolve, reject) => {
      number = this.#caller.call(payload, resolve)
      this.#rejecters.set(number, reject)
    })

    const { timeout = CALL_TIMEOUT_MS, signal } = options
    const { conditions } = this.#host
    const timeoutError = (): Error => {
      recordCallTimeout(conditions, `the service ${this.name}`, timeout, this.node)
      const unused = internalsOf(this.#host).groups.explainUnused('service', this.name)
      const why =
        this.#instance === undefined
          ? `no reachable node runs it${this.describeHolder() ?? unused}`
          : `it runs on ${this.node}`
      return new TsunagiError(
        'ERR_TIMEOUT',
        `the service ${this.name} did not answer within ${Math.round(timeout)} ms: ${explainStall(timeout) ?? why}`,
      )
    }

    const startedAt = signal === undefined ? 0 : clock.now()
    try {
      const { isError, value } = await withTimeout({ clock, timeout, signal }, timeoutError, answer)
      if (conditions.has(TIMED_OUT_CALLS)) conditions.clear(TIMED_OUT_CALLS, `the service ${this.name}`)
      if (isError) throw new TsunagiError('ERR_SERVICE', `the service ${this.name} failed: ${value}`)
      return value as Reply
    } catch (error) {
      if (isTimeoutReason(error))
        recordCallTimeout(conditions, `the service ${this.name}`, clock.now() - startedAt, this.node)
      throw error
    } finally {
      this.#rejecters.delete(number)
      this.#caller.forget(number)
    }
  }

  get #candidate(): Candidate | undefined {
    return candidates.get(this.#host)?.get(this.name)
  }

  /** Continues a timeout's message if the instance is on an unreachable node. Only a candidate can tell. */
  describeHolder(): string | undefined {
    const host = this.#host
    const { role = '', roles } = this.#candidate ?? {}
    const holder = roles?.holder('singleton', role)?.node
    if (roles === undefined || holder === undefined) return undefined

    const isReachable =
      holder === host.name ? !roles.isHeldByNamesake('singleton', role) : host.nodes().includes(holder)
    return isReachable ? undefined : `. The instance is on ${describeUnreachable(holder, host.name)}`
  }

  /** A handler's call to its own service runs after that handler. So the handler must return without waiting for it. */
  async #rejectDeadlock(handler: Transaction): Promise<void> {
    await yieldToEventLoop()
    if (this.#closed !== undefined) throw this.#closed
    if (!handler.isRunning) return
    const problem = `the service ${this.name} runs one handler at a time, so its handler cannot wait for a call to it`
    throw new TsunagiError('ERR_UNSUPPORTED', `${problem}: call a shared function instead`)
  }

  /** The instance holds this client's calls until it gets the list. */
  #listAwaited(instance: Pid): void {
    const awaited = instance.equals(this.#instance) ? this.#caller.pending : []
    const list = awaited.map(({ slot, number }) => tuple(slot, number))
    try {
      this.#process.send(instance, tuple(this.#process.pid, this.#id, list, AWAITED))
    } catch (error) {
      if (!hasCode(error, 'ERR_LINK_FULL')) throw error
      internalsOf(this.#host).clock.after(RESEND_DELAY_MS, () => this.#closed ?? this.#listAwaited(instance))
    }
  }

  #setInstance(instance: Pid | undefined): void {
    this.#instance = instance
    this.#caller.instanceChanged(instance)
  }
}

/** A {@link ServiceClient} with checked requests and replies. Returned by `node.service<Request, Reply>`. */
export interface TypedServiceClient<Request extends Sendable, Reply> extends Omit<ServiceClient, 'call'> {
  /** See {@link ServiceClient.call}. The types are not checked at run time. */
  call(request: Request, options?: WaitOptions): Promise<Reply>
}

/** What the clients on a node know from the store, while that node is a candidate to run their service. */
interface Candidate {
  readonly roles: Roles
  /** The name of the service's singleton. */
  readonly role: string
  /** See `CallProcessor.blockingCall`. */
  blockingCall(): Transaction | undefined
}

const candidates = new WeakMap<LocalNode, Map<string, Candidate>>()

/**
 * Lets a node's calls to a service name the holder of its role when they time out, and keeps them from deadlocking the
 * service, until the returned function is called.
 */
export function steerCalls(host: LocalNode, name: string, candidate: Candidate): () => void {
  const known = getOrAdd(candidates, host, () => new Map<string, Candidate>()).set(name, candidate)
  return () => {
    if (known.get(name) === candidate) known.delete(name)
  }
}

const clients = new WeakMap<LocalNode, Map<string, ServiceClient>>()

/** Returns a node's client for a service, creating it on first use. @throws OptionError, TsunagiError `ERR_CLOSED` */
export function serviceClient(host: LocalNode, name: string): ServiceClient {
  if (typeof name !== 'string' || name === '') throw new OptionError('name', name, 'the name of a service')
  const known = getOrAdd(clients, host, () => new Map<string, ServiceClient>())
  return getOrAdd(known, name, () => new ServiceClientImpl(host, name))
}
