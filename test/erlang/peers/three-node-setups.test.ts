// Enumerates every setup of three nodes. The expectations restate docs/clusters/several-applications.md.
import { describe, expect, it } from 'vitest'
import { SimulatedNode } from './simulated-node.ts'

interface Setup {
  readonly kinds: readonly { readonly cluster?: string; readonly hasImports?: boolean }[]
  /** Which node lists which. All other pairs meet by chance, as they would behind a BEAM node. */
  readonly lists: readonly (readonly [number, number])[]
}

const IDS = [0, 1, 2]
const PAIRS = IDS.flatMap((a) => IDS.filter((b) => b !== a).map((b) => [a, b] as const))
const ORDERS = PAIRS.map(([a, b]) => [a, b, 3 - a - b])
const KINDS = [{}, ...['shop', 'billing', 'blog'].flatMap((cluster) => [{ cluster }, { cluster, hasImports: true }])]

// All start orders are tried, so each combination of kinds is needed in only one order.
const SETUPS: Setup[] = KINDS.flatMap((a, i) =>
  KINDS.slice(i).flatMap((b, j) => KINDS.slice(i + j).map((c) => [a, b, c])),
).flatMap((kinds) =>
  Array.from({ length: 2 ** PAIRS.length }, (_, bits) => ({ kinds, lists: PAIRS.filter((_, i) => bits & (1 << i)) })),
)

function deliverAll(nodes: SimulatedNode[]): void {
  const outboxes = nodes.flatMap((node) => [...node.outboxes.values()])
  while (outboxes.some(({ length }) => length > 0)) for (const outbox of outboxes) outbox.shift()?.()
}

function arrive(node: SimulatedNode, running: SimulatedNode[]): void {
  for (const peer of running) node.connect(peer)
  deliverAll([node, ...running])
  node.finishDiscovery()
  deliverAll([node, ...running])
}

function start({ kinds, lists }: Setup, order: number[]): SimulatedNode[] {
  const nodes = kinds.map(({ cluster, hasImports }, id) => new SimulatedNode(`node${id}`, cluster, hasImports))
  for (const [from, to] of lists) nodes[from]?.chosen.add(`node${to}`)
  const ordered = order.map((id) => nodes[id] as SimulatedNode)
  for (const [position, node] of ordered.entries()) arrive(node, ordered.slice(0, position))
  return nodes
}

function visit(name: string, nodes: SimulatedNode[]): void {
  const visitor = new SimulatedNode(name, undefined)
  for (const node of nodes) visitor.chosen.add(node.name)
  arrive(visitor, nodes)
  for (const node of nodes) visitor.disconnect(node)
  deliverAll(nodes)
}

/** Named nodes share if they have one name, or if one lists the other and neither sets `imports`. */
function areLinked({ kinds, lists }: Setup, a: number, b: number): boolean {
  const [first, second] = [kinds[a], kinds[b]]
  if (first?.cluster === undefined || second?.cluster === undefined) return false
  const isListed = lists.some((pair) => pair.includes(a) && pair.includes(b))
  return first.cluster === second.cluster || (isListed && !first.hasImports && !second.hasImports)
}

const sharing = (nodes: SimulatedNode[], pairs = PAIRS) =>
  pairs.filter(([a, b]) => nodes[a]?.shares(nodes[b] as SimulatedNode)).join(' ')

describe('in every setup of three nodes, and every start order', { tags: ['long'] }, () => {
  it('named nodes share exactly if they are linked, directly or through a named node', () => {
    const wrong = SETUPS.filter((setup) => {
      const named = PAIRS.filter((pair) => pair.every((id) => setup.kinds[id]?.cluster !== undefined))
      const expected = named.filter(([a, b]) => IDS.some((via) => areLinked(setup, a, via) && areLinked(setup, via, b)))
      return ORDERS.some((order) => sharing(start(setup, order), named) !== expected.join(' '))
    })
    expect(wrong.slice(0, 3)).toEqual([])
  })

  it('a visit by the CLI changes nothing, whichever node it asks first', () => {
    const describeAll = (nodes: SimulatedNode[]) =>
      JSON.stringify([sharing(nodes), nodes.map(({ links }) => links.affiliation)])
    const wrong = SETUPS.filter((setup) =>
      ORDERS.some((order) => {
        const nodes = start(setup, order)
        const before = describeAll(nodes)
        for (const id of IDS) visit('tsunagi-0123456789ab@127.0.0.1', [...nodes.slice(id), ...nodes.slice(0, id)])
        return describeAll(nodes) !== before
      }),
    )
    expect(wrong.slice(0, 3)).toEqual([])
  }, 180_000)
})

it.each(['script', 'tsunagi-0123456789ab@127.0.0.1'])('%s takes no other node into a cluster with imports', (name) => {
  for (const order of ORDERS) {
    const nodes = start({ kinds: [{ cluster: 'shop', hasImports: true }, {}, {}], lists: [] }, [0, 1, 2])
    visit(
      name,
      order.map((id) => nodes[id] as SimulatedNode),
    )
    expect(sharing(nodes)).toBe('1,2 2,1')
  }
})
