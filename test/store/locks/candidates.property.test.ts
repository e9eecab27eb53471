/** @module-tag slow */
import { expect, it } from 'vitest'
import { candidateNode, revocationDelayMs } from '../../../src/store/engine/role-rules.ts'
import { toFencingToken, Version } from '../../../src/store/engine/version.ts'
import { Candidates, type LossReason } from '../../../src/store/locks/candidates.ts'
import { randomRuns } from '../../support/random-runs.ts'

const TIMING = { heartbeat: 1000, lease: 5000 }
const TICK_MS = TIMING.heartbeat / 4
const NODES = ['a@host', 'b@host', 'c@host']
const LOCKS = ['x', 'y']

/** Nodes that share one log. Their writes commit in order, and only when the test calls `commit`. */
class Cluster {
  readonly nodes: Candidates[]
  readonly table = new Map<string, Version>()
  /** The candidates that have not left, each with its lock. */
  readonly joined = new Map<string, string>()
  readonly holders = new Set<string>()
  readonly losses: LossReason[] = []
  canRenew = true
  now = 0
  readonly #writes: (() => void)[] = []
  #sequence = 0

  constructor(hasQuorum: boolean) {
    const options = { ...TIMING, hasQuorum, now: () => this.now, isCurrent: () => true }
    this.nodes = NODES.map(
      (name) => new Candidates({ ...options, client: `${name}#1`, read: (key) => this.table.get(key) }),
    )
    for (const node of this.nodes) node.loaderChanged('a@host')
  }

  join(node: Candidates, lock: string, concurrency = 1): string {
    const key = node.join('lock', lock, concurrency)
    this.joined.set(key, lock)
    this.#put(node, key)
    return key
  }

  leave(key: string): void {
    this.joined.delete(key)
    this.holders.delete(key)
    this.nodes[NODES.indexOf(candidateNode(key))]?.leave(key)
  }

  /** Commits a change to a key. */
  set(key: string, version: Version | undefined): void {
    if (version === undefined) this.table.delete(key)
    else this.table.set(key, version)
    for (const node of this.nodes) node.changed(key, version)
  }

  /** Commits up to `count` writes. */
  commit(count = Number.POSITIVE_INFINITY): void {
    this.#act()
    for (let i = 0; i < count && this.#writes.length > 0; i++) {
      this.#writes.shift()?.()
      this.#act()
    }
  }

  wait(ms: number): void {
    for (let waited = 0; waited < ms; waited += TICK_MS) {
      this.now += TICK_MS
      for (const node of this.nodes) node.tick()
      this.commit()
    }
  }

  #put(node: Candidates, key: string): void {
    this.#writes.push(() => {
      this.set(key, new Version(1, 'a', ++this.#sequence))
      node.written(key)
    })
  }

  #act(): void {
    for (const node of this.nodes) {
      for (let action = node.actions.shift(); action !== undefined; action = node.actions.shift()) {
        if (action.kind === 'put') this.#put(node, action.key)
        else if (action.kind === 'delete') this.#writes.push(this.set.bind(this, action.key, undefined))
        else if (action.kind === 'renew') this.#writes.push(() => node.renewed(this.canRenew))
        else if (action.kind === 'granted') this.holders.add(action.key)
        else if (action.kind === 'lost') {
          this.losses.push(action.loss)
          this.leave(action.key)
        }
      }
    }
  }
}

it.each([true, false])(
  'each lock goes to its oldest candidate, and leaves nothing behind (quorum: %s)',
  (hasQuorum) => {
    for (const random of randomRuns(12)) {
      const cluster = new Cluster(hasQuorum)
      const { nodes, table, joined, holders } = cluster
      const revoked: LossReason[] = []

      for (let i = 0; i < 60; i++) {
        const step = random.pick(['join', 'join', 'join', 'leave', 'revoke', 'repeat', 'wait'])
        const key = joined.size === 0 ? undefined : random.pick([...joined.keys()])
        if (step === 'join' || key === undefined) cluster.join(random.pick(nodes), random.pick(LOCKS))
        else if (step === 'leave') cluster.leave(key)
        else if (step === 'wait') cluster.wait(random.below(8000))
        else if (table.has(key)) {
          if (step === 'revoke' && holders.has(key)) revoked.push('taken')
          cluster.set(key, step === 'revoke' ? undefined : table.get(key))
        }

        cluster.commit(random.below(2))
        expect(new Set(Array.from(holders, (key) => joined.get(key))).size).toBe(holders.size)
        if (random.chance(0.6)) continue

        cluster.commit()
        expect(new Set(table.keys())).toEqual(new Set(joined.keys()))
        const queues = LOCKS.map((name) => ({ name, queue: [...table].filter(([key]) => joined.get(key) === name) }))
        const roles = queues.flatMap(({ name, queue: [first, ...rest] }) => {
          if (first === undefined) return []
          expect(holders).toContain(first[0])
          return {
            kind: 'lock',
            name,
            node: candidateNode(first[0]),
            fence: toFencingToken(first[1]),
            waiting: rest.length,
          }
        })
        const node = random.pick(nodes)
        expect([...node.roles()].sort((a, b) => a.name.localeCompare(b.name))).toEqual(roles)
        expect(node.size).toBe(table.size)
      }

      for (const key of joined.keys()) cluster.leave(key)
      cluster.wait(TIMING.lease)
      expect(cluster.losses).toEqual(revoked)
      expect(nodes.map((node) => [node.size, [...node.roles()]])).toEqual(NODES.map(() => [0, []]))
    }
  },
)

it.each([true, false])('a lock admits the oldest candidates that all accept each other (quorum: %s)', (hasQuorum) => {
  for (const random of randomRuns(20)) {
    const cluster = new Cluster(hasQuorum)
    const { nodes, table, joined, holders } = cluster
    const concurrencies = new Map<string, number>()
    const acceptEachOther = (keys: string[]) => keys.every((key) => keys.length <= (concurrencies.get(key) as number))

    for (let i = 0; i < 80; i++) {
      const step = random.pick(['join', 'join', 'join', 'leave', 'leave', 'revoke', 'repeat', 'wait'])
      const key = joined.size === 0 ? undefined : random.pick([...joined.keys()])
      if (step === 'join' || key === undefined) {
        const concurrency = random.pick([1, 2, 4, 4, 4, 9])
        concurrencies.set(cluster.join(random.pick(nodes), 'x', concurrency), concurrency)
      } else if (step === 'leave') cluster.leave(key)
      else if (step === 'wait') cluster.wait(random.below(8000))
      else if (table.has(key)) cluster.set(key, step === 'revoke' ? undefined : table.get(key))

      cluster.commit(random.below(2))
      expect(acceptEachOther([...holders])).toBe(true)
      if (random.chance(0.6)) continue

      cluster.commit()
      const queue = [...table.keys()]
      const admitted = queue.filter((_, index) => acceptEachOther(queue.slice(0, index + 1)))
      expect(holders).toEqual(new Set(admitted))
      const listed = [...random.pick(nodes).roles()].map(({ concurrency = 1, waiting }) => [concurrency, waiting])
      expect(listed).toEqual(admitted.map((key) => [concurrencies.get(key), queue.length - admitted.length]))
    }
  }
})

it.each([
  {
    loss: 'unconfirmed',
    hasQuorum: true,
    survivedMs: TIMING.lease,
    lostMs: revocationDelayMs(TIMING) - TIMING.heartbeat,
  },
  { loss: 'no-loader', hasQuorum: false, survivedMs: 2 * TIMING.heartbeat, lostMs: 3 * TIMING.heartbeat },
])(
  'a holder survives any number of short outages, but not a long one ($loss)',
  ({ loss, hasQuorum, survivedMs, lostMs }) => {
    for (const random of randomRuns(10)) {
      const cluster = new Cluster(hasQuorum)
      const node = random.pick(cluster.nodes)
      const key = cluster.join(node, 'x')
      const outage = (ms: number): void => {
        cluster.wait(TICK_MS + random.below(3000))
        cluster.canRenew = false
        for (let waited = 0; waited < ms; waited += TICK_MS) {
          if (!hasQuorum) node.loaderChanged(undefined)
          cluster.wait(TICK_MS)
        }
        cluster.canRenew = true
        node.loaderChanged('a@host')
      }

      for (let i = 0; i < 5; i++) outage(random.below(survivedMs))
      expect([...cluster.holders]).toEqual([key])
      outage(lostMs)
      expect(cluster.losses).toEqual([loss])
    }
  },
)
