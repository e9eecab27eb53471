/** @module-tag long */

import { PassThrough } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { paintFor } from '../../src/cli/output.ts'
import { busiestLines, bytes, table } from '../../src/cli/top-table.ts'
import type { LinkView } from '../../src/observe/schema/view.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'
import { OsProcess } from '../support/os-process.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { Home, launch, runCommand } from './support.ts'

describe('tsunagi top', () => {
  let cluster: Cluster
  let node: TsunagiNode
  let other: TsunagiNode

  beforeAll(async () => {
    cluster = await Cluster.create()
    other = await cluster.start('other')
    node = await cluster.start('app', { connectTo: [other.name, 'nobody@127.0.0.1'] })
    await node.ready()
  })
  afterAll(() => cluster[Symbol.asyncDispose]())

  const args = (...more: string[]) => ['top', node.name, '--timeout', '20000', ...more]

  it("prints the links of a node as JSON, without the command's own", async () => {
    const { code, text } = await runCommand(args('--once', '--json'), cluster)
    expect(code, text).toBe(0)
    const { answer, links, node: name } = JSON.parse(text)
    expect([name, answer.state]).toEqual([node.name, 'answers'])
    expect(links).toEqual([
      expect.objectContaining({
        from: node.name,
        to: 'nobody@127.0.0.1',
        error: expect.objectContaining({ code: 'ERR_CONNECT_NOT_REGISTERED' }),
      }),
      expect.objectContaining({
        from: node.name,
        to: other.name,
        state: 'connected',
        traffic: expect.objectContaining({ messagesIn: expect.any(Number) }),
        reconnects: 0,
      }),
    ])
  })

  it('prints a new table for each update without a terminal', async () => {
    await using top = launch(args('--interval', '200'), cluster)
    await top.waitForOutput(/app@127\.0\.0\.1: 1 of 2 connections are up$/)
    await top.waitForOutput(/^NODE +STATE +RTT +IN +OUT +MSG IN +MSG OUT +QUEUE +RECONN +RETRY +ERROR$/)
    await top.waitForOutput(/^nobody@127\.0\.0\.1 +(waiting|connecting) .* no node named "nobody" runs/)
    await top.waitForOutput(/^other@127\.0\.0\.1 +connected +[\d.]+ ms +\d.*B\/s/)
    await top.waitForOutput(/connections are up$/, { from: top.output.length })
    top.kill('SIGINT')
    expect((await top.exited).code).toBe(0)
  })

  it('--all: includes the links of all known nodes', async () => {
    const { text } = await runCommand(args('--once', '--all', '--json'), cluster)
    const ends = JSON.parse(text).links.map(({ from }: LinkView) => from)
    expect(ends).toContain(node.name)
    expect(ends.some((from: string) => from.startsWith('tsunagi-'))).toBe(false)
  })

  it('exits with 1 if the node disconnects', async () => {
    const mortal = await cluster.start('mortal')
    const watching = ['top', mortal.name, '--interval', '200']
    await using top = launch(watching, cluster)
    await top.waitForOutput(/connections are up$/)
    await mortal.close()
    await top.waitForOutput(/mortal@127\.0\.0\.1: the connection was lost/)
    expect((await top.exited).code).toBe(1)
  })

  it('fills a terminal, handles keys, and restores it at the end', async () => {
    using home = new Home()
    const main = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))
    const command = ['stty cols 100 rows 20;', `'${process.execPath}' '${main}'`, ...args('--interval', '200')].join(
      ' ',
    )
    await using screen = new OsProcess('script', ['-qefc', command, '/dev/null'], {
      env: {
        PATH: process.env.PATH,
        HOME: home.path,
        TERM: 'xterm',
        TSUNAGI_COOKIE: 'c',
        ERL_EPMD_PORT: `${cluster.epmdPort}`,
      },
    })
    await screen.waitForOutput(/\[\?1049h/)
    await screen.waitForOutput(/NODE↓.* STATE .*ERROR/)
    screen.writeLine('s')
    await screen.waitForOutput(/NODE .* STATE↓/)
    screen.writeLine('p')
    await screen.waitForOutput(/paused/)
    screen.writeLine('q')
    expect((await screen.exited).code).toBe(0)
    expect(screen.output.at(-1)).toContain('\u001b[?1049l')
  })
})

describeOtp('tsunagi top', (release) => {
  it('shows the connections of an Erlang node', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const node = await scene.node({ connectTo: erl.name })
    await node.ready()
    const args = ['top', erl.name, '--once', '--timeout', '30000']
    const { code, text } = await runCommand(args, scene)
    expect(code, text).toBe(0)
    expect(text).toMatch(/: 1 of 1 connection is up$/m)
    expect(text).toMatch(new RegExp(`^${node.name} +connected +– +– `, 'm'))
  })
})

describe('the table', () => {
  const link: LinkView = {
    from: 'a@h',
    to: 'b@h',
    state: 'connected',
    upSince: 0,
    nodeType: 'hidden',
    dialledBy: 'a@h',
    address: null,
    wantedBy: [],
    traffic: { bytesIn: 1234, bytesOut: 0, messagesIn: 0.4, messagesOut: 12_345 },
    totals: null,
    queuedBytes: 0,
    full: false,
    silentSince: null,
    protection: 'local',
    rtt: { last: 0.25, p50: 0.25, p99: 0.25 },
    reconnects: 0,
    retryAt: null,
    error: null,
    tls: null,
  }
  const busy: LinkView = {
    ...link,
    to: 'c@h',
    reconnects: 3,
    traffic: { bytesIn: 5e6, bytesOut: 0, messagesIn: 0, messagesOut: 0 },
  }
  const down: LinkView = {
    ...link,
    to: 'd@h\u001b[2J',
    state: 'waiting',
    traffic: null,
    queuedBytes: null,
    rtt: null,
    retryAt: 3500,
    error: { code: 'ERR_CONNECT_REFUSED', reason: 'd@h\u001b[2J: refused', at: 0 },
  }
  const options = {
    reverse: false,
    marked: false,
    from: false,
    width: 200,
    now: 1000,
    paint: paintFor(new PassThrough()),
  }

  it('has a line for each link', () => {
    expect(table([down, link], { ...options, sort: 'node' })).toEqual([
      'NODE     STATE          RTT        IN    OUT  MSG IN  MSG OUT  QUEUE  RECONN  RETRY  ERROR',
      'b@h      connected  0.25 ms  1.2 kB/s  0 B/s   0.4/s   12 k/s    0 B       0',
      'd@h·[2J  waiting          –         –      –       –        –      –       0  2.5 s  refused',
    ])
  })

  it('is followed by the busiest mailboxes, servers, topics and queues', () => {
    const mailboxes = [{ node: 'b@h', process: 'orders\u001b[2J', messages: 60_000 }]
    const servers = [{ node: 'b@h', server: 'bank', p99: 28 }]
    expect(busiestLines({ calls: [], mailboxes, servers, topics: [], queues: [] }, 38)).toEqual([
      'UNREAD        orders·[2J on b@h 60000',
      'SLOWEST, P99  bank on b@h 28 ms',
    ])
  })

  it('is sorted by the chosen column, highest first and unknown values last', () => {
    const nodes = (sort: 'in' | 'reconnects' | 'state', reverse = false) =>
      table([down, link, busy], { ...options, sort, reverse })
        .slice(1)
        .map((line) => line.slice(0, 3))
    expect(nodes('in')).toEqual(['c@h', 'b@h', 'd@h'])
    expect(nodes('reconnects')).toEqual(['c@h', 'b@h', 'd@h'])
    expect(nodes('state')).toEqual(['b@h', 'c@h', 'd@h'])
    expect(nodes('in', true)).toEqual(['d@h', 'b@h', 'c@h'])
  })

  it('is truncated to the width of the terminal, but keeps the full error of a failed link', () => {
    const reason = 'no node named "d" runs on 127.0.0.1 (EPMD port 4369), or so it seems here'
    const failed = { ...down, error: { code: 'ERR_CONNECT_NOT_REGISTERED', reason, at: 0 } }
    const lines = table([failed, link], { ...options, sort: 'node', width: 60 })
    for (const line of lines) expect(line.length).toBeLessThanOrEqual(60)
    expect(lines).toHaveLength(5)
    expect(`${lines[3]?.trim()} ${lines[4]?.trim()}`).toBe(reason)
  })

  it.each([
    [0, '0 B/s'],
    [999, '999 B/s'],
    [1000, '1.0 kB/s'],
    [12_345, '12 kB/s'],
    [999_600, '1.0 MB/s'],
    [2.5e12, '2500 GB/s'],
    [null, '–'],
  ])('formats %s bytes as %s', (value, text) => {
    expect(bytes(value)).toBe(text)
  })
})
