import { compareNames, isCliNode } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import { isCurrent, liveMembers } from './finding.ts'

/** An open connection on which `from` gets no replies from `to`. Either that node or the network may be at fault. */
export interface SilentLink {
  readonly from: string
  readonly to: string
  readonly since: number
}

/** What the silent connections of a cluster show. */
export interface Silence {
  /** The nodes that do not answer, with the time of their last contact if it is known. */
  readonly unresponsive: ReadonlyMap<string, number | undefined>
  /** The silent links between nodes that answer. */
  readonly cuts: readonly SilentLink[]
}

/** Tells silent nodes from silent links. A cut-off node finds all of its peers silent, so its word alone is not enough. */
export function findSilence(model: ClusterModel): Silence {
  // On a congested connection, requests and replies wait in the send queue, so a timeout says nothing about the peer.
  const full = new Set<string>()
  for (const { links } of model.nodes) {
    for (const link of links) if (link.full) full.add(`${link.from} ${link.to}`).add(`${link.to} ${link.from}`)
  }

  const unresponsive = new Map<string, number | undefined>()
  const cuts: SilentLink[] = []
  const answering = findAnsweringNodes(model)
  for (const node of model.nodes) {
    const { answer, links, name: from, state } = node
    if (state === 'connected' && answer.state === 'late' && !full.has(`${model.self.name} ${from}`)) {
      unresponsive.set(from, unresponsive.get(from))
    }
    if (!isCurrent(node)) continue

    for (const { silentSince: since, state, to } of links) {
      if (state !== 'connected' || since === null || full.has(`${from} ${to}`) || model.find(to)?.isSelf !== false)
        continue
      // The most recent contact is the best estimate of when the node stopped responding.
      if (!answering.has(to)) unresponsive.set(to, Math.max(since, unresponsive.get(to) ?? 0))
      else if (answering.has(from) && !isCliNode(from) && !isCliNode(to)) cuts.push({ from, to, since })
    }
  }
  return { unresponsive, cuts }
}

/** The nodes that respond to the observer's requests and to its pings, which time out sooner. */
function findAnsweringNodes(model: ClusterModel): Set<string> {
  const names = new Set([...model.nodes].flatMap(({ answer, name }) => (answer.state === 'answers' ? name : [])))
  for (const { silentSince, to } of model.self.links) if (silentSince !== null) names.delete(to)
  return names
}

/**
 * The connected groups that the cuts separate, with the largest first. A connection counts until both of its ends find it
 * silent, because the reports about a node that has just frozen or resumed disagree for a moment.
 */
export function findSides(model: ClusterModel, { cuts, unresponsive }: Silence): string[][] {
  if (cuts.length === 0) return []
  const members = liveMembers(model).filter((node) => isCurrent(node) && !unresponsive.has(node.name))
  const peers = new Map(members.map(({ name }) => [name, new Set<string>()]))
  for (const { isTsunagi, links, name } of members) {
    for (const { silentSince, state, to } of links) {
      // A BEAM node does not report silence.
      if (state !== 'connected' || silentSince !== null || (!isTsunagi && model.find(to)?.isTsunagi)) continue
      if (peers.get(to)?.add(name)) peers.get(name)?.add(to)
    }
  }

  const sides: Set<string>[] = []
  for (const start of cuts.flatMap(({ from, to }) => [from, to])) {
    if (sides.some((side) => side.has(start))) continue
    const side = new Set([start])
    for (const name of side) for (const peer of peers.get(name) ?? []) side.add(peer)
    sides.push(side)
  }
  return sides
    .map((side) => [...side].sort(compareNames))
    .sort((a, b) => b.length - a.length || compareNames(a[0] ?? '', b[0] ?? ''))
}
