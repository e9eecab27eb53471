import { describe, expect, it } from 'vitest'
import { METRIC_ROWS } from '../../../src/observe/http/metrics.ts'
import { measureQuorum } from '../../../src/observe/problems/quorum-margin.ts'
import { buildStores } from '../../../src/observe/sections/stores-section.ts'
import { FakeCluster } from '../fake-cluster.ts'

/** Each letter is one voter's machine. Uppercase voters are missing. */
const votersOn = (machines: string) =>
  Array.from(machines, (it, i) => ({ node: `${'abcde'[i]}@h`, machine: it.toLowerCase(), isConnected: it >= 'a' }))

const store = (name: string, machines: string, more = {}) => ({
  ...{ name, engine: 'mesh', role: 'loader', loader: 'a@h', missing: null, sequence: 1, epoch: 1 },
  ...{ members: [], functions: [], roles: [], queues: null, voters: votersOn(machines), ...more },
})

describe('the margin of a quorum', () => {
  it.each([
    ['x', '1 voter on 1 machine, does not survive losing one machine'],
    ['xxx', '3 voters on 1 machine, does not survive losing one machine'],
    ['xy', '2 voters on 2 machines, does not survive losing one machine'],
    ['xxy', '3 voters on 2 machines, does not survive losing one machine'],
    ['xyz', '3 voters on 3 machines, survives losing one machine'],
    ['xxyyz', '5 voters on 3 machines, survives losing one machine'],
    ['xxxyz', '5 voters on 3 machines, does not survive losing one machine'],
    ['xyZ', '2 of 3 voters on 2 machines, does not survive losing one machine'],
    ['xY', '1 of 2 voters on 1 machine, no quorum'],
  ])('is right for voters on the machines %s', (machines, text) => {
    expect(measureQuorum(votersOn(machines)).summary).toBe(text)
  })

  it('does not count voters whose connections are open, but silent', () => {
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h', 'c@h')
    const links = ['b@h', 'c@h'].map((to) => ({ to, silentSince: cluster.now }))
    cluster.lasting(() => cluster.report('a@h', links, { stores: [store('jobs', 'xyz')] }))
    expect(buildStores(cluster.model).stores[0].quorum.summary).toBe('1 of 3 voters on 1 machine, no quorum')

    const from = { stores: [{ name: 'jobs', voters: votersOn('xyz') }], silentPeers: ['b@h', 'c@h'] }
    const rows = METRIC_ROWS.filter(({ name }) => /missing_voters|survives/.test(name))
    expect(rows.map(({ samples }) => [...samples(from)][0][1])).toEqual([2, 0])
  })

  it('takes neither the loader nor a role from the last reports of silent nodes', () => {
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h', 'c@h')
    for (const name of ['b@h', 'c@h'])
      cluster.report(name, ['a@h'], { stores: [store('jobs', 'xyz', { role: 'follower' })] })
    const links = ['b@h', 'c@h'].map((to) => ({ to, silentSince: cluster.now }))
    cluster.lasting(() =>
      cluster.report('a@h', links, { stores: [store('jobs', 'xyz', { role: 'joining', loader: null })] }),
    )
    expect(buildStores(cluster.model).stores).toMatchObject([{ loader: null, nodes: [{ node: 'a@h' }] }])
  })

  it('is exported for embedded stores only', () => {
    const from = { stores: [{ name: 'embedded', voters: votersOn('wxyZ') }, { name: 'postgres' }], silentPeers: [] }
    const rows = METRIC_ROWS.filter(({ name }) => /voter|survives/.test(name))
    expect(rows.map(({ samples }) => [...samples(from)])).toEqual([4, 1, 3, 0].map((n) => [[{ store: 'embedded' }, n]]))
  })

  it.each([
    ['xy', ['stores jobs, rates may not survive losing one machine: 2 voters on 2 machines']],
    ['xyZ', ['stores jobs, rates may not survive losing one machine: c@h cannot vote']],
    ['xx', []],
    ['xyz', []],
  ])('gets at most one notice for all stores on the machines %s', (machines, expected) => {
    const cluster = new FakeCluster()
    const stores = [store('rates', machines), store('jobs', machines)]
    const { level, notices } = cluster.lasting(() => cluster.report('a@h', [], { stores }))
    expect([level, notices.map(({ text }) => text)]).toEqual(['good', expected])
  })
})

it('a directory that keeps a store from being founded is not blamed on other nodes', () => {
  const cluster = new FakeCluster()
  const missing = 'it cannot be created: cannot read /data'
  const stores = [store('rates', '', { role: 'joining', loader: null, missing })]
  const { problems } = cluster.lasting(() => cluster.report('a@h', [], { stores }))
  expect(problems).toMatchObject([{ reason: missing, advice: 'Check that directory.', command: null }])
})

describe('a lost quorum', () => {
  const missing = 'there is no quorum without b@h. If they are gone for good, run `tsunagi store recover NODE`'
  const blocked = (name: string) => store(name, 'xY', { role: 'joining', loader: null, missing })

  it('is the headline, before the loss that caused it, with one command for all stores', () => {
    const cluster = new FakeCluster()
    cluster.full('a@h', 'b@h')
    const departures = [{ node: 'b@h', at: cluster.now, left: false, reason: 'closed', ours: true, hidden: true }]
    cluster.model.find('b@h').disconnected()
    const report = () => cluster.report('a@h', [], { stores: [blocked('rates'), blocked('jobs')], departures })
    cluster.lasting(report)

    expect(cluster.lasting(report).problems).toMatchObject([
      {
        text: '2 stores are not accepting writes: jobs, rates (there is no quorum without b@h)',
        command: 'tsunagi store recover a@h',
      },
      { kind: 'lost' },
    ])
    expect(buildStores(cluster.model).stores[0].outage).toMatchObject({
      text: 'store jobs is not accepting writes: there is no quorum without b@h',
      command: 'tsunagi store recover a@h',
    })
  })

  it('is not to be recovered while another node has a loader', () => {
    const cluster = new FakeCluster()
    const { problems } = cluster.lasting(() => {
      cluster.report('a@h', ['c@h'], { stores: [blocked('rates')] })
      cluster.report('c@h', ['a@h'], { stores: [store('rates', 'xyz', { loader: 'c@h' })] })
    })
    expect(problems).toMatchObject([{ kind: 'store', command: null, advice: expect.stringContaining('works on c@h') }])
  })
})
