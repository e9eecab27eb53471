import { describe, expect, it } from 'vitest'
import { initialAffiliation, MAX_LINKED_CLUSTERS } from '../../../src/erlang/peers/cluster-links.ts'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'
import { SimulatedNode } from './simulated-node.ts'

const RUNS = Number(process.env.TSUNAGI_FUZZ_RUNS ?? 1000)

/** Connects, disconnects and links nodes in a random order, and returns them fully connected, with the expected groups. */
function simulate(random: Random) {
  const tags = ['shop', 'billing', 'blog', 'mail', undefined, undefined]
  const nodes = Array.from({ length: 3 + random.below(5) }, (_, i) => new SimulatedNode(`n${i}`, random.pick(tags)))
  const groups = new Map(tags.map((tag) => [tag, tag]))
  const deliver = (): boolean => {
    const busy = nodes.flatMap(({ outboxes }) => [...outboxes.values()].filter(({ length }) => length > 0))
    if (busy.length > 0) random.pick(busy).shift()?.()
    return busy.length > 0
  }

  for (let step = 0; step < 80; step++) {
    const [a, b] = [random.pick(nodes), random.pick(nodes)]
    const roll = random.below(100)
    if (roll < 25) a.connect(b)
    else if (roll < 35) a.disconnect(b)
    else if (roll >= 92) a.finishDiscovery()
    else if (roll >= 37) deliver()
    else {
      a.chosen.add(b.name)
      a.links.evaluate()
      const [from, to] = [groups.get(a.tag), groups.get(b.tag)]
      for (const [tag, group] of groups)
        if (from && to && ![from, to].includes('mail') && group === from) groups.set(tag, to)
    }
  }

  for (const a of nodes) for (const b of nodes) a.connect(b)
  for (const node of nodes) node.finishDiscovery()
  while (deliver());
  return { nodes, groupOf: (node: SimulatedNode) => groups.get(node.links.affiliation.tags[0]) }
}

describe('links between clusters', () => {
  it('make exactly the chosen clusters share, and leak no data to others, in any order of events', () => {
    for (let run = 0; run < RUNS; run++) {
      const { nodes, groupOf } = simulate(new Random(seed + run))
      const actual = nodes.map((node) => ({
        peers: nodes.filter((it) => it === node || node.shares(it)).map(({ name }) => name),
        data: node.data,
        pending: nodes.filter(({ name }) => node.links.peer(name)?.relation === 'pending').length,
      }))
      const expected = nodes.map((node) => {
        const group = nodes.filter((it) => groupOf(it) === groupOf(node))
        return {
          peers: group.map(({ name }) => name),
          data: new Set(group.flatMap(({ tag }) => tag ?? [])),
          pending: 0,
        }
      })
      expect(actual, `seed ${seed + run}`).toEqual(expected)
    }
  })

  const named = (...tags: string[]) => ({ ...initialAffiliation(tags[0]), tags })

  it('join two test workers only through a node of the whole test run', () => {
    const { links } = new SimulatedNode('a', 'shop/test/x/1')
    links.update('development', named('shop'))
    links.update('worker', named('shop/test/x/2'))
    expect(links.peer('worker')?.relation).toBe('foreign')

    links.update('run', named('shop/test/x/'))
    const relations = ['run', 'worker', 'development'].map((name) => links.peer(name)?.relation)
    expect(relations).toEqual(['shared', 'shared', 'foreign'])
  })

  it('are not revived by a node without a name that remembers them', () => {
    const { links } = new SimulatedNode('a', 'shop')
    links.update('top', { ...named('shop', 'billing'), origin: 'joined' })
    expect(links.affiliation.tags).toEqual(['shop'])
  })

  it.each(['shop', undefined])('never include an outdated peer, even a chosen one (this cluster: %s)', (tag) => {
    const node = new SimulatedNode('a', tag)
    node.chosen.add('old')
    node.links.update('old', undefined)
    expect([node.links.peer('old')?.relation, node.links.affiliation.guests]).toEqual(['foreign', []])
  })

  it('are bounded in number', () => {
    const { links } = new SimulatedNode('a', 'shop')
    links.update('b', named('shop', ...Array.from({ length: MAX_LINKED_CLUSTERS }, (_, i) => `c${i}`)))
    expect(links.affiliation.tags).toHaveLength(MAX_LINKED_CLUSTERS)
  })
})
