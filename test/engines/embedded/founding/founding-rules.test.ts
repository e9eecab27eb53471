// The founding service on a fake clock. These stores never tick, so the service must act by itself.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logger.ts'
import { processIdentity, startTime } from '../../../../src/base/os-process.ts'
import { foundingOf } from '../../../../src/engines/embedded/founding/founding.ts'
import { FOUNDING, packFounding } from '../../../../src/engines/embedded/founding/messages.ts'
import { COPIES } from '../../../../src/engines/embedded/founding/recovery.ts'
import { atom } from '../../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../../src/index.ts'
import { internalsOf } from '../../../../src/node/internals.ts'
import { startCluster } from '../../../../src/testing/cluster.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { Folder } from '../../../config/folder.ts'
import { hasProc, seesProcesses } from '../../../support/system.ts'
import { joinFounder } from './founder.ts'

const NORMAL_START_MS = 2000
const MEMBERS = [1, 2, 3].map((i) => `node${i}@127.0.0.1`)

async function start<const Count extends number>(count: Count) {
  const clock = new FakeClock()
  const cluster = await startCluster(count, { clock, logger: silentLogger })
  onTestFinished(() => cluster.close())
  const { nodes } = cluster

  /** Lets time pass, and then a few round trips between the first node and its peers. */
  async function pass(ms = 0): Promise<void> {
    clock.advance(ms)
    await setImmediate()
    for (let i = 0; i < 3; i++) await Promise.all(nodes[0].nodes().map((peer) => nodes[0].ping(peer)))
  }

  /** Crashes a peer, and waits until the first node has noticed. */
  async function stop(peer: TsunagiNode): Promise<void> {
    await cluster.stop(peer)
    while (nodes[0].nodes().includes(peer.name)) await setImmediate()
  }

  while (nodes.some((node) => internalsOf(node).initialDiscovery.foundingDoubt(false, false))) await pass(10)
  return { clock, nodes, pass, stop }
}

/** Replaces the verdict of a node's discovery. */
function doubt(node, verdict: (isRepeat: boolean, outlivesNodes: boolean) => string | undefined): void {
  vi.spyOn(internalsOf(node).initialDiscovery, 'foundingDoubt').mockImplementation(verdict)
}

/** Asks for backing on behalf of a run in another process. */
function ask(from, to, { store = 'orders', run = 'foreign', ...facts } = {}): void {
  const candidate = { openedAt: 0, isCache: false, options: [], data: [], ...facts }
  from.send(
    { name: FOUNDING.name, node: to.name },
    packFounding(store, { kind: 'ask', ballot: { run, attempt: 1 }, candidate }),
  )
}

function keepIn(node, files: Record<string, string>): void {
  const folder = new Folder(files)
  onTestFinished(() => folder[Symbol.dispose]())
  foundingOf(node).placements = { ownOptions: () => [], locate: () => ({ directory: `${folder.path}/orders` }) }
}

describe('a lone node', () => {
  test.each([
    ['is no candidate', { isCandidate: false }],
    ['has an obstacle', { obstacle: 'process-2 has data' }],
    ['is still opening the store', { state: 'opening' }],
    ['lacks one of its members', { members: ['node1@127.0.0.1', 'node2@127.0.0.1'] }],
  ])('does not found if it %s', async (_title, options) => {
    const { nodes } = await start(1)
    expect(joinFounder(nodes[0], options).hasFounded).toBe(false)
  })

  test.each([
    ['a durable store', { isDurable: true }, false],
    ['a store in memory', { isDurable: false }, true],
    ['a durable cache', { isDurable: true, isCache: true }, true],
    ['a store with members', { isDurable: true, members: ['node1@127.0.0.1'] }, true],
  ])('decides about %s while a stopped node may have data', async (_title, options, hasFounded) => {
    const { nodes } = await start(1)
    doubt(nodes[0], (_isRepeat, outlivesNodes) => (outlivesNodes ? 'a host is down' : undefined))
    expect(joinFounder(nodes[0], options).hasFounded).toBe(hasFounded)
  })

  test('does not found a cache again if discovery cannot rule out a partition', async () => {
    const { nodes } = await start(1)
    doubt(nodes[0], (isRepeat) => (isRepeat ? 'gossip' : undefined))
    const founder = joinFounder(nodes[0], { isCache: true })
    expect(founder.state).toBe('founded')
    founder.state = 'unfounded'
    founder.update()
    expect(founder.state).toBe('unfounded')
  })

  test.each([
    ['within 10 ms during a normal start', 100, true],
    ['only at its next tick after that', NORMAL_START_MS, false],
  ])('notices the end of a doubt %s', async (_title, afterMs, hasFounded) => {
    const { clock, nodes } = await start(1)
    doubt(nodes[0], () => (clock.now() <= afterMs + 5 ? 'a lookup is pending' : undefined))
    const founder = joinFounder(nodes[0])
    clock.advance(afterMs + 5)
    founder.update()
    clock.advance(5)
    expect(founder.hasFounded).toBe(hasFounded)
  })

  test('polls only while it has a doubt, and not after the service has closed', async () => {
    const { clock, nodes } = await start(1)
    const { pending } = clock
    joinFounder(nodes[0], { name: 'certain', isCandidate: false })
    expect(clock.pending).toBe(pending)

    doubt(nodes[0], () => 'a lookup is pending')
    joinFounder(nodes[0])
    foundingOf(nodes[0]).close()
    expect(clock.pending).toBe(pending)
  })

  test('does not begin to poll after the service has closed', async () => {
    const { clock, nodes } = await start(1)
    const { pending } = clock
    doubt(nodes[0], () => 'a lookup is pending')
    foundingOf(nodes[0]).close()
    joinFounder(nodes[0])
    expect(clock.pending).toBe(pending)
  })
})

test('the handle of a closed store does not affect its successor', async () => {
  const { nodes, pass } = await start(2)
  const closed = joinFounder(nodes[0], { obstacle: 'the first' })
  closed.close()
  const reopened = joinFounder(nodes[0], { obstacle: 'the second', describe: () => 'reopened' })
  closed.close()
  closed.update()
  await pass(NORMAL_START_MS)
  expect([closed.problem, reopened.problem]).toEqual([undefined, expect.stringContaining('the second')])
  expect(String(await nodes[1].call({ name: FOUNDING.name, node: nodes[0].name }, COPIES))).toBe('["reopened"]')
})

test('a node ignores a request from itself, and one that is malformed', async () => {
  const { nodes, pass } = await start(2)
  ask(nodes[0], nodes[0])
  ask(nodes[1], nodes[0], { openedAt: 'never' })
  await pass()
  const founder = joinFounder(nodes[0])
  await pass()
  expect(founder.hasFounded).toBe(true)
})

test('a node ignores a request from a peer that shares no data with it', async () => {
  const { nodes, pass } = await start(2)
  const { clusters } = internalsOf(nodes[0])
  vi.spyOn(clusters, 'isMember').mockReturnValue(false)
  clusters.changed.call(nodes[1].name)
  ask(nodes[1], nodes[0])
  await pass()
  expect(joinFounder(nodes[0], { members: [nodes[0].name] }).hasFounded).toBe(true)
})

describe('a candidate', () => {
  test('founds as soon as the peer that refused has left', async () => {
    const { nodes, pass, stop } = await start(2)
    joinFounder(nodes[1], { state: 'founded' })
    const founder = joinFounder(nodes[0])
    await pass()
    expect(founder.hasFounded).toBe(false)
    await stop(nodes[1])
    await pass()
    expect(founder.hasFounded).toBe(true)
  })

  test.each([
    ['no data', { 'orders/copy': '' }, undefined],
    ['other data', { 'orders/1.log': '' }, /node2@127.0.0.1 has the store's data in/],
    ['a directory that it cannot read', { orders: '' }, /node2@127.0.0.1 cannot check whether it has the store's data/],
  ])('whose own directory is unreadable gets its answer from a node with %s', async (_title, files, problem) => {
    const { nodes, pass } = await start(2)
    keepIn(nodes[0], { orders: '' })
    keepIn(nodes[1], files)
    const founder = joinFounder(nodes[0])
    await pass()
    await pass(NORMAL_START_MS)
    expect([founder.hasFounded, founder.problem]).toEqual([!problem, problem && expect.stringMatching(problem)])
  })

  test('that overrides the `stores` option is judged by where its backer would keep the store with that override', async () => {
    const { nodes, pass } = await start(2)
    const locate = (_store: string, own: readonly string[]) => (own.includes('engine') ? {} : { server: 'redis' })
    for (const node of nodes) foundingOf(node).placements = { ownOptions: () => ['engine'], locate }
    const founder = joinFounder(nodes[0])
    await pass()
    expect(founder.hasFounded).toBe(true)
  })
})

describe('the problem of a store', () => {
  test('is reported only once it has been unfounded for 2 s without interruption', async () => {
    const { clock, nodes } = await start(1)
    const founder = joinFounder(nodes[0], { obstacle: 'process-2 has data', state: 'opening' })
    const problems = ['unfounded', 'unfounded', 'founded', 'unfounded'].map((state) => {
      founder.state = state
      founder.update()
      clock.advance(NORMAL_START_MS / 2)
      return founder.problem !== undefined
    })
    expect(problems).toEqual([false, true, false, false])
  })

  test.each([
    ['the candidate that the node backs', {}, /^node2@127.0.0.1 is still creating it/],
    ["the node's own doubt rather than its candidate", { members: MEMBERS }, /not connected to node3@127.0.0.1\./],
    ["the node's own obstacle rather than its candidate", { obstacle: 'process-2 has data' }, /: process-2 has data$/],
  ])('names %s', async (_title, change, problem) => {
    const { nodes, pass } = await start(2)
    ask(nodes[1], nodes[0])
    await pass()
    const founder = joinFounder(nodes[0], 'members' in change ? change : {})
    await pass(NORMAL_START_MS)
    expect(Object.assign(founder, change).problem).toMatch(problem)
  })

  test('names the pledge to a candidate that has disconnected', async () => {
    const { nodes, pass, stop } = await start(2)
    ask(nodes[1], nodes[0])
    await pass()
    await stop(nodes[1])
    doubt(nodes[0], () => undefined)
    const founder = joinFounder(nodes[0])
    await pass(NORMAL_START_MS)
    expect(founder.problem).toContain(
      'this node has agreed that node2@127.0.0.1 creates the store, which it may have done',
    )
  })

  test.each([
    ['the peer that makes it wait', 'opening', {}, /: node3@127.0.0.1 is still opening the store/],
    ['the peer that refuses', 'founded', {}, /: node3@127.0.0.1 already has the store/],
    ['no waiting peer once the node is no candidate', 'opening', { isCandidate: false }, /^none$/],
    ['no refusal once the node is no candidate', 'founded', { isCandidate: false }, /^none$/],
    ['nothing once the node has joined the store', 'founded', { state: 'founded' }, /^none$/],
  ])('names %s', async (_title, state, change, problem) => {
    const { nodes, pass } = await start(3)
    joinFounder(nodes[2], { state })
    const founder = joinFounder(nodes[0])
    await pass()
    await pass(NORMAL_START_MS)
    expect(Object.assign(founder, change).problem ?? 'none').toMatch(problem)
  })

  test('names a refusal rather than an earlier peer that is only slow', async () => {
    const { nodes, pass } = await start(3)
    joinFounder(nodes[1], { state: 'opening' })
    joinFounder(nodes[2], { state: 'founded' })
    const founder = joinFounder(nodes[0])
    await pass()
    await pass(NORMAL_START_MS)
    expect(founder.problem).toContain('node3@127.0.0.1 already has the store')
  })
})

describe('a pledge to a run in another process', () => {
  /** The first node backs a run whose process has this identity, and then wants to found the store itself. */
  async function pledgeTo(identity: () => string | undefined, facts = {}) {
    const { nodes, pass } = await start(2)
    const link = internalsOf(nodes[0]).linkTo(atom(nodes[1].name))
    vi.spyOn(link, 'featureValue').mockImplementation(identity)
    ask(nodes[1], nodes[0], facts)
    await pass()
    const founder = joinFounder(nodes[0])
    return async (): Promise<boolean> => {
      founder.update()
      await pass()
      return founder.hasFounded
    }
  }

  async function startProcess() {
    const child = spawn(process.execPath, ['-e', 'process.stdin.resume()'])
    const exited = once(child, 'exit')
    onTestFinished(() => void child.kill())
    await once(child, 'spawn')
    const identity = `${processIdentity().split(':')[0]}:${child.pid}:${startTime(child.pid) ?? ''}`
    return { identity, stop: () => child.kill() && exited }
  }

  test.runIf(seesProcesses)('ends when that process exits, although another process now has the name', async () => {
    const { identity, stop } = await startProcess()
    let linked = identity
    const founds = await pledgeTo(() => linked)
    linked = processIdentity()
    expect(await founds()).toBe(false)
    await stop()
    expect(await founds()).toBe(true)
  })

  test('stays if the process was never seen running, as on a cloned machine', async () => {
    const { identity, stop } = await startProcess()
    await stop()
    expect(await (await pledgeTo(() => identity))()).toBe(false)
  })

  test('stays if the node does not identify its process', async () => {
    expect(await (await pledgeTo(() => undefined))()).toBe(false)
  })

  test.runIf(hasProc)('ends with its worker thread', async () => {
    const aboveEveryPid = 2 ** 23
    expect(await (await pledgeTo(processIdentity, { thread: aboveEveryPid }))()).toBe(true)
  })
})

test('a node remembers at most 10,000 stores for its peers, and forgets those that are released', async () => {
  const { nodes, pass } = await start(2)
  const open = async (name: string) => {
    const founder = joinFounder(nodes[1], { name })
    await pass()
    return founder
  }
  const first = await open('first')
  const known = joinFounder(nodes[0], { name: 'known', isCandidate: false })
  for (let i = 0; i < 9998; i++) joinFounder(nodes[0], { name: `store${i}`, state: 'opening' })

  const founders = [await open('refused'), await open('known')]
  await pass(NORMAL_START_MS)
  expect(founders[0].problem).toContain('node1@127.0.0.1 already knows 10000 stores')
  founders[0].close()
  first.close()
  founders.push(await open('next'))
  expect([known, ...founders].map(({ hasFounded }) => hasFounded)).toEqual([false, false, true, true])
})
