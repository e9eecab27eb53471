// What the Sentinels know about a primary's replicas. `SENTINEL REPLICAS` has an entry for each address, not for each
// server: one server can appear under its name and under its IP address, and so can the primary itself.

import type { ReplicaVerdict } from './replicas.ts'

/** One Sentinel's opinion of the replicas. */
export interface SentinelView extends ReplicaVerdict {
  /** The number of replicas, dead or alive. */
  readonly known: number
}

/** Reads the replies to `SENTINEL REPLICAS` and `SENTINEL MASTER`. */
export function readView(entries: readonly (readonly string[])[], primary: readonly string[]): SentinelView {
  const replicas = entries.filter((entry) => serverOf(entry) !== serverOf(primary))
  // A restarted replica counts while it loads its data. Sentinel accepts `-LOADING` as a sign of life, and the replica
  // reports a link that has been down for -1 seconds, so `sentinelSelectSlave` picks it however stale it is.
  const up = replicas.filter((entry) => !fieldOf(entry, 'flags').includes('s_down'))
  // A failover lists the old primary as a replica at once, and as alive for another `down-after-milliseconds`. It has no
  // `master-port` until it really replicates.
  const live = up.filter((entry) => fieldOf(entry, 'master-port') !== '0')
  const dead = replicas.filter((entry) => !up.some((other) => serverOf(other) === serverOf(entry)))
  return { known: countServers(replicas), live: countServers(live), dead: dead.map(addressOf) }
}

/**
 * A Sentinel that is cut off together with the primary considers every replica dead, while the others promote one. A
 * replica therefore counts until half of all Sentinels have given it up, which leaves no majority for such a failover.
 *
 * @param sentinels the number of all Sentinels, including those that have not answered
 */
export function combineViews(views: readonly SentinelView[], sentinels: number): ReplicaVerdict | undefined {
  if (views.length === 0) return undefined
  const half = Math.ceil(sentinels / 2)
  const ascending = views.map(({ live }) => live).sort((a, b) => a - b)
  const suspects = [...new Set(views.flatMap(({ dead }) => dead))]
  return {
    live: ascending[half - 1] ?? Math.max(...views.map(({ known }) => known)),
    dead: suspects.filter((address) => views.filter(({ dead }) => dead.includes(address)).length >= half),
  }
}

/** Returns a value from a Sentinel's flat list of names and values. */
export function fieldOf(fields: readonly string[], name: string): string {
  return fields[fields.indexOf(name) + 1] ?? ''
}

function addressOf(entry: readonly string[]): string {
  return `${fieldOf(entry, 'ip')}:${fieldOf(entry, 'port')}`
}

/** An entry has no run ID until the Sentinel has reached its server. */
function serverOf(entry: readonly string[]): string {
  return fieldOf(entry, 'runid') || addressOf(entry)
}

function countServers(entries: readonly (readonly string[])[]): number {
  return new Set(entries.map(serverOf)).size
}
