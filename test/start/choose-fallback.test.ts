/** @module-tag slow */
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { foundingOf } from '../../src/engines/embedded/founding/founding.ts'
import { TsunagiNodeImpl } from '../../src/start/tsunagi-node-impl.ts'
import { mesh } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'

let home = ''
const state = (...path) => join(home, '.local/state/tsunagi', ...path)

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
  const unset = ['VITEST', 'NODE_ENV', 'XDG_STATE_HOME', 'TSUNAGI_STORE', 'TSUNAGI_APART']
  for (const name of unset) vi.stubEnv(name, undefined)
  vi.stubEnv('HOME', home)
})

afterEach(() => {
  vi.unstubAllEnvs()
  rmSync(home, { recursive: true })
})

async function start(options = {}, about = {}) {
  const node = await TsunagiNodeImpl.start(
    { cookie: 'c', listen: false, epmd: false, logger: silentLogger, ...options },
    about,
  )
  onTestFinished(() => node.close())
  return node
}

/** Opens a store, and returns the options that its engine gets. The engine itself stays in memory. */
function open(node, options = {}) {
  let given = {}
  const engine = {
    ...mesh(),
    open(context) {
      given = context.options
      return mesh().open({ ...context, options: { ...context.options, directory: undefined } })
    },
  }
  node.store({ name: 'orders', engine, ...options })
  return given
}

const NAMED = { name: 'api@127.0.0.1' }
const IN_MEMORY = { directory: undefined, defaultDirectory: undefined, isGuest: false }
const GUEST = { ...IN_MEMORY, isGuest: true }

describe('the default directory', () => {
  test("is named after the cluster, and is the user's alone", async () => {
    const { directory, isGuest, sync, defaultDirectory } = open(await start({ ...NAMED, cluster: 'shop' }))
    expect([directory, isGuest, sync]).toEqual([state('shop/orders'), false, true])
    expect([directory, state('shop')].map((path) => statSync(path).mode & 0o777)).toEqual([0o700, 0o700])
    mkdirSync(state('blog/orders'), { recursive: true })
    expect(defaultDirectory.siblings()).toEqual([])
  })

  test('is named after the node without a cluster, and has siblings under other names with the same EPMD', async () => {
    const { directory, defaultDirectory } = open(await start(NAMED))
    for (const path of ['web/orders', 'web@5000/orders', 'cron/jobs']) mkdirSync(state(path), { recursive: true })
    expect([directory, defaultDirectory.siblings()]).toEqual([state('api/orders'), [state('web/orders')]])
  })

  test('includes an EPMD port that is not the default', async () => {
    const port = await freePort()
    expect(open(await start({ ...NAMED, epmd: { port } })).directory).toBe(state(`api@${port}/orders`))
  })

  test('cannot leave the state directory', async () => {
    expect(open(await start({ cluster: '..' }), { name: '../x' }).directory).toBe(state('%2e%2e/%2e%2e%2fx'))
  })

  test('follows XDG_STATE_HOME as it is when the store opens, unless it is relative', async () => {
    const node = await start(NAMED)
    vi.stubEnv('XDG_STATE_HOME', join(home, 'elsewhere'))
    expect(open(node).directory).toBe(join(home, 'elsewhere/tsunagi/api/orders'))
    vi.stubEnv('XDG_STATE_HOME', 'relative')
    expect(open(node, { name: 'jobs' }).directory).toBe(state('api/jobs'))
  })

  test('does not make the same options differ', async () => {
    const node = await start(NAMED)
    expect(node.store({ ttl: 5 })).toBe(node.store({ ttl: 5 }))
    expect(node.store().directory).toBe(state('api/tsunagi_store'))
    await node.close()
  })

  test('is where a node looks for the data of a store that it has not opened', async () => {
    const { placements } = foundingOf(await start(NAMED))
    expect(placements.locate('orders', [])).toEqual({ directory: state('api/orders') })
    expect(placements.locate('orders', ['maxBytes'])).toEqual({ directory: undefined })
    expect(existsSync(state())).toBe(false)
  })

  const REFUSAL = { code: 'ERR_STORE_DISK', message: expect.stringMatching(/XDG_STATE_HOME.*TSUNAGI_STORE/) }

  test('fails without a home, and does not create one', async () => {
    const node = await start(NAMED)
    vi.stubEnv('HOME', join(home, 'nonexistent'))
    expect(() => open(node)).toThrow(expect.objectContaining(REFUSAL))
    expect([existsSync(join(home, 'nonexistent')), node.stores()]).toEqual([false, []])
  })

  test('fails if it cannot be created', async () => {
    const node = await start(NAMED)
    writeFileSync(join(home, '.local'), '')
    expect(() => open(node)).toThrow(expect.objectContaining(REFUSAL))
  })

  test('fails if it exists but is read-only', { tags: ['build'] }, async () => {
    mkdirSync(state('shop/orders'), { recursive: true })
    chmodSync(state('shop/orders'), 0o555)
    chmodSync(home, 0o755)
    const program = `
      import { startNode } from '${new URL('../../dist/index.js', import.meta.url)}'
      const node = await startNode({ name: 'shop@127.0.0.1', cookie: 'c', listen: false, epmd: false })
      // Permissions do not apply to root.
      if (process.getuid() === 0) process.setuid('nobody')
      try {
        node.store({ name: 'orders' })
      } catch (error) {
        console.log(error.code, error.message)
      }
      process.exit()`
    await using child = startNodeProcess(['--input-type=module', '--eval', program], { env: { HOME: home } })
    await child.exited
    expect(child.output.join('\n')).toMatch(/ERR_STORE_DISK.*EACCES.*access.*XDG_STATE_HOME.*TSUNAGI_STORE/)
  })
})

describe('memory', () => {
  test.each([
    ['`memory:`', { stores: 'memory:' }, { TSUNAGI_STORE: 'file:/nonexistent' }],
    ['TSUNAGI_STORE=memory:', {}, { TSUNAGI_STORE: 'memory:' }],
    ['a test runner', {}, { VITEST: 'true' }],
    ['NODE_ENV=test on one machine', {}, { NODE_ENV: 'test' }],
    ['an isolated cluster', { cluster: { name: 'shop', apart: true } }, {}],
  ])('is the default with %s, even without a name', async (_, options, environment) => {
    for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value)
    for (const name of [NAMED, {}]) expect(open(await start({ ...name, ...options }))).toMatchObject(IN_MEMORY)
    expect(existsSync(state())).toBe(false)
  })

  test('is the default in a test cluster', async () => {
    await using cluster = await startCluster(1)
    expect(open(cluster.nodes[0])).toMatchObject(IN_MEMORY)
  })

  test('is the default for a size-limited store, which keeps a chosen directory', async () => {
    expect(open(await start(NAMED), { maxEntries: 5 })).toMatchObject(IN_MEMORY)
    expect(open(await start(), { maxBytes: 500 })).toMatchObject(IN_MEMORY)
    const chosen = open(await start({ stores: `file:${home}` }), { maxEntries: 5 })
    expect(chosen).toMatchObject({ ...IN_MEMORY, directory: join(home, 'orders') })
  })

  test("is all that a node with keep: 'used' has", async () => {
    expect(open(await start(NAMED), { keep: 'used', members: ['hub@127.0.0.1'] })).toMatchObject(IN_MEMORY)
  })

  test('takes no path', async () => {
    await expect(start({ stores: 'memory:data' })).rejects.toThrow('stores: expected nothing after memory:')
  })
})

describe('a guest', () => {
  test('is a node with neither a cluster name nor a fixed name', async () => {
    expect(open(await start())).toMatchObject(GUEST)
  })

  test('is not a node with a chosen directory', async () => {
    expect(open(await start(), { directory: home })).toMatchObject({ ...IN_MEMORY, directory: home })
  })

  test('is the CLI, whatever its name, even of a cache', async () => {
    vi.stubEnv('TSUNAGI_STORE', 'memory:')
    expect(open(await start(NAMED, { isVisitor: true }), { maxEntries: 5 })).toMatchObject(GUEST)
  })
})
