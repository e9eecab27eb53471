import { describe, expect, it } from 'vitest'
import { fakeView } from '../../web/dev/fake-cluster.ts'
import { NAMES, SCENES } from '../../web/dev/scenes.ts'
import { clusterMembers, labelProblems, stateText } from '../../web/src/topology/condition.ts'
import { buildEdges, findNeighbors, partitionedNodes } from '../../web/src/topology/graph.ts'

const [aki, haru, natsu, fuyu, sakura, otp] = NAMES as [string, string, string, string, string, string]

/** Builds the map for a fake scenario. */
function buildMap(scene: keyof typeof SCENES) {
  const { links, nodes, overview } = fakeView(SCENES[scene])
  const { problems } = overview.verdict
  const signs = labelProblems(problems, 'links')
  const edges = buildEdges(clusterMembers(nodes.nodes, signs), links.links, problems)
  const edgeOf = (a: string, b: string) => edges.find(({ id }) => id === [a, b].sort().join('\n'))
  return { nodes: nodes.nodes, problems, signs, edges, edgeOf }
}

describe('the map', () => {
  it('shows no problems in a healthy cluster', () => {
    const { edges, signs } = buildMap('quiet')
    expect(signs.size).toBe(0)
    expect(edges).toHaveLength(15)
    expect(edges.every(({ state }) => state === 'up')).toBe(true)
  })

  it('shows what is wrong with each node', () => {
    const { edges, signs } = buildMap('ill')
    expect([fuyu, aki, haru, natsu, otp].map((name) => signs.get(name)?.text)).toEqual([
      'lost',
      'store is read-only',
      'not responding',
      'unread messages',
      undefined,
    ])
    expect(findNeighbors(fuyu, edges)).toEqual([])
  })

  it('marks a broken connection, but not the two nodes it joins', () => {
    const { edgeOf, problems, signs } = buildMap('cut')
    expect(signs.size).toBe(0)
    expect(edgeOf(natsu, sakura)).toMatchObject({ state: 'cut', trouble: 'cut' })
    expect(edgeOf(aki, haru)).toMatchObject({ state: 'weak', trouble: 'full' })
    // Without edges, the nodes must show the problem.
    expect(labelProblems(problems).get(sakura)).toEqual({ level: 'alarm', text: 'connection cut' })
  })

  it('marks every connection across a partition as broken', () => {
    const { edges, problems } = buildMap('split')
    expect([...partitionedNodes(problems)].sort()).toEqual([fuyu, otp, sakura].sort())
    expect(edges.filter(({ state }) => state === 'cut')).toHaveLength(9)
  })

  it('omits nodes that shut down gracefully, unless they have a problem', () => {
    const { nodes, signs } = buildMap('lost')
    const left = nodes.map((node) => (node.name === fuyu ? { ...node, left: true } : node))
    const names = (of: ReadonlyMap<string, never> | typeof signs) => clusterMembers(left, of).map(({ name }) => name)
    expect(names(new Map())).toEqual([aki, haru, natsu, sakura, otp])
    expect(names(signs)).toContain(fuyu)
    expect(stateText(left.find(({ name }) => name === fuyu) as (typeof left)[0])).toBe('left')
  })
})
