import { groupBy } from '../../base/maps.ts'
import { hostOf } from '../../base/node-name.ts'
import { pause } from '../../base/wait.ts'
import { hasWildcard, wildcardMatcher } from '../../base/wildcard.ts'
import type { FoundNode, PartialAnswer, StrategyContext } from '../strategy.ts'
import { EpmdHosts, mergeAnswers } from './epmd.ts'

/** How often {@link BasenamePatterns.follow} asks the EPMDs again, because they do not report changes. */
const POLL_INTERVAL_MS = 5000

/** Resolves names such as `my-app-*@10.0.0.3` by asking the EPMD on each host which nodes run there. */
export class BasenamePatterns {
  /** Keyed by pattern, because different patterns can apply to different hosts. */
  #hosts = new Map<string, EpmdHosts>()

  /**
   * Replaces each name that has a pattern with the matching nodes. A host whose EPMD does not respond keeps its last
   * known nodes.
   *
   * @param timeoutMs how long each host has to respond
   */
  async expand(context: StrategyContext, found: readonly FoundNode[], timeoutMs?: number): Promise<PartialAnswer> {
    const previous = this.#hosts
    this.#hosts = new Map()
    const byAlive = groupBy(found, ({ name }) => name.slice(0, name.indexOf('@')))
    const lookups = Array.from(byAlive, async ([alive, nodes]) => {
      if (!hasWildcard(alive)) return { nodes, errors: [], whole: true }
      const matches = wildcardMatcher(alive)
      const epmds = previous.get(alive) ?? new EpmdHosts((_entry, name) => matches(name))
      this.#hosts.set(alive, epmds)
      const hosts = Array.from(new Set(nodes.map(({ name }) => hostOf(name))), (host) => ({ host }))
      return await epmds.query(context, hosts, timeoutMs)
    })
    return mergeAnswers(await Promise.all(lookups))
  }

  /** Expands each list of names as it arrives, and the latest list again at regular intervals. */
  async *follow(context: StrategyContext, lists: AsyncIterator<readonly FoundNode[]>): AsyncGenerator<PartialAnswer> {
    let latest = await lists.next()
    let pending: Promise<typeof latest> | undefined
    let wake = new AbortController()

    while (latest.done !== true) {
      if (pending === undefined) {
        wake = new AbortController()
        pending = lists.next()
        // Also marks the promise as handled: it rejects when the watch is aborted, possibly during a `yield`.
        const settled = (): void => wake.abort()
        pending.then(settled, settled)
      }
      yield await this.expand(context, latest.value)

      await pause(POLL_INTERVAL_MS, context.clock, wake.signal).catch(() => {})
      if (!wake.signal.aborted) continue
      latest = await pending
      pending = undefined
    }
  }
}
