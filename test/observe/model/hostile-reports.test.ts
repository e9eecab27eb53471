/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { openObservatory } from '../../../src/observe/cluster-observatory.ts'
import { REPORTER } from '../../../src/observe/report/report-service.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { Cluster } from '../../support/cluster.ts'
import { type LinkOverrides, makeReport } from '../fake-report.ts'
import { shows } from '../watching.ts'

/** Starts a node whose report service returns whatever the test specifies. */
async function startLyingNode(cluster: Cluster, answer: () => Term, connectTo: string): Promise<TsunagiNode> {
  const node = await cluster.start('liar', { observable: false })
  await node.start({ handleCall: answer }, { name: REPORTER })
  await node.connect(connectTo)
  return node
}

const ok = (value: unknown): Term => tuple(atom('ok'), typeof value === 'string' ? value : JSON.stringify(value))
const validReport = (links: readonly LinkOverrides[] = []) => ({
  ...makeReport('liar@127.0.0.1', links),
  at: Date.now(),
})

describe('a node that sends false reports', () => {
  it.each<[string, Term, RegExp]>([
    ['no answer', atom('what'), /malformed/],
    ['a number', tuple(atom('ok'), 7), /malformed/],
    ['no JSON', ok('{'), /not valid JSON/],
    ['deep JSON', ok('['.repeat(100_000)), /not valid JSON/],
    ['an empty object', ok({}), /invalid: version/],
    ['another version', ok({ ...validReport(), version: 2 }), /version/],
    ['another node', ok({ ...validReport(), node: { ...validReport().node, name: 'b@127.0.0.1' } }), /another node/],
    ['an invalid timestamp', ok({ ...validReport(), at: 1e300 }), /at: expected/],
    [
      'a non-string node name',
      ok({ ...validReport(), links: [{ to: { toString: 1 } }] }),
      /links\[0\].to: expected a string/,
    ],
    ['an oversized response', ok(`"${'x'.repeat(3 * 1024 * 1024)}"`), /too long/],
  ])('is rejected: %s', async (_what, answer, reason) => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const node = await startLyingNode(cluster, () => answer, a.name)
    await using observatory = openObservatory(a)
    const its = () => observatory.section('nodes').nodes.find((it) => it.name === node.name)
    await shows(observatory, () => its()?.answer.state === 'invalid')
    expect(its()).toMatchObject({ state: 'connected', answer: { reason: expect.stringMatching(reason) } })
    expect(observatory.section('overview').verdict).toMatchObject({ level: 'warning' })
  })

  it('gets no more space in the view than any other node', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const long = 'x'.repeat(310)
    const links = Array.from({ length: 3000 }, (_, i): LinkOverrides => ({ to: `n${i}@h`, address: long, ups: 9 }))
    const event = { at: Date.now(), lastAt: Date.now(), count: 1, kind: 'store', severity: 'info', peer: null }
    const events = Array.from({ length: 500 }, (_, i) => ({
      ...event,
      id: i,
      revision: i,
      text: `${i}${long}`,
      reason: null,
    }))
    const report = { ...validReport(links), events, linkCount: 1e15, '<script>': 1 }
    const node = await startLyingNode(cluster, () => ok(report), a.name)
    await using observatory = openObservatory(a)
    const its = () => observatory.section('nodes').nodes.find((it) => it.name === node.name)
    await shows(observatory, () => its()?.answer.state === 'answers')
    expect(observatory.section('nodes').nodes.length).toBeLessThanOrEqual(500)
    expect(observatory.section('matrix').rows.length).toBeLessThanOrEqual(100)
    expect(observatory.section('links').links.length).toBeLessThanOrEqual(1001)
    expect(observatory.section('timeline').events.length).toBeLessThanOrEqual(201)
    expect(JSON.stringify(observatory.section('links'))).not.toContain(long.slice(0, 200))
    expect(JSON.stringify(observatory.section('links'))).not.toContain('<script>')
  })

  it('cannot make other nodes connect to the nodes it invents', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const node = await startLyingNode(cluster, () => ok(validReport([{ to: 'ghost@127.0.0.1' }])), a.name)
    await using observatory = openObservatory(a)
    await shows(observatory, () => observatory.section('nodes').nodes.some((it) => it.name === 'ghost@127.0.0.1'))
    expect(observatory.section('nodes').nodes.find((it) => it.name === 'ghost@127.0.0.1')).toMatchObject({
      state: 'remote',
      seenBy: [node.name],
      answer: { state: 'none' },
    })
    expect(a.nodes('known')).toEqual([node.name])
  })
})

describe('the report service', () => {
  const ask = (from: TsunagiNode, to: TsunagiNode, ...request: Term[]): Promise<Term> =>
    from.call({ name: REPORTER, node: to.name }, tuple(...(request as [Term])))

  it('rejects malformed requests and requests for an unsupported version', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    await a.connect(b.name)
    const badarg = tuple(atom('error'), atom('badarg'))
    for (const question of [
      [atom('report')],
      [atom('report'), 1, 7],
      [atom('report'), 1, '{'],
      [atom('report'), 1, '{}'],
      [atom('report'), 1, `{"parts":[],"revision":0,"watched":"yes"}`],
      [atom('report'), 1, `${' '.repeat(10_000)}{"parts":[],"revision":0,"watched":true}`],
      [atom('erase'), 1, '{}'],
      [atom('page'), 1, '{"list":"cookies"}'],
    ] as Term[][]) {
      expect(await ask(a, b, ...question)).toEqual(badarg)
    }
    expect(await ask(a, b, atom('report'), 2, '{}')).toEqual(tuple(atom('error'), atom('version')))
    expect(await ask(a, b, atom('act'), 1, '{}')).toEqual(tuple(atom('error'), atom('refused')))
  })

  it('serves twenty requests per second from a peer, then replies that it is busy', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    await a.connect(b.name)
    const question = '{"parts":["topologies","processes","pubsubs","stores"],"revision":0,"watched":false}'
    const answers = await Promise.all(Array.from({ length: 200 }, () => ask(a, b, atom('report'), 1, question)))
    const busy = answers.filter((it) => String(it).includes('busy')).length
    expect(busy).toBeGreaterThanOrEqual(200 - 2 * 20)
    const answer = answers.map(String).find((it) => it.includes('versions'))
    expect(answer).toContain(b.name)
    expect(answer).not.toContain(b.cookie.length > 1 ? b.cookie : '"cookie"')
  })

  it('does not respond if the node was started with observable: false', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { observable: false, connectTo: a.name })
    await a.ready()
    expect(b.registered()).not.toContain(REPORTER)
    await expect(ask(a, b, atom('report'), 1, '{}')).rejects.toMatchObject({ code: 'ERR_NOPROC' })
    await using observatory = openObservatory(a)
    const its = () => observatory.section('nodes').nodes.find((it) => it.name === b.name)
    await shows(observatory, () => its()?.answer.state === 'refused')
    expect(its()).toMatchObject({ state: 'connected', memory: null })
    await using own = openObservatory(b)
    expect(own.section('overview').self).toBe(b.name)
    await expect(cluster.start('c', { observable: 'no' as never })).rejects.toMatchObject({ option: 'observable' })
    await expect(cluster.start('c', { observable: { act: true } as never })).rejects.toThrow('observable.act')
  })
})
