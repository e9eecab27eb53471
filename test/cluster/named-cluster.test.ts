/**
 * @module-tag build
 * @module-tag slow
 */

import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { afterAll, afterEach, beforeEach, expect, it, vi } from 'vitest'
import { type Clock, systemClock } from '../../src/base/clock.ts'
import { createLogger } from '../../src/base/logger.ts'
import type { ClusterOptions } from '../../src/cluster/named-cluster.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { startNode } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { getAbsenceTracker } from '../../src/observe/report/absences.ts'
import type { StartOptions } from '../../src/start/start-options.ts'
import type { TsunagiNode } from '../../src/start/tsunagi-node.ts'
import { LogBook } from '../erlang/process/network.ts'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'

const home = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
const nodes: TsunagiNode[] = []
let port = 0

beforeEach(async () => {
  port = await freePort()
  vi.stubEnv('HOME', home)
  vi.stubEnv('TMPDIR', home)
  vi.stubEnv('XDG_CONFIG_HOME', join(home, '.config'))
  vi.stubEnv('TSUNAGI_COOKIE', '')
  vi.stubEnv('TSUNAGI_PEERS', '')
})

afterEach(async () => {
  await Promise.all(nodes.splice(0).map((node) => node.close()))
  vi.unstubAllEnvs()
})

afterAll(() => rmSync(home, { recursive: true }))

async function start(options: StartOptions): Promise<TsunagiNode> {
  const node = await startNode({ logger: new LogBook(), epmd: { port }, ...options })
  nodes.push(node)
  return node
}

it('nodes with the same cluster are connected when startNode resolves, and no other nodes are', async () => {
  const shop = await start({ cluster: 'shop' })
  const bank = await start({ cluster: 'bank' })
  const alone = await start({ name: 'alone@127.0.0.1' })
  const second = await start({ cluster: 'shop' })
  expect(second.nodes()).toEqual([shop.name])
  const third = await start({ cluster: 'shop', name: 'api' })
  expect(third.nodes().sort()).toEqual([shop.name, second.name].sort())
  expect([bank.nodes(), alone.nodes()]).toEqual([[], []])
})

it('nodes without a name get one based on the program', async () => {
  const first = await start({ cluster: 'shop' })
  const second = await start({ cluster: 'shop' })
  const api = await start({ cluster: 'shop', name: 'api' })
  const whole = await start({ cluster: 'shop', name: 'web@127.0.0.1' })
  expect(first.name).toMatch(new RegExp(`^[\\w-]+-${process.pid}@127\\.0\\.0\\.1$`))
  expect(second.name).toBe(first.name.replace('@', '-2@'))
  expect([api.name, whole.name]).toEqual(['api@127.0.0.1', 'web@127.0.0.1'])
  await expect(start({ cluster: 'shop', name: 'api' })).rejects.toMatchObject({ code: 'ERR_NAME_TAKEN' })
})

it('nodes share a cookie file that only its owner can read', async () => {
  const [a, b] = await Promise.all([start({ cluster: 'shop' }), start({ cluster: 'shop' })])
  const file = join(home, '.erlang.cookie')
  expect(readFileSync(file, 'latin1')).toBe(a.cookie)
  expect(statSync(file).mode & 0o777).toBe(0o400)
  expect([b.cookie, a.cookieSource, b.cookieSource]).toEqual([a.cookie, 'file', 'file'])
})

it('a node that cannot write a cookie file reports the problem and the fix', async () => {
  for (const name of ['HOME', 'XDG_CONFIG_HOME', 'TMPDIR']) vi.stubEnv(name, '/dev/null')
  const log = new LogBook()
  await start({ cluster: 'shop', logger: log })
  expect(log.lines.map(({ message }) => message)).toContainEqual(expect.stringContaining('set TSUNAGI_COOKIE'))
})

it('startup events reach listeners that are added right after startup', async () => {
  const first = await start({ cluster: 'shop' })
  const second = await start({ cluster: 'shop' })
  const up = new Promise((resolve) => second.on('nodeup', resolve))
  expect(await up).toBe(first.name)
})

it('a killed node is logged once, and is not reported missing after another process replaces it', async () => {
  const logger = new LogBook()
  // Start the other nodes as a user would, outside this test run.
  const node = await start({ cluster: { name: 'shop', apart: false }, logger })
  const script = `
    import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
    const node = await startNode({ cluster: 'shop', epmd: { port: ${port} } })
    console.log('I am', node.name)
    setInterval(() => {}, 1000)`
  const launch = async () => {
    const child = startNodeProcess(['--input-type=module', '--eval', script])
    const name = (await child.waitForOutput(/^I am /)).slice('I am '.length)
    await vi.waitFor(() => expect(internalsOf(node).isOurs(atom(name))).toBe(true))
    return { child, name }
  }
  const { child, name } = await launch()
  await using worker = child
  const down = once(node, 'nodedown')
  worker.kill('SIGKILL')
  await down
  expect(getAbsenceTracker(node).hasLeft(name)).toBe(false)
  await using _replacement = (await launch()).child
  expect(getAbsenceTracker(node).hasLeft(name)).toBe(true)
  expect(logger.messages('warn')).toEqual([`${name} is gone: it crashed, or exited without node.leave()`])
})

it('nodes are discovered on the hosts listed in peers', async () => {
  const first = await start({ cluster: { name: 'shop', peers: 'localhost' } })
  vi.stubEnv('TSUNAGI_PEERS', '"127.0.0.1, localhost"')
  const second = await start({ cluster: 'shop' })
  expect(second.nodes()).toEqual([first.name])
})

it.each<[ClusterOptions, RegExp]>([
  [{ name: 'shop', apart: false }, /cluster shop has no other node.*TSUNAGI_PEERS.*TSUNAGI_COOKIE/],
  [{ name: 'shop', apart: false, peers: '127.0.0.1' }, /At 127\.0\.0\.1, .*TSUNAGI_COOKIE.* ports in TSUNAGI_PORTS/],
  [{ name: 'shop' }, /belongs to a test run.*TSUNAGI_APART=false/],
])('a node with %o that finds no peers logs one hint about the likely cause', async (cluster, hint) => {
  const clock: Clock = { ...systemClock, after: (ms, run, how) => systemClock.after(ms === 15_000 ? 0 : ms, run, how) }
  const logger = new LogBook()
  await start({ cluster, logger, clock })
  await vi.waitFor(() => expect(logger.messages('warn').join()).toMatch(hint))
})

it('a node that finds no peers lists nearby clusters, in case its cluster name is misspelled', async () => {
  await start({ cluster: 'shop' })
  const clock: Clock = { ...systemClock, after: (ms, run, how) => systemClock.after(ms === 15_000 ? 0 : ms, run, how) }
  const logger = new LogBook()
  await start({ cluster: 'shpo', logger, clock })
  await vi.waitFor(() => expect(logger.messages('warn').join()).toMatch(/shpo has no .*other clusters: shop\./))
})

it.each<[unknown, RegExp]>([
  ['', /^cluster: expected a name/],
  ['my shop', /^cluster: expected a name/],
  [5, /^cluster: expected a name such as "shop"/],
  [{ name: 'shop', peers: ['a@b'] }, /^cluster\.peers: entry 1 is a node name/],
  [{ name: 'shop', host: 'x' }, /^cluster\.host/],
])('rejects %j', async (cluster, message) => {
  await expect(start({ cluster } as StartOptions)).rejects.toThrow(message)
})

it.each([
  'redis://:hunter2@127.0.0.1:1',
  'localhost,postgres://shop:hunter2@127.0.0.1:1/shop',
  'postgre://shop:one, hunter2@127.0.0.1:1/shop',
])('TSUNAGI_PEERS=%s is rejected without showing the password', async (peers) => {
  vi.stubEnv('TSUNAGI_PEERS', peers)
  const error = await start({ cluster: 'shop' }).catch((error: unknown) => error)
  expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'TSUNAGI_PEERS' })
  expect(inspect(error)).not.toContain('hunter2')
})

it('a node whose database is down starts, and never logs the password', async () => {
  const address = `127.0.0.1:${await freePort()}`
  vi.stubEnv('TSUNAGI_PEERS', `postgres://shop:one,hunter2@${address}/shop`)
  const clock: Clock = { ...systemClock, after: (ms, run, how) => systemClock.after(ms === 15_000 ? 0 : ms, run, how) }
  const lines: string[] = []
  const logger = createLogger((_level, data, message) => lines.push(`${message} ${inspect(data, { depth: 8 })}`))

  const node = await start({ cluster: { name: 'shop', apart: false }, logger, clock })
  await vi.waitFor(() => expect(lines.join()).toContain(`postgres://***@${address}/shop`))
  await vi.waitFor(() => expect(lines.join()).toContain('ECONNREFUSED'))
  expect(lines.join() + inspect(node.topologies(), { depth: 8 })).not.toContain('hunter2')
})

it('requires an EPMD', async () => {
  await expect(start({ cluster: { name: 'shop', peers: '127.0.0.1' }, epmd: false })).rejects.toThrow(
    /^epmd: expected an EPMD/,
  )
})

it.each(['leave', 'close'] as const)(
  '%s() is not taken for a crash by a node that has only just connected',
  async (stop) => {
    const old = await start({ cluster: 'shop' })
    const stopped = new Promise((resolve) => old.once('nodeup', () => resolve(old[stop]())))
    const logger = new LogBook()
    const node = await start({ cluster: 'shop', logger })
    await stopped
    await vi.waitFor(() =>
      expect(logger.messages('info').concat(logger.messages('warn')).join()).toMatch(/lost the|is gone/),
    )
    expect(logger.messages('warn')).toEqual([])
    expect(getAbsenceTracker(node).hasLeft(old.name)).toBe(true)
  },
)

it('leave() is not taken for a crash by a node that the leaving node connects to', async () => {
  const logger = new LogBook()
  const [old, other] = [await start({ cluster: 'shop' }), await start({ cluster: 'depot', logger })]
  const down = once(other, 'nodedown')
  old.expose('m', {
    work: () => {
      void old.leave({ deadline: 60_000 })
      return old.ping(other.name)
    },
  })
  expect(await old.rpc(old.name, 'm', 'work', [])).toBe('pong')
  await down
  expect(logger.messages('warn')).toEqual([])
})
