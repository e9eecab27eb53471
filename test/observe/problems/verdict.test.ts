import { describe, expect, it } from 'vitest'
import { formatElapsed } from '../../../src/observe/problems/verdict.ts'
import type { DepartureReport, StoreReport } from '../../../src/observe/schema/report.ts'
import { FakeCluster } from '../fake-cluster.ts'
import type { LinkOverrides } from '../fake-report.ts'

const HOUR_MS = 3_600_000

describe('the verdict', () => {
  it('reports a healthy cluster, and how long it has been stable', () => {
    const stage = new FakeCluster()
    stage.full('a@h', 'b@h', 'c@h')
    expect(stage.verdict()).toMatchObject({ level: 'good', text: '3 nodes, fully connected', problems: [] })
    stage.now += 3 * HOUR_MS
    stage.full('a@h', 'b@h', 'c@h')
    expect(stage.verdict().sentence).toBe('3 nodes, fully connected, stable for 3 h')
    stage.full('a@h', 'b@h', 'c@h', 'd@h')
    stage.full('a@h', 'b@h', 'c@h', 'd@h')
    stage.report('a@h', ['b@h', 'c@h', { to: 'd@h', upSince: stage.now }])
    expect(stage.verdict()).toMatchObject({
      sentence: '4 nodes, fully connected, stable for less than a minute',
      since: stage.now,
    })
  })

  it('reports a node without peers', () => {
    const stage = new FakeCluster()
    stage.report('a@h', [])
    expect(stage.verdict().text).toBe('1 node, no peers')
  })

  it('names pairs of nodes that are not connected, after a delay', () => {
    const stage = new FakeCluster()
    stage.full('a@h', 'b@h', 'c@h')
    stage.verdict()
    stage.now += HOUR_MS
    const began = stage.now
    const partition = (): void => {
      stage.report('a@h', ['b@h', 'c@h'])
      stage.report('b@h', ['a@h', { to: 'c@h', state: 'waiting', wantedBy: ['mesh'] }])
      stage.report('c@h', ['a@h', { to: 'b@h', state: 'connecting', wantedBy: ['mesh'] }])
    }
    partition()
    expect(stage.verdict().level).toBe('good')
    stage.now += 3000
    partition()
    expect(stage.verdict()).toMatchObject({ level: 'good', settled: false })
    stage.now += 5000
    partition()
    const verdict = stage.verdict()
    expect(verdict).toMatchObject({ level: 'alarm', text: 'b and c do not see each other', since: began })
    expect(verdict.sentence).toMatch(/^b and c do not see each other since \d\d:\d\d:\d\d$/)
    expect(verdict.problems).toMatchObject([
      {
        id: 'cut b@h c@h',
        nodes: ['b@h', 'c@h'],
        links: [
          { from: 'b@h', to: 'c@h' },
          { from: 'c@h', to: 'b@h' },
        ],
        command: 'tsunagi doctor c@h',
      },
    ])
    expect(stage.pairs.pairs).toMatchObject([{ kind: 'missing' }, { kind: 'missing' }])
    stage.now += 6000
    stage.full('a@h', 'b@h', 'c@h')
    expect(stage.verdict()).toMatchObject({ level: 'good', since: stage.now })
  })

  it('distinguishes a link that only one end reports from a missing link', () => {
    const stage = new FakeCluster()
    const half = (): void => {
      stage.report('a@h', ['b@h', 'c@h'])
      stage.report('b@h', ['a@h', 'c@h'])
      stage.report('c@h', ['a@h'])
    }
    half()
    half()
    stage.verdict()
    stage.now += 3000
    half()
    stage.verdict()
    expect(stage.pairs.pairs).toMatchObject([{ kind: 'asymmetric', from: 'c@h', to: 'b@h' }])
  })

  it('ignores manual disconnections, and clusters without a full mesh', () => {
    const stage = new FakeCluster()
    for (let i = 0; i < 3; i++) {
      stage.report('a@h', ['b@h', 'c@h'])
      stage.report('b@h', ['a@h', { to: 'c@h', state: 'barred' }])
      stage.report('c@h', ['a@h'])
      stage.verdict()
      stage.now += 3000
    }
    expect(stage.verdict()).toMatchObject({ level: 'good', text: '3 nodes, partially connected' })
  })

  it('reports expected nodes that are down with the reason, and other problems, most severe first', () => {
    const stage = new FakeCluster()
    const error = { code: 'ERR_CONNECT_REFUSED', reason: 'nobody listens', at: null }
    const down: LinkOverrides = { to: 'b@h', state: 'waiting', wantedBy: ['connectTo'], error }
    const verdict = stage.lasting(() => {
      stage.report('a@h', [down, { to: 'c@h', full: true }])
      stage.report('c@h', ['a@h'], { loopDelay: 400, expires: HOUR_MS + 1_000_000 })
    })
    expect(verdict.level).toBe('warning')
    expect(verdict.problems.map(({ text }) => text)).toEqual([
      'b is not connected: nobody listens',
      'the connection from a to c is full',
      'the event loop of c is slow: blocked 50% of the time, for up to 0.4 s',
      'the certificate CN=c@h of c expires soon: on 1970-01-01',
    ])
    stage.now += 2 * HOUR_MS
    stage.report('c@h', ['a@h'], { expires: HOUR_MS })
    expect(stage.verdict().text).toBe('the certificate CN=c@h of c has expired: on 1970-01-01')
  })

  it('does not flap because of a single bad sample', () => {
    const stage = new FakeCluster()
    const look = (full: boolean) => {
      stage.now += 1000
      stage.full('a@h', 'b@h')
      stage.report('b@h', [{ to: 'a@h', full }])
      return stage.verdict()
    }
    look(false)
    expect(look(true)).toMatchObject({ level: 'good', settled: false })
    expect(look(false)).toMatchObject({ level: 'good', settled: true })
    for (let i = 0; i < 5; i++) look(true)
    expect(look(false)).toMatchObject({ level: 'warning', text: 'the connection from b to a is full' })
    for (let i = 0; i < 5; i++) look(false)
    expect(look(false).level).toBe('good')
    expect(stage.verdicts.takeChanges().map(({ isOver }) => isOver)).toEqual([false, true])
  })

  it('attributes an unresponsive node to the congested connection to it', () => {
    const stage = new FakeCluster()
    const { problems } = stage.lasting(() => {
      stage.report('a@h', ['b@h', { to: 'c@h', silentSince: 1 }])
      stage.report('b@h', ['a@h', { to: 'd@h', full: true, silentSince: 1 }])
      stage.report('d@h', ['b@h'])
    })
    expect(problems.map(({ text }) => text)).toEqual(['c is not responding', 'the connection from b to d is full'])
  })

  it('collapses many similar problems into one entry', () => {
    const stage = new FakeCluster()
    const names = Array.from({ length: 20 }, (_, i) => `n${i}@h`)
    const { problems } = stage.lasting(() => {
      stage.report('a@h', names)
      for (const name of names) stage.report(name, ['a@h'], { loopDelay: 500 })
    })
    expect(problems).toMatchObject([
      { text: '20 event loops are slow: n0, n1, n2 and 17 more (blocked 50% of the time, for up to 0.5 s)', count: 20 },
    ])
    expect(problems[0]?.nodes).toHaveLength(20)
  })

  it('reports failed services with their reason and start time', () => {
    const stage = new FakeCluster()
    const bank = { supervisor: 'payments', child: 'bank', reason: 'Error: no database', crashes: 4 }
    const failures = [
      { ...bank, firstAt: stage.now - 2000, lastAt: stage.now, gaveUp: true },
      { ...bank, child: 'mail', firstAt: stage.now - 9000, lastAt: stage.now, gaveUp: false },
    ]
    let messages = 60_000
    const { problems } = stage.lasting(() => {
      const mailboxes = [{ process: 'orders', messages: messages++ }]
      stage.report('a@h', [], { failures, mailboxes })
    })
    expect(problems).toMatchObject([
      { text: 'payments on a gave up: "no database", 4 crashes in 2 s', since: 1_000_000, item: 'payments' },
      { text: 'mail on a keeps crashing: "no database", 4 crashes in 9 s', level: 'warning' },
      { text: 'orders on a: 60,005 unread messages, growing', item: 'orders' },
    ])
  })

  it('reports a store that rejects writes once, with the reason', () => {
    const stage = new FakeCluster()
    const store = {
      name: 'rates',
      engine: 'mesh',
      members: [],
      loader: null,
      missing: 'there is no quorum without b@h',
    }
    const stores = [store as unknown as StoreReport]
    const { problems } = stage.lasting(() => {
      stage.report('a@h', ['b@h'], { stores })
      stage.report('b@h', ['a@h'], { stores })
    })
    expect(problems).toMatchObject([{ text: 'store rates is not accepting writes: there is no quorum without b@h' }])
  })

  it('gives a joining node time to connect, and dates its absence from its discovery', () => {
    const stage = new FakeCluster()
    stage.full('a@h', 'b@h')
    stage.now += HOUR_MS
    const since = stage.now
    const look = () => {
      stage.report('a@h', ['b@h', { to: 'z@h', state: 'connecting', wantedBy: ['topology:app'] }], { startedAt: 1 })
      stage.report('b@h', ['a@h'])
    }
    look()
    expect(stage.verdict().problems).toEqual([])
    expect(stage.lasting(look).problems).toMatchObject([{ kind: 'missing', since }])
  })

  it('includes nodes that only other nodes expect', () => {
    const stage = new FakeCluster()
    const error = { code: 'ERR_CONNECT_COOKIE', reason: 'another cookie', at: null }
    const look = () =>
      stage.report('b@h', ['a@h', { to: 'z@h', state: 'connecting', wantedBy: ['topology:app'], error }])
    stage.full('a@h', 'b@h')
    expect(stage.lasting(look)).toMatchObject({ level: 'warning', text: 'z is not connected: another cookie' })
    stage.report('b@h', ['a@h'])
    expect(stage.verdict()).toMatchObject({ level: 'good', text: '2 nodes, fully connected' })
  })

  describe('when a node is gone', () => {
    const departure = (node: string, at: number, more: Partial<DepartureReport> = {}): DepartureReport => {
      return { node, at, left: false, reason: 'connection_closed', ours: true, hidden: true, heardAt: null, ...more }
    }

    it('reports a loss until the node reconnects, but not a graceful shutdown', () => {
      const stage = new FakeCluster()
      stage.full('a@h', 'b@h', 'c@h')
      stage.verdict()
      stage.now += HOUR_MS
      const began = stage.now
      stage.report('a@h', ['b@h'], { departures: [departure('c@h', began, { left: true })] })
      stage.report('b@h', ['a@h'])
      expect(stage.verdict()).toMatchObject({ level: 'good', text: '2 nodes, fully connected', since: began })
      stage.report('a@h', ['b@h'], { departures: [departure('c@h', began)] })
      stage.now += 5 * HOUR_MS
      expect(stage.verdict()).toMatchObject({
        level: 'alarm',
        text: 'c is lost: it was killed or crashed',
        since: began,
        problems: [{ id: 'lost c@h', dismissible: ['c@h'], command: 'tsunagi status --dismiss c@h' }],
      })
      expect(stage.model.find('c@h')?.state).toBe('down')
      stage.full('a@h', 'b@h', 'c@h')
      expect(stage.verdict()).toMatchObject({ level: 'good', text: '3 nodes, fully connected' })
    })

    it('uses the latest report: a graceful shutdown seen by one node, or a dismissal, clears the loss everywhere', () => {
      const stage = new FakeCluster()
      stage.full('a@h', 'b@h', 'c@h')
      stage.report('a@h', ['b@h'], { departures: [departure('c@h', stage.now)] })
      stage.report('b@h', ['a@h'], { departures: [departure('c@h', stage.now + 1, { left: true })] })
      stage.now += 5000
      expect(stage.verdict().level).toBe('good')
    })

    it('reports why a lost node cannot reconnect', () => {
      const stage = new FakeCluster()
      const error = { code: 'ERR_CONNECT_COOKIE', reason: 'the cookies differ', at: null }
      const back: LinkOverrides = { to: 'c@h', state: 'waiting', wantedBy: ['connectTo'], error }
      stage.report('a@h', [back], { departures: [departure('c@h', stage.now)] })
      stage.now += 5000
      expect(stage.verdict()).toMatchObject({ level: 'alarm', text: 'c is lost: the cookies differ' })
      // After a graceful shutdown, this is not a loss, but it is still a problem.
      stage.report('a@h', [back], { departures: [departure('c@h', stage.now, { left: true })] })
      stage.now += 5000
      expect(stage.verdict()).toMatchObject({ level: 'warning', text: 'c is not connected: the cookies differ' })
    })

    it('suggests no command if a node name is not shell-safe', () => {
      const stage = new FakeCluster()
      const [problem] = stage.lasting(() => stage.report('a@h', [], { departures: [departure('$(id)@h', 1)] })).problems
      expect(problem).toMatchObject({ kind: 'lost', command: null })
    })

    it('names both sides of a partition', () => {
      const stage = new FakeCluster()
      const lost = [
        departure('c@there', stage.now, { reason: 'net_tick_timeout' }),
        departure('d@there', stage.now + 9000, { reason: 'net_tick_timeout' }),
      ]
      stage.full('a@h', 'b@h', 'c@there', 'd@there')
      stage.now += 10_000
      stage.report('a@h', ['b@h'], { departures: lost })
      stage.report('b@h', ['a@h'], { departures: lost })
      expect(stage.verdict()).toMatchObject({
        level: 'alarm',
        text: 'Split: here: a b | unreachable: c d',
        problems: [{ advice: expect.stringContaining('status --dismiss NODE'), dismissible: ['c@there', 'd@there'] }],
        since: 1_000_000,
      })
    })

    it('reports BEAM nodes that closed their connections for ten minutes, and hidden ones not at all', () => {
      const stage = new FakeCluster()
      const beam = { ours: false, hidden: false }
      const departures = [
        departure('phx@h', stage.now, beam),
        departure('remsh@h', stage.now, { ...beam, hidden: true }),
      ]
      stage.report('a@h', [], { departures })
      expect(stage.verdict()).toMatchObject({ level: 'warning', text: 'phx closed its connections' })
      stage.now += 11 * 60_000
      expect(stage.verdict().level).toBe('good')
    })
  })

  it('ignores CLI nodes', () => {
    const stage = new FakeCluster()
    const visit = 'tsunagi-0123456789ab@h'
    stage.full('a@h', 'b@h')
    stage.verdict()
    const { since } = stage.verdict()
    stage.now += HOUR_MS
    stage.report('a@h', ['b@h', visit])
    expect(stage.verdict()).toMatchObject({ text: '2 nodes, fully connected', since })
    expect(stage.model.find(visit)).toBeUndefined()
  })

  it('forgets nodes that have been gone for ten minutes', () => {
    const stage = new FakeCluster()
    stage.full('a@h', 'b@h')
    stage.report('a@h', [])
    expect(stage.model.find('b@h')).toMatchObject({ state: 'down', sees: undefined })
    stage.now += 11 * 60_000
    stage.report('a@h', [])
    expect(stage.model.size).toBe(1)
  })

  it.each([
    [59_000, 'less than a minute'],
    [60_000, '1 min'],
    [119 * 60_000, '119 min'],
    [2 * HOUR_MS, '2 h'],
    [47 * HOUR_MS, '47 h'],
    [49 * HOUR_MS, '2 days'],
  ])('formats %i ms as %s', (ms, text) => {
    expect(formatElapsed(ms)).toBe(text)
  })
})
