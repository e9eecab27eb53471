import { every, healthCheckClock, type Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { addListeners } from '../../base/events.ts'
import { getOrAdd } from '../../base/maps.ts'
import type { WaitOptions } from '../../base/wait.ts'
import type { PgScope, PgScopeEvents } from '../../erlang/kernel/pg/pg-scope.ts'
import { asInternalCall } from '../../erlang/process/response-times.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { type Atom, atom, isTuple, type Pid, type Term, tuple } from '../../erlang/term/index.ts'
import { isList } from '../../erlang/term/term.ts'
import { internalsOf } from '../../node/internals.ts'
import type { NodeInternals } from '../../node/node-internals.ts'
import { LOSSLESS } from '../delivery.ts'
import type { EngineContext, PubSubHost } from '../engine.ts'
import { MAX_CLEARED_BYTES, type RetainedStamp } from '../retained.ts'
import { readStamp } from './messages.ts'

/** The pg scope in which Tsunagi nodes find each other. Each pub/sub is a group. */
const SCOPE = 'tsunagi.pubsub'
const COUNT = atom('count')
const RETAINED = atom('retained')
const ERROR = atom('error')
/** Maximum size of the retained values in one reply. The requesting node then asks for the rest. */
const MAX_REPLY_BYTES = 1024 * 1024
/** How often a node that has ignored a retained value checks whether its clock has been corrected. */
const CLOCK_CHECK_INTERVAL_MS = 5000

/** Which retained values to request: all that are newer than this node's, or only for topics that have none here. */
type Wanted = 'newer' | 'missing'

/**
 * Adds subscriber counts and retained values, which the Phoenix.PubSub protocol lacks. Tsunagi nodes exchange them
 * between processes in a separate pg scope. BEAM nodes do not participate.
 *
 *     call  {count, Topic}                                       → Count
 *     call  {retained, [{Topic, Time, Node}]} (known values)     → {More, [{Topic, Message, {Time, Node}}]} (newer values)
 */
export class TsunagiExtension {
  readonly #context: EngineContext
  readonly #scope: PgScope
  readonly #process: ServiceProcess
  readonly #release: () => void
  readonly #stop: () => void
  readonly #byNode = new Map<Atom, Pid>()
  /** Nodes to request retained values from. They are queried one at a time, because most have the same values. */
  readonly #queue = new Map<Atom, Wanted>()
  #requesting = false
  /** Set while values are missing because of their stamps. `time` is the earliest of those stamps. */
  #ignored: { time: number; readonly timer: Timer } | undefined
  #hasWarnedAboutClock = false
  readonly #closing = new AbortController()

  /** @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED` */
  constructor(context: EngineContext) {
    this.#context = context
    const { host, name } = context
    const { scope, release } = shareScope(host, SCOPE)
    this.#scope = scope
    this.#release = release
    this.#process = internalsOf(host).serve(undefined, { binaries: 'auto', maps: 'auto' }, () => {})
    this.#process.servesWhileLeaving = true
    this.#process.callHandler = (request) => this.#handleCall(request)

    const joined = (group: Term, pids: readonly Pid[]): void => {
      if (group === name) for (const pid of pids) this.#add(pid)
    }
    const left = (group: Term, pids: readonly Pid[]): void => {
      if (group === name) for (const pid of pids) this.#remove(pid)
    }
    this.#stop = addListeners<PgScopeEvents>(scope, { join: joined, leave: left })
    joined(name, scope.members(name))
    scope.join(name, this.#process.pid)
  }

  /** The number of subscriptions to a topic on each other node. Nodes that do not reply are omitted. */
  async count(topic: string, options: WaitOptions): Promise<Map<string, number>> {
    // Nodes that have just connected may not be in the scope yet.
    await this.#scope.ready(options).catch(() => {})
    const asked = Array.from(this.#byNode, async ([node, pid]) => {
      const count = await asInternalCall(() => this.#context.host.call(pid, tuple(COUNT, topic), options))
      return [node.name, count] as const
    })

    const counts = new Map<string, number>()
    for (const result of await Promise.allSettled(asked)) {
      if (result.status === 'fulfilled' && Number.isSafeInteger(result.value[1])) {
        counts.set(result.value[0], result.value[1] as number)
      }
    }

    options.signal?.throwIfAborted()
    if (this.#closing.signal.aborted) throw this.#closing.signal.reason
    return counts
  }

  /**
   * Call this for every stamp from another node. A device without a real-time clock can start days behind, and then
   * ignores all retained values. They are requested again once the clock allows them.
   */
  checkStamp({ node, time }: RetainedStamp): void {
    const { host, logger, name, retained } = this.#context
    if (!retained?.isTooFarAhead(time) || this.#closing.signal.aborted) return

    const clock = healthCheckClock(internalsOf(host).clock)
    this.#ignored ??= { time, timer: every(CLOCK_CHECK_INTERVAL_MS, clock, () => this.#requestIgnored()) }
    this.#ignored.time = Math.min(this.#ignored.time, time)

    if (this.#hasWarnedAboutClock) return
    this.#hasWarnedAboutClock = true
    const problem = `ignoring retained values from ${node}, which are over a day ahead of this machine's clock`
    logger.warn({ pubsub: name, node }, `pub/sub ${name}: ${problem}. Synchronize the clocks of both machines`)
  }

  #requestIgnored(): void {
    if (this.#ignored === undefined || this.#context.retained?.isTooFarAhead(this.#ignored.time)) return
    this.#ignored.timer.cancel()
    this.#ignored = undefined
    // A value that was published by a slow clock looks older than the one it replaced, which must not come back.
    for (const node of this.#byNode.keys()) if (!this.#queue.has(node)) this.#queue.set(node, 'missing')
    void this.#requestAll()
  }

  close(): void {
    this.#ignored?.timer.cancel()
    this.#stop()
    this.#closing.abort(new TsunagiError('ERR_CLOSED', `the pub/sub ${this.#context.name} is closed`))
    this.#process.end()
    this.#release()
    this.#byNode.clear()
    this.#queue.clear()
  }

  #add(pid: Pid): void {
    if (pid.node === this.#context.host.name) return
    this.#byNode.set(pid.nodeAtom, pid)
    if (this.#context.retained === undefined) return
    this.#queue.set(pid.nodeAtom, 'newer')
    void this.#requestAll()
  }

  #remove(pid: Pid): void {
    if (this.#byNode.get(pid.nodeAtom)?.equals(pid) !== true) return
    this.#byNode.delete(pid.nodeAtom)
    this.#queue.delete(pid.nodeAtom)
  }

  #handleCall(request: Term): Term {
    if (isTuple(request) && request.length === 2) {
      const [what, about] = request
      if (what === COUNT && typeof about === 'string') return this.#context.localCount(about)
      if (what === RETAINED && isList(about)) return this.#laterThan(about)
    }
    return tuple(ERROR, atom('badarg'))
  }

  #laterThan(digest: readonly Term[]): Term {
    const known = new Map<string, RetainedStamp>()
    for (const entry of digest) {
      if (!isTuple(entry) || entry.length !== 3 || typeof entry[0] !== 'string') continue
      const stamp = readStamp(tuple(entry[1], entry[2]))
      if (stamp !== undefined) known.set(entry[0], stamp)
    }

    const { values, more } = this.#context.retained?.laterThan(known, MAX_REPLY_BYTES) ?? { values: [], more: false }
    return tuple(
      more,
      values.map(({ topic, stamp, encoded }) =>
        tuple(topic, encoded as unknown as Term, tuple(stamp.time, stamp.node)),
      ),
    )
  }

  async #requestAll(): Promise<void> {
    if (this.#requesting) return
    this.#requesting = true
    for (const [node, wanted] of this.#queue) {
      this.#queue.delete(node)
      try {
        await this.#request(node, wanted)
      } catch (error) {
        // The node has left or is not responding. Other nodes have the same values, and this one is queried again when
        // it rejoins.
        const { logger, name } = this.#context
        logger.debug(
          { err: error, pubsub: name, node: node.name },
          `pub/sub ${name}: cannot get retained values from ${node.name}`,
        )
      }
    }

    this.#requesting = false
  }

  async #request(node: Atom, wanted: Wanted): Promise<void> {
    const { retained, host } = this.#context
    if (retained === undefined) return

    // Request no more than this node can keep. Otherwise, syncing with a node that keeps more would never finish.
    for (let left = retained.maxBytes + MAX_CLEARED_BYTES; left > 0; left -= MAX_REPLY_BYTES) {
      const pid = this.#byNode.get(node)
      if (pid === undefined) return
      const digest = Array.from(retained.all(), ({ topic, stamp }) =>
        tuple(topic, wanted === 'missing' ? Number.MAX_SAFE_INTEGER : stamp.time, stamp.node),
      )
      const options = { terms: LOSSLESS, signal: this.#closing.signal }
      const answer = await asInternalCall(() => host.call(pid, tuple(RETAINED, digest), options))
      if (!isTuple(answer) || answer.length !== 2 || !isList(answer[1])) return
      let restoredCount = 0
      for (const value of answer[1]) if (this.#restore(value)) restoredCount++
      // If all values were already known, the next reply would be the same.
      if (answer[0] !== true || restoredCount === 0) return
    }
  }

  /** Returns false if the value is invalid or already known. */
  #restore(value: Term): boolean {
    if (!isTuple(value) || value.length !== 3 || typeof value[0] !== 'string') return false
    const stamp = readStamp(value[2])
    if (stamp === undefined) return false
    this.checkStamp(stamp)
    return this.#context.restored(value[0], stamp, value[1])
  }
}

interface SharedScope {
  readonly scope: PgScope
  users: number
}

/** The shared scopes of each node by name. */
const sharedScopes = new WeakMap<NodeInternals, Map<string, SharedScope>>()

/**
 * Opens a pg scope that all pub/subs of a node share. The scope closes with the last pub/sub, unless it was already
 * open.
 *
 * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`
 */
export function shareScope(host: PubSubHost, name: string): { readonly scope: PgScope; release(): void } {
  const scopes = getOrAdd(sharedScopes, internalsOf(host), () => new Map())
  let use = scopes.get(name)
  if (use === undefined || use.scope.closed) {
    // If the application opened the scope, the application is responsible for closing it.
    const users = host.whereis(name) === undefined ? 0 : 1
    // Each pub/sub adds listeners, so there is no sensible limit.
    use = { scope: host.pg(name).setMaxListeners(0), users }
    scopes.set(name, use)
  }

  const shared = use
  shared.users++
  return {
    scope: shared.scope,
    release: () => {
      if (--shared.users === 0) void shared.scope.close()
    },
  }
}
