import { withoutContext } from '../base/async-context.ts'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { string } from '../base/options.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { NodeInternals } from '../node/node-internals.ts'
import type { ShutdownParticipant } from '../node/shutdown.ts'
import { mesh } from './embedded/embedded-engine.ts'
import type { ResolvedPubSubOptions } from './engine.ts'
import { PubSubImpl } from './pubsub-impl.ts'
import { type PubSubOptions, resolvePubSubOptions } from './pubsub-options.ts'
import type { RetainOptions } from './retained.ts'

const ELIXIR_PREFIX = 'Elixir.'

/** The open pub/subs of a node by name. */
export class PubSubs {
  readonly #host: LocalNode
  readonly #open = new Map<string, PubSubImpl>()
  #closed = false

  constructor(host: LocalNode) {
    this.#host = host
    // Close before the node closes its connections, so that pending broadcasts are still sent.
    internalsOf(host).closeFirst(() => this.close())

    const { shutdown } = internalsOf(host)
    shutdown.add(leavingPubSubs(internalsOf(host), this.#open))
    const onCutShort = (): boolean => this.#open.size > 0 && shutdown.cutShort('broadcasts may not have been sent')
    shutdown.during('grace', () => this.#flush(), { onCutShort })
  }

  /**
   * Returns the pub/sub with this name, opening it if necessary. See `node.pubsub`.
   *
   * @throws OptionError, TsunagiError `ERR_CLOSED`
   */
  get(given: string, options?: PubSubOptions): PubSubImpl {
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', `the node ${this.#host.name} is closed`)
    const name = normalizedName(given)
    const existing = this.#open.get(name)
    if (existing !== undefined && options === undefined) return existing
    const resolved = resolvePubSubOptions(options ?? {}, { engine: mesh(), terms: internalsOf(this.#host).terms })
    if (existing === undefined) return this.#add(name, resolved, { ...options?.retain })
    const other = existing.differingOption(resolved)
    if (other === undefined) return existing
    const value = options?.[other as keyof PubSubOptions]
    throw new OptionError(other, value, `the same options as before for the pub/sub ${name}`)
  }

  list(): PubSubImpl[] {
    return [...this.#open.values()]
  }

  /** Resolves when all broadcasts have been sent. */
  async #flush(): Promise<void> {
    // Adapters batch their messages until the end of the current event loop turn.
    await yieldToEventLoop()
    await Promise.all(Array.from(this.#open.values(), (pubsub) => pubsub.flush()))
  }

  async close(): Promise<void> {
    this.#closed = true
    await Promise.all(Array.from(this.#open.values(), (pubsub) => pubsub.close()))
  }

  #add(name: string, options: ResolvedPubSubOptions, chosenLimits: RetainOptions): PubSubImpl {
    const pubsub = withoutContext(
      () => new PubSubImpl(name, options, this.#host, () => this.#open.delete(name), chosenLimits),
    )
    this.#open.set(name, pubsub)
    return pubsub
  }
}

/** `Elixir.MyApp.PubSub` and `MyApp.PubSub` are the same pub/sub. */
function normalizedName(given: string): string {
  string(given, 'name')
  const name = given.startsWith(ELIXIR_PREFIX) ? given.slice(ELIXIR_PREFIX.length) : given
  // The names of its pg groups are atoms, which have at most 255 characters.
  if (name === '' || name.length > 200 || !name.isWellFormed()) {
    throw new OptionError('name', given, '1 to 200 characters')
  }
  return name
}

/** The most time that subscribers get for the last messages. Nothing tells when a loop over a subscription is idle. */
const MAX_SETTLE_MS = 5000

/**
 * The pub/subs' part in a shutdown. They emit `leaving` when the node withdraws, but keep receiving while its running work
 * may need a broadcast. If a message arrives during that time, its subscriber needs time to handle it, and nothing tells
 * when it has. As an estimate, the node waits for as long as it kept receiving, and then for any running calls.
 *
 * For example, a job runs for 800 ms after the node withdraws, and a broadcast arrives at 700 ms. The pub/subs stop
 * receiving at 800 ms, and the node waits until 1,600 ms. If the subscriber has made a call that is still running then,
 * the node waits for that too, until 5,800 ms at most. Without the broadcast, it would not wait at all.
 */
export function leavingPubSubs(
  { clock, shutdown }: NodeInternals,
  open: ReadonlyMap<string, PubSubImpl>,
): ShutdownParticipant {
  const countDelivered = (): number => [...open.values()].reduce((sum, { stats }) => sum + stats.delivered, 0)
  let announced: { readonly at: number; readonly delivered: number } | undefined
  let stopped: { readonly at: number; readonly settleMs: number | undefined } | undefined

  function isSettling(): boolean {
    if (stopped?.settleMs === undefined) return false
    const waitedMs = clock.now() - stopped.at
    return waitedMs < MAX_SETTLE_MS && (waitedMs < stopped.settleMs || shutdown.has('call'))
  }

  return {
    has: (kind) => kind === 'cleanup' && isSettling(),
    advance(phase) {
      const now = clock.now()
      if (phase === 'withdraw' && announced === undefined) {
        announced = { at: now, delivered: countDelivered() }
        for (const pubsub of open.values()) pubsub.announceLeaving()
      }
      if (announced === undefined || stopped !== undefined || shutdown.expectsBroadcasts) return

      stopped = { at: now, settleMs: countDelivered() > announced.delivered ? now - announced.at : undefined }
      for (const pubsub of open.values()) pubsub.withdraw()
    },
  }
}
