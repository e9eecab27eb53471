import { isIP } from 'node:net'
import { TsunagiError } from '../base/errors.ts'
import { getOrAdd } from '../base/maps.ts'
import { isRetryQueued, lastSlowFailure } from '../base/resolve-host.ts'
import { withTimeout } from '../base/wait.ts'
import { type ResolvedPeers, resolveAddresses } from '../erlang/peers/own-address.ts'
import type { ListedHost } from '../node/bootstrap.ts'
import { type EpmdAnswer, type EpmdFilter, EpmdHosts, mergeAnswers } from './strategies/epmd.ts'
import { combinedError } from './strategies/staggered-race.ts'
import type { PartialAnswer, StrategyContext } from './strategy.ts'

/** A lookup ends just before its topology's timeout, whose error could not name the slow host. */
const TIMEOUT_SHARE = 0.99
const THIS_MACHINE: ResolvedPeers = { addresses: [], hasOwnName: true, errors: [] }

/** How far a lookup has come with one peer. */
interface PeerSearch {
  /** Undefined for this machine, if no peer is listed. */
  readonly peer: string | undefined
  resolved?: ResolvedPeers
  /** One for each of the peer's addresses. */
  answers?: EpmdAnswer[]
}

/**
 * Finds the nodes on the hosts in `cluster.peers`. Each host's nodes are dialed as soon as they are known, even after
 * the lookup has ended. The lookup itself waits for all hosts as long as it may, because a new store waits for the
 * lookup, and the slowest host could have the only copy of its data.
 */
export class ListedPeers {
  readonly #peers: readonly string[]
  readonly #accepts: EpmdFilter
  /** By address. Each remembers its last answer. */
  readonly #epmds = new Map<string, EpmdHosts>()
  /** The addresses at which the last lookup has seen a BEAM node, or a node of another cluster. */
  readonly #withOutsiders = new Set<string>()
  /** The peers whose names were too slow for the last lookup. */
  #slowPeers: readonly string[] = []

  constructor(peers: readonly string[], accepts: EpmdFilter) {
    this.#peers = peers
    this.#accepts = accepts
  }

  async discover(context: StrategyContext): Promise<PartialAnswer> {
    const timeoutMs = (context.progress?.timeoutMs ?? Number.POSITIVE_INFINITY) * TIMEOUT_SHARE
    this.#withOutsiders.clear()
    const searches = await this.#searchAll(context, timeoutMs)
    context.bootstrap?.reportHosts(searches.map((search) => this.#describe(search)))
    const timeouts = this.#takeTimeouts(searches, timeoutMs)
    const resolved = searches.flatMap((it) => (this.#slowPeers.includes(it.peer ?? '') ? [] : (it.resolved ?? [])))
    const gaps = [...timeouts, ...resolved.flatMap((it) => it.errors)]
    const answers = [...new Set(searches.flatMap((it) => it.answers ?? []))]
    if (answers.length === 0 && gaps.length > 0) throw combinedError(gaps)
    if (timeouts.length === 0) this.#reportSelf(context, resolved)

    const { errors: failures, nodes, whole } = mergeAnswers(answers)
    const errors = [...gaps, ...failures]
    // A node that has found nobody must keep waiting for its cluster, so it gets no answer rather than a partial one.
    const isStillAlone = timeouts.length > 0 && nodes.every(({ name }) => name === context.self.full)
    if (isStillAlone || (answers.length > 0 && failures.length === answers.length)) throw combinedError(errors)
    return { nodes, errors, whole: gaps.length === 0 && whole === true }
  }

  async #searchAll(context: StrategyContext, timeoutMs: number): Promise<PeerSearch[]> {
    const { clock, progress, signal } = context
    const stopped = progress?.stopped ?? signal
    const searches: PeerSearch[] = (this.#peers.length === 0 ? [undefined] : this.#peers).map((peer) => ({ peer }))
    const queries = new Map<string, Promise<EpmdAnswer>>()
    const query = (host: string): Promise<EpmdAnswer> => {
      const accepts: EpmdFilter = (entry, alive) => {
        if (this.#accepts(entry, alive)) return true
        this.#withOutsiders.add(host)
        return false
      }
      const epmd = getOrAdd(this.#epmds, host, () => new EpmdHosts(accepts))
      return getOrAdd(queries, host, () => epmd.query(context, [{ host }]))
    }

    let hasEnded = false
    const run = async (search: PeerSearch): Promise<void> => {
      search.resolved = search.peer === undefined ? THIS_MACHINE : await resolveAddresses([search.peer], stopped)
      const { addresses, hasOwnName } = search.resolved
      search.answers = await Promise.all([...addresses, ...(hasOwnName ? ['localhost'] : [])].map(query))
      if (hasEnded || searches.some((it) => it.answers === undefined))
        await progress?.found(search.answers.flatMap((it) => it.nodes))
    }

    const start = async (search: PeerSearch): Promise<void> => {
      const running = run(search).catch(() => {})
      const last = search.peer === undefined ? undefined : resultWhileQueued(search.peer, timeoutMs)
      if (last === undefined) return await running
      search.resolved = last
      search.answers = []
    }

    const finished = Promise.all(searches.map(start))
    await withTimeout({ clock, signal, timeout: timeoutMs }, 'no answer', finished).catch(() => signal.throwIfAborted())
    hasEnded = true

    if (queries.size > 0) for (const host of this.#epmds.keys()) if (!queries.has(host)) this.#epmds.delete(host)
    return searches
  }

  #describe({ peer = 'localhost', resolved, answers = [] }: PeerSearch): ListedHost {
    const addresses = resolved?.addresses ?? []
    const isMissing = (address: string, i: number): boolean =>
      !answers[i]?.nodes.length && !this.#withOutsiders.has(address)
    // A machine can have an address in each family, and its EPMD may listen on only one of them.
    const families = [...new Set(addresses.map((address) => isIP(address)))]
    const lacksNode = (family: number): boolean => addresses.some((it, i) => isIP(it) === family && isMissing(it, i))
    const nodes = answers.flatMap((answer) => answer.nodes.map(({ name }) => name))
    return { host: peer, nodes, isPartial: families.length > 0 && families.every(lacksNode) }
  }

  /** Returns an error for each peer that has not answered in time, and remembers the slow names. */
  #takeTimeouts(searches: readonly PeerSearch[], timeoutMs: number): Error[] {
    const slow: string[] = []
    const reasons: string[] = []
    for (const { peer = 'localhost', resolved, answers } of searches) {
      // A retry of an absent name can happen to end during a lookup. That is no recovery, and must not be logged as one.
      const isStillSlow = this.#slowPeers.includes(peer) && (lastSlowFailure(peer)?.durationMs ?? 0) >= timeoutMs
      if (resolved === undefined || isStillSlow) {
        slow.push(peer)
        reasons.push(`the name ${peer} did not resolve in time`)
      } else if (answers === undefined) reasons.push(`the EPMD at ${peer} did not reply in time`)
    }
    this.#slowPeers = slow
    return reasons.map((reason) => new TsunagiError('ERR_TIMEOUT', reason))
  }

  #reportSelf({ bootstrap, reportSelf, self }: StrategyContext, resolved: readonly ResolvedPeers[]): void {
    const hasOwnName = resolved.some((it) => it.hasOwnName)
    const addresses = resolved.flatMap((it) => it.addresses)
    bootstrap?.reportSelf(hasOwnName || addresses.length > 0)
    if (isIP(self.host) !== 0 && this.#peers.some((peer) => isIP(peer) === 0))
      reportSelf?.(hasOwnName || addresses.includes(self.host))
  }
}

/**
 * Retries take turns, so names that each fail in time could exceed the timeout together. Such a name counts with its
 * last result while its retry is queued. If the retry succeeds, the host's nodes are still dialed.
 */
function resultWhileQueued(peer: string, timeoutMs: number): ResolvedPeers | undefined {
  const last = lastSlowFailure(peer)
  if (last === undefined || last.durationMs >= timeoutMs || !isRetryQueued(peer)) return undefined
  return { addresses: [], hasOwnName: false, errors: last.error.code === 'ENOTFOUND' ? [] : [last.error] }
}
