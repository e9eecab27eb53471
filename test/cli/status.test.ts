/** @module-tag long */
import { networkInterfaces } from 'node:os'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { startEpmd } from '../../src/erlang/epmd/server.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import { startNode } from '../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { Cluster } from '../support/cluster.ts'
import { launch, runCommand } from './support.ts'

describe('tsunagi status', () => {
  let cluster: Cluster
  let a: TsunagiNode

  beforeAll(async () => {
    cluster = await Cluster.create()
    a = await cluster.start('a')
    await cluster.start('b', { connectTo: a.name })
    await a.ready()
  })
  afterAll(() => cluster[Symbol.asyncDispose]())

  const run = (...args: string[]) => runCommand(['status', '--timeout', '30000', ...args], cluster)

  it('finds a node on this host, and reports a healthy cluster', async () => {
    const { code, text } = await run()
    expect(text).toMatch(
      /^✔ 2 nodes, fully connected, since \d\d:\d\d:\d\d\n2 nodes are up in a cluster without a name, asked/,
    )
    expect(code).toBe(0)
  })

  it('reports a problem with its start time and advice, and exits with 1 until it is dismissed', async () => {
    const failing = { handleInfo: () => Promise.reject(new Error('no database')) }
    const children = [{ id: 'bank', server: () => failing, name: 'bank' }]
    const { pid } = await a.supervise({ name: 'payments', maxRestarts: 0, children })
    a.send('bank', 'hello')
    while (a.processInfo(pid) !== undefined) await new Promise(setImmediate)

    const { code, output } = await run(a.name)
    expect(output.slice(0, 3)).toEqual([
      expect.stringMatching(/^✖ payments on a gave up: "no database", 1 crash +\d\d:\d\d:\d\d$/),
      '  Fix the cause, then restart the node or the supervisor.',
      `2 nodes are up in a cluster without a name, asked ${a.name}`,
    ])
    expect(output[0]).toHaveLength(80)
    expect(code).toBe(1)
    const json = await run(a.name, '--json')
    expect(json.code).toBe(1)
    expect(JSON.parse(json.text)).toMatchObject({
      node: a.name,
      level: 'alarm',
      up: [a.name, 'b@127.0.0.1'],
      problems: [{ kind: 'gave-up', nodes: [a.name], item: 'payments', dismissible: [a.name] }],
    })

    expect(await run('--dismiss', 'nobody')).toMatchObject({
      code: 1,
      text: expect.stringContaining(`nobody cannot be dismissed: choose from ${a.name}`),
    })
    expect(await run('--dismiss', 'a')).toMatchObject({ code: 0 })
    expect(await run()).toMatchObject({ code: 0 })
  })

  it('gives advice for each kind of stalled work, and collapses many of one kind', async () => {
    const raised = [['queue', 'emails'], ...['a', 'b', 'c'].map((name) => ['lock', name])] as [string, string][]
    for (const [kind, subject] of raised) {
      a.conditions.raise({
        kind,
        subject,
        message: `${kind} ${subject} is stuck`,
        advice: `Fix the ${kind}.`,
        after: 0,
      })
    }
    const { code, output } = await run()
    for (const [kind, subject] of raised) a.conditions.clear(kind, subject)

    expect(output.join('\n')).toMatch(/^✖ queue emails is stuck +[\d:]+\n {2}Fix the queue\.$/m)
    expect(output.join('\n')).toMatch(
      /^✖ work has stalled in 3 places +[\d:]+\n {2}lock a is stuck, .*\n {2}Fix the lock\.$/m,
    )
    expect([code, (await run()).code]).toEqual([1, 0])
  })

  it('shows a notice with its advice, and still exits with 0', async () => {
    const advice = 'Add workers.'
    a.conditions.raise({ kind: 'queue', subject: 'a', message: 'a backlog', advice, level: 'notice', after: 0 })
    const { code, output } = await run(a.name)
    a.conditions.clear('queue', 'a')

    expect(output.join('\n')).toMatch(/^✔ .*\n.*\nℹ a backlog +[\d:]+\n {2}Add workers\./)
    expect(code).toBe(0)
  })

  it.each([
    ['cannot be reached', { listen: false }],
    ['does not report', { observable: false }],
  ] as const)('shows a notice for a node that %s by its own choice', async (_, options) => {
    await using other = await Cluster.create()
    const asked = await other.start('asked')
    const unchecked = await other.start('unchecked', { ...options, connectTo: asked.name })
    await unchecked.connect(asked.name)

    expect(await runCommand(['status', asked.name, '--timeout', '30000'], other)).toMatchObject({
      code: 0,
      text: expect.stringContaining(`ℹ ${unchecked.name} could not be checked`),
    })
  })

  it('fails if a node listens but does not let it in, unless that is allowed', async () => {
    await using other = await Cluster.create()
    const asked = await other.start('asked')
    const unchecked = await other.start('unchecked', { connectTo: asked.name })
    await unchecked.connect(asked.name)
    unchecked.setCookie(unchecked.name, 'another cookie')

    const args = ['status', asked.name, '--timeout', '4000']
    const [strict, lenient] = await Promise.all([
      runCommand(args, other),
      runCommand([...args, '--allow-unchecked'], other),
    ])
    expect(strict).toMatchObject({ code: 1, text: expect.stringContaining(`⚠ ${unchecked.name} could not be checked`) })
    expect(lenient).toMatchObject({
      code: 0,
      text: expect.stringContaining(`ℹ ${unchecked.name} could not be checked`),
    })
  })

  it('lists where services run', async () => {
    const store = a.store()
    const service = store.service('stock', () => ({ handleCall: () => 1 }))
    await a.service('stock').call({})
    expect((await run()).text).toContain('\n  stock runs on a@127.0.0.1')
    expect(JSON.parse((await run('--json')).text).services).toEqual([{ name: 'stock', node: a.name }])
    await service.close()
  })

  it('--watch: prints each change', async () => {
    const args = ['status', a.name, '--watch', '--json']
    await using watching = launch(args, cluster)
    await watching.waitForOutput(/"level":"good"/)
    const c = await cluster.start('c', { connectTo: a.name })
    await watching.waitForOutput(/"text":"3 nodes, fully connected"/)
    await c.close()
    await watching.waitForOutput(/"text":"2 nodes, fully connected"/, { from: watching.output.length })
    watching.kill('SIGINT')
    expect((await watching.exited).code).toBe(0)
  })

  const addresses = Object.values(networkInterfaces()).flatMap((all) => all ?? [])
  const address = addresses.find(({ family, internal }) => !internal && family === 'IPv4')?.address
  it.skipIf(address === undefined)('reports a cookie mismatch, whichever host name the node uses', async () => {
    await using other = await Cluster.create()
    const listen = { host: address as string }
    await using _node = await startNode({ name: `a@${address}`, cookie: 'c', epmd: { port: other.epmdPort }, listen })
    const { code, text } = await runCommand(['status', '--cookie', 'another'], other)
    expect(text).toContain('the cookies differ')
    expect(code).toBe(1)
  })

  it('asks another node if the one that it has found exits, together with the EPMD', async () => {
    await using deploy = await Cluster.create()
    await using epmd = await startEpmd({ port: deploy.epmdPort })
    const shop = { cluster: { name: 'shop', apart: false } }
    const [staying, old] = [await deploy.start('staying', shop), await deploy.start('old', shop)]
    old.on('nodeup', (name) => name.startsWith('tsunagi-') && void Promise.all([old.close(), epmd.close()]))

    const { code, text } = await runCommand(['status', '--json', '--timeout', '30000'], deploy)
    expect([code, text]).toEqual([0, expect.stringContaining(staying.name)])
  })

  it('causes no warning on a node whose host name it has to guess', async () => {
    await using other = await Cluster.create()
    await other.start('', { name: undefined, sname: 'a@localhost' } as unknown as StartOptions)

    expect(await runCommand(['status', '--timeout', '30000'], other)).toMatchObject({ code: 0 })
    expect(other.lines('warn', '')).toEqual([])
  })

  it('explains how to specify a node if there is none on this host', async () => {
    await using empty = await Cluster.create()
    const { code, text } = await runCommand(['status'], empty)
    expect(code).toBe(1)
    expect(text).toMatch(/EPMD|no node is running on this host/)
    expect(text).toMatch(/tsunagi status (NODE|app@)/)
  })
})
