/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { DepartureReport, StoreReport, VitalsReport } from '../../../src/observe/schema/report.ts'
import { FakeCluster } from '../fake-cluster.ts'
import type { LinkOverrides } from '../fake-report.ts'

/** Creates healthy vitals with the given overrides. */
const vitals = (more: Partial<VitalsReport>): VitalsReport => {
  return {
    clockSetAt: 0,
    onsets: {},
    supplies: [],
    shortages: [],
    losses: [],
    relapses: [],
    conditions: [],
    notices: [],
    blocking: { longestMs: 0, share: 0, since: null },
    ...more,
  }
}

describe('the list of problems', () => {
  describe('when nodes stop responding', () => {
    const silent = (to: string, since: number): LinkOverrides => ({ to, silentSince: since })

    it('treats several nodes on other hosts as a partition that started at the last contact', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h', 'c@two', 'd@three')
      const { problems } = cluster.lasting(() => {
        cluster.report('a@h', ['b@h', silent('c@two', 990_000), silent('d@three', 991_000)])
        cluster.report('b@h', ['a@h', silent('c@two', 995_000), silent('d@three', 996_000)])
      })
      const text = 'Split: here: a b | unreachable: c d'
      expect(problems).toMatchObject([{ text, since: 995_000, nodes: ['c@two', 'd@three'] }])
    })

    it('keeps the same problem while their connections time out one by one', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'c@two', 'd@three')
      const first = cluster.lasting(() => {
        cluster.report('a@h', [silent('c@two', 990_000), silent('d@three', 991_000)])
      })
      const gone = { left: false, reason: 'net_tick_timeout', ours: true, hidden: true }
      const departures = [{ ...gone, node: 'c@two', at: cluster.now, heardAt: 990_000 }]
      const second = cluster.lasting(() => {
        cluster.report('a@h', [silent('d@three', 991_000)], { departures })
      })
      expect(first.text).toBe('Split: here: a | unreachable: c d')
      expect(second.problems).toEqual(first.problems)
      cluster.verdicts.takeChanges()
      cluster.now += 1000
      cluster.full('a@h', 'c@two', 'd@three')
      cluster.now += 6000
      cluster.full('a@h', 'c@two', 'd@three')
      expect(cluster.verdict().level).toBe('good')
    })

    it('keeps reporting a hung node after its connections time out, until its process exits', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h', 'c@h')
      const connected = cluster.lasting(() => cluster.report('a@h', ['b@h', silent('c@h', 990_000)])).problems
      const gone = { node: 'c@h', left: false, reason: 'net_tick_timeout', ours: true, hidden: true, heardAt: 990_000 }
      const departures = [{ ...gone, at: cluster.now }]
      const look = (code: string) => {
        const error = { code, reason: 'c did not answer', at: null }
        cluster.report('b@h', ['a@h'])
        cluster.report('a@h', ['b@h', { to: 'c@h', state: 'waiting', error }], { departures })
      }
      const { problems } = cluster.lasting(() => look('ERR_CONNECT_TIMEOUT'))
      expect(connected).toMatchObject([{ text: 'c is not responding', since: 990_000, dismissible: [] }])
      expect(problems).toMatchObject([{ id: connected[0]?.id, since: 990_000, dismissible: ['c@h'] }])
      expect(cluster.lasting(() => look('ERR_CONNECT_REFUSED')).text).toBe('c is lost: it hung and then exited')
    })

    it.each([
      ['c is not responding', ['c@two']],
      ['Split: here: a b | unreachable: c d', ['c@two', 'd@three']],
    ])('reports only "%s", and not the calls to them that time out', (text, names) => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h', ...names)
      const conditions = names.map((peer) => {
        const message = `calls to billing on ${peer} keep timing out`
        const condition = { kind: 'timed-out-calls', level: 'alarm', reason: null, advice: '', since: 990_000 } as const
        return { ...condition, subject: peer, message, peer, about: null }
      })

      for (const name of names) cluster.model.find(name)?.fail('late', 'it did not respond in time')
      const { problems } = cluster.lasting(() => {
        cluster.report('a@h', ['b@h', ...names])
        cluster.report('b@h', ['a@h', ...names.map((name) => silent(name, 990_000))], {
          vitals: vitals({ conditions }),
        })
      })
      expect(problems).toMatchObject([{ text }])
    })

    it.each<[string, string[], object[]]>([
      ['a cut', ['bc', 'cb'], [{ kind: 'cut', text: 'b and c do not see each other: their connection is silent' }]],
      [
        'a split',
        ['ab', 'ba', 'ac', 'ca'],
        [{ text: 'Split: b c | a', nodes: ['a@a'], since: 990_000, dismissible: [] }],
      ],
      ['three sides', ['ab', 'ba', 'ac', 'ca', 'bc', 'cb'], [{ text: 'Split: a | b | c' }]],
      ['nothing yet if only one end finds them silent', ['ac', 'bc'], []],
    ])('reports silent links between nodes that answer as %s', (_what, silentLinks, expected) => {
      const [cli, names] = ['tsunagi-0123456789ab@h', ['a@a', 'b@b', 'c@c']]
      const cluster = new FakeCluster(cli)
      const linksOf = (from: string) =>
        names
          .filter((to) => to !== from)
          .map((to) => (silentLinks.includes(`${from[0]}${to[0]}`) ? silent(to, 990_000) : to))

      const { problems } = cluster.lasting(() => {
        cluster.report(cli, names)
        for (const name of names) cluster.report(name, [cli, ...linksOf(name)])
      })

      expect(problems).toMatchObject(expected)
    })

    it('treats them as hung processes if other nodes on the same host still respond', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h', 'c@two', 'd@two', 'e@two')
      const { problems } = cluster.lasting(() => {
        cluster.report('a@h', ['b@h', 'e@two', silent('c@two', 1), silent('d@two', 1)])
        cluster.report('e@two', ['a@h', 'b@h'])
      })
      expect(problems.map(({ text }) => text)).toEqual(['c is not responding', 'd is not responding'])
    })
  })

  describe('about stores', () => {
    const store = (more: Partial<StoreReport>) =>
      ({
        name: 'rates',
        engine: 'mesh',
        role: 'follower',
        members: [],
        loader: 'a@h',
        missing: null,
        ...more,
      }) as StoreReport

    const raised = (kind: string, subject: string, since: number, reason: string | null = null) => {
      return {
        kind,
        subject,
        message: subject,
        reason,
        advice: `Fix ${reason}.`,
        level: 'alarm',
        peer: null,
        about: null,
        since,
      }
    }

    it('blames an outage for the problems that began with it, but not for older ones', () => {
      const cluster = new FakeCluster()
      const conditions = [
        raised('failing-writes', 'rates', 990_000, 'disk'),
        raised('timed-out-calls', 'Cart:add/0', 982_000),
        raised('failing-method', 'old', 100_000, 'code'),
      ]
      cluster.report('a@h', [], { vitals: vitals({ conditions }) })
      expect(cluster.verdict().problems).toMatchObject([
        { advice: 'Fix disk.' },
        { advice: expect.stringContaining('A store cannot accept writes'), since: 982_000 },
        { advice: 'Fix code.' },
      ])
    })

    it('reports a read-only server once, with advice that fits', () => {
      const cluster = new FakeCluster()
      const stores = [store({ engine: 'postgres', missing: 'db is read-only: cannot execute UPDATE' })]
      const conditions = [raised('failing-writes', 'rates', 990_000)]
      const look = () => cluster.report('a@h', [], { stores, vitals: vitals({ conditions }) })
      cluster.lasting(look)
      expect(cluster.lasting(look).problems).toMatchObject([{ advice: expect.stringContaining('writable') }])
    })

    it.each([2, 4])('reports a server with %i stores as one problem, with its reason', (count) => {
      const cluster = new FakeCluster()
      const down = { engine: 'postgres', server: 'db', missing: 'db cannot be used: login is not permitted' }
      const stores = Array.from({ length: count }, (_, i) => store({ ...down, name: `s${i}` }))
      const conditions = stores.map(({ name }) => raised('failing-writes', name, 990_000))
      const { problems } = cluster.lasting(() => cluster.report('a@h', [], { stores, vitals: vitals({ conditions }) }))
      expect(problems).toMatchObject([
        { count, text: expect.stringContaining(down.missing), advice: expect.stringContaining('credentials') },
      ])
    })

    it.each([
      ['ENOSPC', 'disk-full'],
      ['ETIMEDOUT', 'disk-failed'],
    ])('reports %s in two stores on one disk as one problem', (code, kind) => {
      const cluster = new FakeCluster()
      const stores = ['x', 'y'].map((name) => store({ name, diskError: { code, directory: `/data/${name}` } }))
      const supplies = ['/', '/data'].map((path) => ({ kind: 'disk' as const, path, used: 1, limit: 2 }))
      cluster.report('a@h', [], { stores, vitals: vitals({ supplies }) })
      expect(cluster.verdict().problems).toMatchObject([{ kind, what: expect.stringMatching(/^the disk \/data on/) }])
    })

    it('lists a wrong cookie above the queue that it stalls, and remains an alarm', () => {
      const cluster = new FakeCluster()
      const conditions = [raised('queue-without-worker', 'emails', 900_000)]
      const refusals = ['x@h', 'y@h', 'z@h'].map((node) => ({ node, at: 990_000, reason: 'a different cookie' }))
      cluster.report('a@h', [], { refusals, vitals: vitals({ conditions }) })
      expect(cluster.verdict()).toMatchObject({
        level: 'alarm',
        problems: [{ text: '3 nodes are not connected: x, y, z (a different cookie)' }, { kind: 'stalled' }],
      })
    })

    it('says whose cookie a refusal describes', () => {
      const cluster = new FakeCluster()
      const reason = "a different cookie. This node's cookie comes from TSUNAGI_COOKIE"
      cluster.report('a@h', [], { refusals: [{ node: 'x@h', at: 990_000, reason }] })
      expect(cluster.verdict().text).toContain('The cookie of a@h comes from')
    })

    it('reports a member that has left and does not come back', () => {
      const cluster = new FakeCluster()
      const left = { node: 'b@h', at: cluster.now, left: true, reason: '', ours: true, hidden: true, heardAt: null }
      cluster.report('a@h', [], { stores: [store({ members: ['a@h', 'b@h'] })], departures: [left] })
      expect(cluster.verdict().problems).toEqual([])
      cluster.now += 30_000
      expect(cluster.verdict().text).toBe('b is not connected: it is a member of store rates')

      const dismissed = { ...left, at: cluster.now, reason: 'dismissed' }
      cluster.report('a@h', [], { departures: [dismissed] })
      expect(cluster.verdict().text).toBe('b is not connected: it is a member of store rates')
    })

    describe.each([
      ['a node that has left', { left: true, ours: true, hidden: true }],
      ['a killed node', { left: false, ours: true, hidden: true }],
      ['a BEAM node', { left: false, ours: false, hidden: false }],
      ['a hidden BEAM node', { left: false, ours: false, hidden: true }],
    ])('%s', (_, how) => {
      const levels = (wantedBy: string[], more = {}, reason = 'connection_closed') =>
        [61_000, 3_600_000].map((downMs) => {
          const cluster = new FakeCluster()
          const departures = [{ ...how, node: 'b@h', at: cluster.now, reason, heardAt: null }]
          cluster.now += downMs
          const links = [{ to: 'b@h', state: 'waiting', wantedBy } as const]
          return cluster.lasting(() => cluster.report('a@h', links, { departures, ...more })).level
        })

      it.each(['connectTo', 'topology:app'])('is a problem for as long as %s expects it', (interest) => {
        expect(levels([interest])).not.toContain('good')
      })

      it('never hides or lowers an alarm that depends on it', () => {
        const conditions = [{ ...raised('provider', 'pay', 7), peer: 'b@h' }]
        expect(levels([], { vitals: vitals({ conditions }) })).toEqual(['alarm', 'alarm'])
      })

      if (how.left) {
        it('is no problem if it is dismissed, or only known from peers', () => {
          expect(new Set([...levels(['mesh']), ...levels(['connectTo'], {}, 'dismissed')])).toEqual(new Set(['good']))
        })
      }
    })

    it('reports the worst level at which any node has raised a condition', () => {
      const cluster = new FakeCluster()
      const alarm = raised('provider', 'pay', 7)
      cluster.report('a@h', ['b@h'], { vitals: vitals({ conditions: [alarm] }) })
      cluster.report('b@h', ['a@h'], { vitals: vitals({ conditions: [{ ...alarm, level: 'warning' }] }) })
      expect(cluster.verdict().problems).toMatchObject([{ level: 'alarm', nodes: ['a@h', 'b@h'] }])
    })

    it('does not wait for a failover that is already overdue', () => {
      const cluster = new FakeCluster()
      const more = { stores: [store({ loader: null })], vitals: vitals({ onsets: { 'store rates': 9 } }) }
      expect(cluster.lasting(() => cluster.report('a@h', [], more)).problems).toMatchObject([
        { kind: 'store', since: 9 },
      ])
    })

    it('names the node that cannot use a server, if the others can', () => {
      const cluster = new FakeCluster()
      const { text } = cluster.lasting(() => {
        cluster.report('a@h', ['b@h'], { stores: [store({ engine: 'redis' })] })
        cluster.report('b@h', ['a@h'], { stores: [store({ engine: 'redis', missing: 'db is down' })] })
      })
      expect(text).toContain('on b, db is down')
    })

    it('keeps the reasons and advice of grouped conditions', () => {
      const cluster = new FakeCluster()
      const conditions = ['x', 'x', 'y'].map((reason, i) => raised('failing-rpc', `f${i}`, 7, reason))
      cluster.report('a@h', [], { vitals: vitals({ conditions }) })
      expect(cluster.verdict().problems).toMatchObject([
        { reason: expect.stringMatching(/f0 \(x\).*f2 \(y\)/), advice: 'Fix x. Fix y.' },
      ])
    })

    it('ignores a report that was made before the store had time to recover', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h')
      // During a deploy, the loader has left and the next store report arrives half a minute later.
      cluster.report('a@h', ['b@h'], { stores: [store({ loader: null, role: 'joining' })] })
      const { level } = cluster.lasting(() => cluster.report('a@h', ['b@h']))
      cluster.now += 20_000
      cluster.report('a@h', ['b@h'])
      expect([level, cluster.verdict().level]).toEqual(['good', 'good'])
      const blocked = () => cluster.report('a@h', ['b@h'], { stores: [store({ loader: null })] })
      blocked()
      cluster.verdict()
      cluster.now += 10_000
      expect(cluster.lasting(blocked)).toMatchObject({
        text: 'store rates is not accepting writes: it has no loader on a',
      })
    })

    it('ignores a store that its node is closing', () => {
      const cluster = new FakeCluster()
      const closing = [store({ role: 'closed', loader: null })]
      expect(cluster.lasting(() => cluster.report('a@h', [], { stores: closing })).level).toBe('good')
    })

    it('names the option that differs when a store is divided', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h')
      const { problems } = cluster.lasting(() => {
        cluster.report('a@h', ['b@h'], {
          stores: [store({ members: ['a@h'] })],
          vitals: vitals({ onsets: { 'store rates': 9 } }),
        })
        cluster.report('b@h', ['a@h'], { stores: [store({ loader: 'b@h' })] })
      })
      const text = 'store rates is divided: the members option is a@h on a, but none on b'
      expect(problems).toMatchObject([{ level: 'alarm', text, since: 9, nodes: ['a@h', 'b@h'], item: 'rates' }])
    })

    it('points to the server of a store that cannot write', () => {
      const cluster = new FakeCluster()
      const stores = [store({ engine: 'postgres', server: 'postgres://db/shop', missing: 'connection refused' })]
      const { problems } = cluster.lasting(() => cluster.report('a@h', [], { stores }))
      expect(problems).toMatchObject([
        { kind: 'store', advice: expect.stringMatching(/^Check postgres:\/\/db\/shop /) },
      ])
    })

    it('reports a full disk once, through the store that needs it', () => {
      const cluster = new FakeCluster()
      const missing = 'a@h cannot write to its disk: /data/rates: ENOSPC: no space left on device, write'
      const disk = { kind: 'disk', path: '/data', used: 100, limit: 100, full: true, since: 5, fullAt: null }
      const { problems } = cluster.lasting(() => {
        const stores = [store({ missing, diskError: { directory: '/data/rates', code: 'ENOSPC' } })]
        cluster.report('a@h', [], { stores, vitals: vitals({ shortages: [disk] }) })
      })
      expect(problems).toMatchObject([
        {
          kind: 'disk-full',
          text: 'the disk for /data/rates on a is full: store rates cannot save its copy there',
          item: '/data/rates',
        },
      ])
    })
  })

  describe('about clocks', () => {
    const AHEAD = 600_000

    it('names the clock that differs from the majority', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h', 'c@h')
      const { problems } = cluster.lasting(() => {
        const at = cluster.now + AHEAD
        cluster.report('c@h', ['a@h', 'b@h'], { at, vitals: vitals({ clockSetAt: 900_000 + AHEAD }) })
      })
      const text = 'the clock of c is wrong: it is 10 min ahead'
      expect(problems).toMatchObject([{ level: 'warning', text, since: 900_000, nodes: ['c@h'] }])
    })

    it('names both clocks if there are only two nodes', () => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h')
      const look = () => cluster.report('b@h', ['a@h'], { at: cluster.now + AHEAD })
      expect(cluster.lasting(look).text).toBe('the clocks of a and b differ: by 10 min')
    })
  })

  it('reports the problems in the vitals of a node, and when they clear', () => {
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h')
    const at = { firstAt: 990_000, lastAt: 999_000 }
    const noted = vitals({
      shortages: [
        { kind: 'heap', path: '', used: 1.9e9, limit: 2e9, full: false, since: 7, fullAt: null },
        { kind: 'disk', path: '/data', used: 99e9, limit: 100e9, full: false, since: 8, fullAt: null },
      ],
      losses: [{ ...at, pubsub: 'chat', cause: 'slow-subscriber', topic: 'room:1', messages: 40_000 }],
      relapses: [
        { ...at, kind: 'flaps', subject: 'b@h', node: 'b@h', times: 5, until: 2e6 },
        { ...at, kind: 'restarts', subject: 'jobs', node: 'jobs-1@h', times: 4, until: 2e6 },
      ],
    })
    const { problems } = cluster.lasting(() => cluster.report('a@h', ['b@h'], { vitals: noted }))
    expect(problems.map(({ level, since, text }) => [level, text, since])).toEqual([
      ['warning', 'jobs keeps crashing: 4 crashes in 9 s', 990_000],
      ['warning', 'a is running out of memory: 1.9 GB of 2 GB used', 7],
      ['warning', 'the disk /data on a is almost full: 1 GB of 100 GB free', 8],
      ['warning', 'pub/sub chat on a is dropping messages: 40,000 in 9 s, slow-subscriber of "room:1"', 990_000],
      ['warning', 'the connection between a and b keeps dropping: 5 times in 9 s', 990_000],
    ])
    cluster.report('a@h', ['b@h'], { vitals: vitals({}) })
    expect(cluster.verdict().level).toBe('good')
  })

  it('reports a node that stays down as lost, even during a crash loop', () => {
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h')
    const lost: DepartureReport = {
      node: 'b@h',
      at: cluster.now,
      left: false,
      reason: 'connection_closed',
      ours: true,
      hidden: true,
      heardAt: null,
    }
    const until = cluster.now + 10_000
    const crashes = { kind: 'restarts', subject: 'b@h', node: 'b@h', times: 3, firstAt: 1, lastAt: cluster.now, until }
    const look = () => cluster.report('a@h', [], { departures: [lost], vitals: vitals({ relapses: [crashes] }) })
    expect(cluster.lasting(look).problems).toMatchObject([{ kind: 'lost' }, { kind: 'restarts' }])
    expect(cluster.lasting(look).text).toBe('b is lost: it was killed or crashed')
  })

  it('distinguishes a slow network from a slow node', () => {
    const rtt = { last: 800, p50: 800, p99: 900 }
    const look = (loopDelay: number) => {
      const cluster = new FakeCluster()
      cluster.full('a@h', 'b@h')
      const { problems } = cluster.lasting(() => {
        cluster.report('a@h', [{ to: 'b@h', rtt }])
        cluster.report('b@h', [{ to: 'a@h', rtt }], { loopDelay })
      })
      return problems.map(({ text }) => text)
    }
    expect(look(0)).toEqual(['the network between a and b is slow: round trips take 0.80 s'])
    expect(look(150)).toEqual(['the network between a and b is slow: round trips take 0.80 s'])
    expect(look(700)).toEqual(['the event loop of b is slow: blocked 50% of the time, for up to 0.7 s'])
  })

  it('blames periodic blocks on the event loop, even if the latest timers were on time', () => {
    const rtt = { last: 1800, p50: 1, p99: 1800 }
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h')
    const { problems } = cluster.lasting(() => {
      cluster.report('a@h', [{ to: 'b@h', rtt }])
      cluster.report('b@h', ['a@h'], { vitals: vitals({ blocking: { longestMs: 2000, share: 0.33, since: 7 } }) })
    })
    const text = 'the event loop of b is slow: blocked 33% of the time, for up to 2.0 s'
    expect(problems).toMatchObject([{ text, since: 7 }])
  })

  it('includes a new node after ten times as many have left as the model holds', () => {
    const cluster = new FakeCluster()
    for (let deploy = 0; deploy < 50; deploy++) {
      const nodes = Array.from({ length: 100 }, (_, i) => `web-${deploy}-${i}@h`)
      cluster.report('a@h', nodes)
      cluster.report('a@h', [])
    }
    cluster.full('a@h', 'b@h')
    expect(cluster.verdict().text).toBe('2 nodes, fully connected')
  })

  it('keeps notices apart from problems', () => {
    const cluster = new FakeCluster()
    const notice = {
      kind: 'k',
      subject: 's',
      message: 'm',
      reason: 'r',
      advice: 'A.',
      level: 'notice',
      peer: null,
      about: null,
      since: 7,
    }
    cluster.report('a@h', [], { vitals: vitals({ notices: [notice] }) })
    const notices = [{ id: 'k s', text: 'm: r', advice: 'A.', since: 7, nodes: ['a@h'] }]
    expect(cluster.verdict()).toMatchObject({ level: 'good', problems: [], notices })
  })

  it('does not advise a longer timeout for calls to an overloaded actor', () => {
    const cluster = new FakeCluster()
    const condition = (kind: string, subject: string, advice: string, ...about: string[]) => {
      return { kind, subject, message: subject, reason: null, advice, level: 'alarm', peer: null, about, since: 7 }
    }
    const conditions = [
      condition('backlogged-actor', 'Room:1', 'Spread.', 'Room', 'Room:1'),
      condition('timed-out-calls', 'Room:say/1', 'Wait.', 'Room'),
      condition('timed-out-provider', 'Room:say/1 of actor Room:1', 'Wait.', 'Room:1'),
      condition('timed-out-provider', 'Room:say/1 of actor Room:11', 'Wait.', 'Room:11'),
    ]
    cluster.report('a@h', [], { vitals: vitals({ conditions }) })
    expect(cluster.verdict().problems.map(({ advice }) => advice)).toEqual(['Spread.', 'Spread.', 'Spread.', 'Wait.'])
  })

  it('reports a certificate that peers reject, although its node cannot report it', () => {
    const cluster = new FakeCluster()
    const expires = cluster.now - 5000
    const tls = { protocol: 'TLSv1.3', cipher: null, subject: 'CN=b', names: [], expires }
    const error = { code: 'ERR_CONNECT_TLS_EXPIRED', reason: 'b has an expired certificate', at: null }
    cluster.full('a@h', 'b@h', 'c@h')
    cluster.report('b@h', [])
    const look = () => {
      cluster.report('a@h', ['c@h', { to: 'b@h', state: 'waiting', error }])
      cluster.report('c@h', ['a@h', { to: 'b@h', tls }])
    }
    expect(cluster.lasting(look).problems).toMatchObject([
      { kind: 'expired', text: 'the certificate CN=b of b has expired: on 1970-01-01', since: expires, nodes: ['b@h'] },
    ])
  })
})
