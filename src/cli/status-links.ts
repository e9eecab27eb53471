import { isCliNode } from '../base/node-name.ts'
import type { LinkView } from '../observe/schema/view.ts'

/** How a cluster's links are protected. Links between two BEAM nodes are left out. */
export interface LinkSummary {
  readonly encrypted: number
  /** Links that are not encrypted, and stay on one host. */
  readonly local: number
  /** The two nodes of each link that crosses the network unencrypted. */
  readonly plain: readonly (readonly string[])[]
}

const MAX_NAMED_LINKS = 3

export function summarizeLinks(links: readonly LinkView[]): LinkSummary {
  const pairs = { encrypted: new Set<string>(), local: new Set<string>(), plain: new Set<string>() }
  for (const { from, protection, to } of links) {
    const ends = [from, to].sort()
    if (protection !== null && !ends.some(isCliNode)) pairs[protection].add(ends.join('\0'))
  }
  // With a sidecar at one end, only that end sees a local connection.
  for (const pair of pairs.plain) pairs.local.delete(pair)
  const plain = Array.from(pairs.plain, (pair) => pair.split('\0'))
  return { encrypted: pairs.encrypted.size, local: pairs.local.size, plain }
}

/** Returns one line, or none if all links are local, as in development. */
export function describeLinks({ encrypted, local, plain }: LinkSummary): string[] {
  if (encrypted + plain.length === 0) return []
  const named = plain.slice(0, MAX_NAMED_LINKS).map((ends) => ends.join(' to '))
  if (plain.length > MAX_NAMED_LINKS) named.push('…')

  const parts = [`${encrypted} encrypted`]
  if (local > 0) parts.push(`${local} within one host`)
  if (plain.length > 0) parts.push(`${plain.length} not encrypted (${named.join(', ')})`)
  return [`links: ${parts.join(', ')}`]
}
