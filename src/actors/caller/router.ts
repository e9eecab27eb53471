import type { Clock, Timer } from '../../base/clock.ts'
import { type ErrorCode, TsunagiError } from '../../base/errors.ts'
import { setLatest } from '../../base/maps.ts'
import { describeUnreachable } from '../../base/node-name.ts'
import type { PeerHealth } from '../../base/peer-health.ts'
import { UNAVAILABLE } from '../../calls/protocol/wire.ts'
import { isTuple, type Term } from '../../erlang/term/index.ts'
import { pickOwner } from '../../store/locks/rendezvous-hash.ts'
import {
  DECLINED,
  encodeHeader,
  FROM_TURN,
  INTERRUPTED,
  MOVED,
  REDIRECTED,
  REJECTED,
  REPEATED,
  splitAddress,
  UNOWNED,
} from '../protocol/wire.ts'
import type { AwaitedCall, Turn } from '../runtime/turn.ts'

/** A call is sent again immediately this often, which covers a redirect or a failover. Then it backs off. */
const IMMEDIATE_RETRIES = 3
const MAX_RETRY_DELAY_MS = 100
/** Until a refusal is this old, an attempt in flight is probably about to get the same one. */
const RECENT_REFUSAL_MS = 1000
const MAX_REMEMBERED_REDIRECTS = 100_000

/** The identity that a BEAM process has given its call, so that any host can send it again. See `CallHeader`. */
export interface CallOrigin {
  readonly caller: number
  readonly number: number
  /** Whether an attempt through another host may have run. */
  readonly isRepeated: boolean
}

/** A call, as its {@link ActorRouter} sees it. */
export interface RoutedCall extends AwaitedCall {
  /** The turn that is waiting for this call, if an actor has made it. */
  readonly turn: Turn | undefined
  readonly isSettled: boolean
  /** Set if this node only forwards the call. */
  readonly origin?: CallOrigin | undefined
  number: number
  host: string | undefined
  /** An earlier attempt may have changed the state, so a refusal no longer proves that the call has had no effect. */
  mayHaveRun: boolean
  /** The hosts that cannot run this call, each with its reason. */
  declined: Map<string, TsunagiError> | undefined
  /** Starts an attempt. An earlier one keeps running, but its outcome is ignored. */
  attempt(host: string, header: Term): void
  fail(error: unknown): void
}

/** Everything that an {@link ActorRouter} needs from its node. */
export interface RouterEnvironment {
  readonly caller: number
  readonly clock: Clock
  readonly health: PeerHealth
  /** The nodes that host a class and are not leaving. */
  hosts(className: string): readonly string[]
  /** False also if the node's name now belongs to another cluster, which has its own actor at this address. */
  isConnected(node: string, address: string): boolean
}

/** The unanswered calls to one actor. A route outlives them briefly, so that a busy actor's host is chosen only once. */
class Route {
  /** See {@link routeKey}. */
  readonly key: string
  readonly address: string
  /** Oldest first. */
  readonly calls: RoutedCall[]
  /** Where calls are sent. Undefined after a refusal: new calls then wait, and all are sent again in order. */
  host: string | undefined
  isRedirected = false
  inFlight = 0
  retries = 0
  /** The hosts that have turned these calls away since the last reply. */
  avoided: Set<string> | undefined
  /** The last refusal, if it has named the actor's host. */
  moved: { readonly by: string; readonly to: string; readonly at: number } | undefined
  timer: Timer | undefined
  /** See {@link ActorRouter.whenSettled}. */
  waiter: { readonly lastNumber: number; notify(): void } | undefined

  constructor(key: string, first: RoutedCall) {
    this.key = key
    this.address = first.address
    this.calls = [first]
  }
}

/**
 * Delivers a node's calls to their actors. A call first goes to the host that rendezvous hashing picks, which either
 * starts the actor or names the host that has it. Calls are sent again until they have a reply, and the actor's
 * `ReplyCache` makes sure that each runs once, after the ones before it.
 */
export class ActorRouter {
  /** The number of calls without an outcome. */
  unanswered = 0
  readonly #environment: RouterEnvironment
  readonly #routes = new Map<string, Route>()
  /** The hosts of actors that are not where hashing would put them. */
  readonly #redirects = new Map<string, string>()
  #checks = 0
  #lastNumber = 0

  constructor(environment: RouterEnvironment) {
    this.#environment = environment
  }

  dispatch(call: RoutedCall): void {
    const { address, turn } = call
    call.number = ++this.#lastNumber
    this.unanswered++
    if (turn !== undefined) turn.awaited = (turn.awaited ?? new Set<AwaitedCall>()).add(call)
    if (this.#routes.size === 0) this.#environment.health.watch(this.#check)

    const key = routeKey(call)
    const known = this.#routes.get(key)
    const previous = known?.calls.at(-1)
    // A route without calls has not been told if its host has gone.
    if (known !== undefined && (previous !== undefined || this.#isReachable(known.host as string, address))) {
      known.calls.push(call)
      if (known.host !== undefined) this.#send(known, call, previous)
      return
    }

    const route = new Route(key, call)
    this.#routes.set(key, route)
    this.#resume(route)
  }

  /** Handles a refusal from `protocol/wire.ts`. */
  refused(call: RoutedCall, host: string, reason: Term): void {
    const route = this.#routes.get(routeKey(call)) as Route
    const [kind, detail, message] = isTuple(reason) ? reason : [reason]
    const toError = (): TsunagiError => new TsunagiError(detail as ErrorCode, String(message))

    if (kind === REJECTED && !call.mayHaveRun) return call.fail(toError())
    if (kind === INTERRUPTED) call.mayHaveRun = true
    if (kind === DECLINED) call.declined = (call.declined ?? new Map()).set(host, toError())
    if (kind === DECLINED || kind === UNAVAILABLE) route.avoided = (route.avoided ?? new Set<string>()).add(host)
    if (kind === DECLINED || kind === UNAVAILABLE || kind === UNOWNED) this.#redirects.delete(call.address)

    route.moved = undefined
    if (kind === MOVED && typeof detail === 'string') {
      route.moved = { by: host, to: detail, at: this.#environment.clock.now() }
      setLatest(this.#redirects, call.address, detail, MAX_REMEMBERED_REDIRECTS)
      const ownersError = call.declined?.get(detail)
      if (ownersError !== undefined && !call.mayHaveRun) return call.fail(ownersError)
    }

    route.host = undefined
    this.#attemptEnded(route, call)
  }

  /** The connection was lost while the call was in flight. */
  lost(call: RoutedCall): void {
    const route = this.#routes.get(routeKey(call)) as Route
    call.mayHaveRun = true
    route.host = undefined
    this.#attemptEnded(route, call)
  }

  /** The call has its outcome, or its caller has given up. */
  settled(call: RoutedCall): void {
    const route = this.#routes.get(routeKey(call))
    if (route === undefined || call.number === 0) return
    this.unanswered--
    call.turn?.awaited?.delete(call)

    if (route.calls[0] === call) route.calls.shift()
    else route.calls.splice(route.calls.indexOf(call), 1)

    const { waiter } = route
    if (waiter !== undefined && this.oldestUnsettled(call.address) > waiter.lastNumber) {
      route.waiter = undefined
      waiter.notify()
    }

    if (route.calls.length === 0 && (route.host === undefined || call.origin !== undefined)) {
      route.timer?.cancel()
      this.#routes.delete(route.key)
    } else if (call.host !== undefined) {
      route.retries = 0
      route.avoided = undefined
      this.#attemptEnded(route, call)
    }
  }

  /** No call to the actor with a lower number will be sent again. */
  oldestUnsettled(address: string): number {
    return this.#routes.get(address)?.calls[0]?.number ?? this.#lastNumber + 1
  }

  /** Calls `notify` once the current calls to an actor have settled, if there are any. It replaces an earlier callback. */
  whenSettled(address: string, notify: () => void): void {
    const route = this.#routes.get(address)
    const last = route?.calls.at(-1)
    if (route !== undefined && last !== undefined) route.waiter = { lastNumber: last.number, notify }
  }

  /** Explains why a call has no reply yet. */
  describeDelay(call: RoutedCall): string {
    const { address, declined, host } = call
    const { clock, isConnected } = this.#environment
    const moved = this.#routes.get(routeKey(call))?.moved
    if (moved !== undefined && clock.now() - moved.at < RECENT_REFUSAL_MS) {
      const { by, to } = moved
      if (to === by || !isConnected(to, address)) return `it is on ${describeUnreachable(to, by)}`
    }

    if (host !== undefined) return `it is waiting on ${host}`
    const [className] = splitAddress(address)
    if (this.#environment.hosts(className).length === 0) {
      return `no connected node has called hostActors({ ${className} }), or no host can reach the actors' store`
    }

    const owner = this.#redirects.get(address)
    if (owner !== undefined && !this.#isReachable(owner, address)) return `its host, ${owner}, is not responding`
    return lastError(declined)?.message ?? "no host could start it. Check the state of the actors' store"
  }

  /** Fails all calls. */
  close(error: Error): void {
    const calls = [...this.#routes.values()].flatMap((route) => {
      route.timer?.cancel()
      return route.calls
    })
    this.#routes.clear()
    for (const call of calls) call.fail(error)
  }

  #send(route: Route, call: RoutedCall, previous: RoutedCall | undefined): void {
    const { address, origin, turn } = call
    const { caller } = origin ?? this.#environment
    const { number } = origin ?? call
    const oldest = (origin ?? (route.calls[0] as RoutedCall)).number
    const flags =
      (turn === undefined ? 0 : FROM_TURN) | (route.isRedirected ? REDIRECTED : 0) | (call.mayHaveRun ? REPEATED : 0)

    call.host = route.host
    route.inFlight++
    call.attempt(
      route.host as string,
      encodeHeader({ address, caller, number, previous: previous?.number ?? 0, oldest, flags }),
    )
  }

  /** Waiting for every attempt to end before the calls are sent again avoids repeating a call that is running. */
  #attemptEnded(route: Route, call: RoutedCall): void {
    call.host = undefined
    route.inFlight--
    if (route.host !== undefined || route.inFlight > 0) return

    if (++route.retries <= IMMEDIATE_RETRIES) this.#resume(route)
    else this.#resumeLater(route)
  }

  #resumeLater(route: Route): void {
    const delay = Math.min(MAX_RETRY_DELAY_MS, 2 ** route.retries)
    route.timer = this.#environment.clock.after(delay, () => this.#resume(route))
  }

  /** Chooses a host, and sends all calls to it. */
  #resume(route: Route): void {
    const host = this.#chooseHost(route)
    if (host !== undefined) return this.#sendAll(route, host)

    route.retries++
    route.avoided = undefined
    this.#resumeLater(route)
    for (const call of [...route.calls]) {
      const error = lastError(call.declined)
      if (error !== undefined && !call.mayHaveRun) call.fail(error)
    }
  }

  #sendAll(route: Route, host: string): void {
    route.host = host
    route.isRedirected = this.#redirects.size > 0 && this.#redirects.get(route.address) === host

    let previous: RoutedCall | undefined
    for (const call of [...route.calls]) {
      this.#send(route, call, previous)
      if (!call.isSettled) previous = call
    }
  }

  #chooseHost({ address, avoided }: Route): string | undefined {
    const owner = this.#redirects.size === 0 ? undefined : this.#redirects.get(address)
    if (owner !== undefined && this.#isReachable(owner, address)) return owner

    const hosts = this.#environment.hosts(address.slice(0, address.indexOf(':')))
    const first = pickOwner(hosts, address)
    const isUsable = (host: string): boolean => avoided?.has(host) !== true && this.#isReachable(host, address)
    return first === undefined || isUsable(first) ? first : pickOwner(hosts.filter(isUsable), address)
  }

  #isReachable(host: string, address: string): boolean {
    return !this.#environment.health.isSuspect(host) && this.#environment.isConnected(host, address)
  }

  /** A frozen host stays connected long after its lock has ended, so its callers must look for its successor. */
  readonly #check = (): boolean => {
    // There can be very many routes, so they are visited only every other time.
    if (++this.#checks % 2 === 1) return true
    for (const route of [...this.#routes.values()]) {
      if (route.calls.length === 0) this.#routes.delete(route.key)
      const host = route.calls.find((call) => call.host !== undefined)?.host
      if (host === undefined) continue

      if (this.#isReachable(host, route.address)) this.#environment.health.probe(host)
      else this.#reroute(route)
    }
    return this.#routes.size > 0
  }

  /**
   * Repeats a suspect host's calls on another host, which runs them only if the suspect has lost its lock. If the
   * suspect recovers instead, the calls return to it and get the replies of their first attempts.
   */
  #reroute(route: Route): void {
    route.avoided = undefined
    const host = this.#chooseHost(route)
    if (host === undefined) return

    for (const call of route.calls) {
      call.mayHaveRun ||= call.host !== undefined
      call.host = undefined
    }
    route.inFlight = 0
    this.#sendAll(route, host)
  }
}

/** A forwarded call has a route of its own, because it has no place in the order of this node's calls. */
function routeKey({ address, number, origin }: RoutedCall): string {
  return origin === undefined ? address : `${address}\0${number}`
}

function lastError(declined: RoutedCall['declined']): TsunagiError | undefined {
  return [...(declined?.values() ?? [])].at(-1)
}
