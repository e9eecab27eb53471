/** @module-tag long */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import type { TsunagiNode } from '../../src/index.ts'
import { UNRESPONSIVE_AFTER_MS } from '../../src/observe/report/meters.ts'
import { REPORT_LIMITS } from '../../src/observe/schema/report.ts'
import { Cluster } from '../support/cluster.ts'
import { launch, runCommand } from './support.ts'

const named = (name: string) => ({ cluster: { name, apart: false } })

function breakPayments(node: TsunagiNode): void {
  const timing = { after: 0, ttl: Number.POSITIVE_INFINITY }
  node.conditions.raise({ kind: 'k', subject: 's', message: 'payments are failing', advice: 'Pay.', ...timing })
}

/** Returns an address of the node at which `forward` decides what happens to each chunk. */
async function startProxy(node: TsunagiNode, forward: (chunk: Buffer, from: Socket, to: Socket) => void) {
  const proxy = createServer((client) => {
    const server = connect(node.listening!.port, '127.0.0.1')
    for (const [from, to] of [
      [client, server],
      [server, client],
    ] as const) {
      from.on('error', () => {}).on('close', () => to.destroy())
      from.on('data', (chunk: Buffer) => forward(chunk, from, to))
    }
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void proxy.close())
  await once(proxy, 'listening')
  return `${node.name}:${(proxy.address() as AddressInfo).port}`
}

it('never passes a broken cluster, at whichever step its connection is cut', { timeout: 300_000 }, async () => {
  await using cluster = await Cluster.create()
  const asked = await cluster.start('asked', named('shop'))
  breakPayments(await cluster.start('broken', named('shop')))

  let chunksLeft = 0
  const target = await startProxy(asked, (chunk, from, to) => (chunksLeft-- > 0 ? to.write(chunk) : from.destroy()))
  for (let step = 0; chunksLeft <= 0; step++) {
    chunksLeft = step
    const { code, text } = await runCommand(['status', target, '--allow-unchecked'], cluster)
    expect(code, `after ${step} chunks: ${text}`).toBe(1)
  }
})

it.each([true, false])('asks another node if the named one leaves (broken: %s)', async (isBroken) => {
  await using cluster = await Cluster.create()
  const staying = await cluster.start('staying', named('shop'))
  const old = await cluster.start('old', named('shop'))
  if (isBroken) breakPayments(staying)
  old.on('nodeup', (name) => name.startsWith('tsunagi-') && void old.leave())

  const { code, text } = await runCommand(['status', old.name, '--json'], cluster)
  expect(JSON.parse(text)).toMatchObject({ cluster: 'shop', node: staying.name, level: isBroken ? 'alarm' : 'good' })
  expect(code).toBe(Number(isBroken))
})

it('names the other clusters on a host, and never passes one in place of another', async () => {
  await using cluster = await Cluster.create()
  const shop = await cluster.start('shop', named('shop'))
  const blog = await cluster.start('blog', named('blog'))
  const chosen = await runCommand(['status'], { ...cluster, env: { TSUNAGI_CLUSTER: 'shop' } })
  expect(chosen).toMatchObject({ code: 0, text: expect.stringContaining('in cluster shop') })
  const { code, text } = await runCommand(['status'], cluster)
  expect(code).toBe(1)
  expect(text).toMatch(new RegExp(`in cluster blog.*not checked: shop.*tsunagi status ${shop.name}`, 's'))

  blog.on('nodeup', () => void blog.leave())
  expect(await runCommand(['status', '--allow-unchecked'], cluster)).toMatchObject({ code: 1 })
})

it('fails if no node reports its state, unless that is allowed', async () => {
  await using cluster = await Cluster.create()
  await cluster.start('a', { observable: false })
  expect(await runCommand(['status'], cluster)).toMatchObject({ code: 1, text: expect.stringContaining('no node has') })
  expect(await runCommand(['status', '--allow-unchecked'], cluster)).toMatchObject({ code: 0 })
})

it('--watch warns while no node is running, and finds the next one', async () => {
  await using cluster = await Cluster.create()
  const old = await cluster.start('old', named('shop'))
  await using watching = launch(['status', '--watch', '--json'], cluster)
  await watching.waitForOutput(/"level":"good"/)
  await old.leave()
  await watching.waitForOutput(/the cluster could not be checked/)
  await cluster.start('new', named('shop'))
  expect(await watching.waitForOutput(/"node":"new@127.0.0.1"/)).toContain('"level":"good"')
})

it('reports the problems of a node that only the asked node can reach', async () => {
  await using cluster = await Cluster.create()
  const asked = await cluster.start('asked')
  const worker = await cluster.start('worker', { listen: false })
  await worker.connect(asked.name)
  breakPayments(worker)
  const outcome = await runCommand(['status', '--timeout', '4000'], cluster)
  expect(outcome).toMatchObject({ code: 1, text: expect.stringContaining('✖ payments are failing') })
})

it.each(['--allow-unchecked', '--dismiss=all'])('%s does not excuse an unconfirmed problem', async (flag) => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  node.store({ loader: ['db@127.0.0.1'] })
  expect(await runCommand(['status', flag, '--timeout', '2000'], cluster)).toMatchObject({ code: 1 })
})

it('never passes a cluster that the user may not have meant', async () => {
  await using cluster = await Cluster.create()
  const nodes = [await cluster.start('blog', named('blog')), await cluster.start('unnamed')]
  const outcomes = await Promise.all([
    runCommand(['status', '--allow-unchecked'], cluster),
    ...nodes.map(({ name }) =>
      runCommand(['status', name, '--timeout', '4000'], { ...cluster, env: { TSUNAGI_CLUSTER: 'shop' } }),
    ),
    runCommand(['status', nodes[0]!.name], { ...cluster, env: { TSUNAGI_CLUSTER: 'blog' } }),
  ])
  expect(outcomes.map(({ code }) => code)).toEqual([1, 1, 1, 0])
})

it('relays a problem that an unreachable node has with a third node, through any of its peers', async () => {
  await using cluster = await Cluster.create()
  const asked = await cluster.start('asked', { observable: false })
  const hub = await cluster.start('hub', { connectTo: asked.name })
  await cluster.start('worker', { listen: false, mesh: false, connectTo: [hub.name, 'db@127.0.0.1'] })
  const outcome = await runCommand(['status', asked.name], cluster)
  expect(outcome).toMatchObject({ code: 1, text: expect.stringContaining('db is not connected') })
})

it('finds a broken store among more than a report can hold', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  for (let i = 0; i < REPORT_LIMITS.stores; i++) await node.store({ name: `s${i}` }).ready()
  node.store({ name: 'z', loader: ['db@127.0.0.1'] })
  expect(await runCommand(['status'], cluster)).toMatchObject({ code: 1, text: expect.stringContaining('store z') })
})

it('does not pass while a connection between two reachable nodes carries no data', async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  let isCut = false
  await a.connect(await startProxy(b, (chunk, _, to) => isCut || to.write(chunk)))
  expect(await runCommand(['status', b.name], cluster)).toMatchObject({ code: 0 })

  isCut = true
  await sleep(UNRESPONSIVE_AFTER_MS)
  const outcome = await runCommand(['status', b.name], cluster)
  expect(outcome).toMatchObject({ code: 1, text: expect.stringContaining('Split: a | b') })
  expect(outcome.text).toContain('2 nodes are up in a cluster without a name, which is split')
})
