import { expect, it } from 'vitest'
import type { InitialDiscovery } from '../../src/node/initial-discovery.ts'
import { publicReason, type ReadinessOptions, type ReadinessSource, unreadyReason } from '../../src/node/readiness.ts'

interface Situation extends ReadinessOptions {
  readonly connected?: number
  readonly isLeaving?: boolean
  readonly discovery?: Partial<Pick<InitialDiscovery, 'mayFindPeers' | 'sourceQuestion'>>
  readonly store?: Partial<ReadinessSource>
}

function reasonIn({
  connected = 0,
  isLeaving = false,
  discovery = {},
  store,
  ...options
}: Situation): string | undefined {
  const readiness = [{ description: 'the store', needsQuorum: false, hasCaughtUp: true, ...store }]
  return unreadyReason(
    { initialDiscovery: discovery as InitialDiscovery, readiness, versionGate: {} },
    { connected, isLeaving },
    options,
  )
}

it.each<[string, Situation]>([
  ['the node is leaving', { isLeaving: true }],
  ['connected to 1 of 2 nodes', { connected: 1, nodes: 2 }],
  ['the store is waiting: no peers', { store: { problem: 'no peers' } }],
  ['discovery has not answered yet', { discovery: { sourceQuestion: 'unanswered' } }],
  ["DNS does not list this node's address yet", { discovery: { sourceQuestion: 'stale' } }],
  ['still looking for other nodes', { discovery: { mayFindPeers: true } }],
  ['no quorum', { quorum: true, store: { quorumProblem: 'no quorum' } }],
  ['the store is still catching up', { quorum: true, store: { needsQuorum: true, hasCaughtUp: false } }],
  ['the store is still catching up (waiting for b@host)', { store: { hasCaughtUp: false, awaited: ['b@host'] } }],
])('a node is not ready if %s', (reason, situation) => {
  expect(reasonIn(situation)).toBe(reason)
})

it.each<[string, Situation]>([
  ['it has exactly the required peers', { connected: 2, nodes: 2 }],
  ['it is searching, but has a peer', { connected: 1, discovery: { mayFindPeers: true } }],
  ['it is searching, but needs no peer', { nodes: 0, discovery: { mayFindPeers: true } }],
  [
    'it lacks a quorum that is not required',
    { store: { needsQuorum: true, hasCaughtUp: false, quorumProblem: 'none' } },
  ],
])('a node is ready if %s', (_, situation) => {
  expect(reasonIn(situation)).toBeUndefined()
})

it('a public reason names no node', () => {
  const reasons = [
    'the store is still catching up (waiting for b@host)',
    'the store is waiting: b@host',
    'b@host is down',
  ]
  expect(reasons.map(publicReason)).toEqual([
    'the store is still catching up',
    'the store is waiting',
    'a store is not ready',
  ])
})
