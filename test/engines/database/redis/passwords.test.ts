/** @module-tag long */
import { inspect } from 'node:util'
import { expect, it, vi } from 'vitest'
import { redis } from '../../../../src/engines/database/redis/index.ts'
import type { TsunagiNode } from '../../../../src/index.ts'
import { openDashboard } from '../../../../src/observe/dashboard.ts'
import { runCommand } from '../../../cli/support.ts'
import { Folder } from '../../../config/folder.ts'
import { Cluster } from '../../../support/cluster.ts'
import { RedisCluster } from '../../../support/redis-cluster.ts'
import { RedisServer } from '../../../support/redis-server.ts'
import { describeTools } from '../../../support/tools.ts'
import { EVENTUALLY } from '../workload.ts'

const WAIT = { timeout: 60_000 }
const TOKEN = 'token-of-the-dashboard'
const LEASE = { lease: 120_000 }

/** The user `shop` on some servers, whose password changes. */
class Account {
  password = ''
  readonly #servers: readonly RedisServer[]
  #serial = 0

  constructor(servers: readonly RedisServer[]) {
    this.#servers = servers
  }

  /** Sets a new password, tells `onChange`, and then closes the user's connections. */
  async rotate(onChange?: (password: string) => void): Promise<void> {
    const password = `hunter2/${++this.#serial} +@=`
    await this.#send('acl', 'setuser', 'shop', 'on', `>${password}`, '~*', '&*', '+@all')
    this.password = password
    onChange?.(password)
    await this.#send('acl', 'setuser', 'shop', 'resetpass', `>${password}`)
    await this.disconnect()
  }

  disconnect(): Promise<unknown> {
    return this.#send('client', 'kill', 'user', 'shop')
  }

  #send(...words: readonly string[]): Promise<unknown> {
    return Promise.all(this.#servers.map((server) => server.command(...words)))
  }
}

const asShop = (url: string): string => url.replace('//', '//shop@')

/** Checks everything that a node shows to an operator. */
async function expectNoSecret(cluster: Cluster, node: TsunagiNode, ...errors: unknown[]): Promise<void> {
  const status = await runCommand(['status', node.name, '--json'], cluster)
  expect(status.text).toContain('redis://')
  await using dashboard = await openDashboard(node, { port: 0, token: TOKEN })
  const headers = { authorization: `Bearer ${TOKEN}` }
  const metrics = await (await fetch(new URL('/metrics', dashboard.url), { headers })).text()
  expect(metrics).toContain('tsunagi_store')
  const stores = node.stores().map(({ status }) => status)
  const shown = [errors, cluster.log, node.conditions.list(), stores, status.text, metrics]
  expect(inspect(shown, { depth: 20, showHidden: true, maxStringLength: null })).not.toContain('hunter2')
}

describeTools('a Redis password', ['redis-server'], () => {
  const options = { tags: ['build'], timeout: 120_000 }

  it.for(['server', 'cluster'])('comes from a function whenever the node connects to a %s', options, async (kind) => {
    await using server =
      kind === 'server' ? await RedisServer.start() : await RedisCluster.start({ hasReplicas: false })
    const account = new Account(server instanceof RedisServer ? [server] : server.servers)
    await account.rotate()
    let password = async (): Promise<string> => account.password
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const engine = redis(server.url.replace('//', '//shop:hunter2-old@'), { password: () => password() })
    const store = node.store({ name: 'a', engine, keep: 'none', ...LEASE })
    await store.increment('n', 1, WAIT)
    const fetched = vi.fn(password)
    password = fetched
    await account.rotate()
    await store.increment('n', 1, WAIT)
    expect(fetched, 'a slow function delays a reconnect only once').toHaveBeenCalledTimes(1)

    const errors: unknown[] = []
    const read = () => store.get('n', { timeout: 200 }).catch((error: Error) => errors.push(error) && error.message)
    for (const [fault, reason] of [
      [() => Promise.reject(new SyntaxError(`cannot parse ${account.password}`)), /function threw SyntaxError/],
      [() => new Promise<string>(() => {}), /function did not return/],
      [async () => 'hunter2-expired', /WRONGPASS.*docs\/operate\/passwords\.md/],
    ] as const) {
      password = fault
      await account.disconnect()
      await expect.poll(read, EVENTUALLY).toMatch(reason)
      await expectNoSecret(cluster, node, errors)
    }
    password = async () => account.password
    await expect.poll(read, EVENTUALLY).toBe(2)
    expect(await store.increment('n', 1, WAIT)).toBe(3)
    expect(cluster.lines('warn', 'the password function threw')).toHaveLength(1)
  })

  it('comes from a function for Sentinels', options, async () => {
    await using primary = await RedisServer.start()
    await using sentinel = await RedisServer.start({ sentinel: `sentinel monitor shop 127.0.0.1 ${primary.port} 1\n` })
    const [account, sentinelAccount] = [new Account([primary]), new Account([sentinel])]
    for (const it of [account, sentinelAccount, sentinelAccount]) await it.rotate()
    let sentinelPassword = async () => sentinelAccount.password
    const sentinels = [{ host: sentinel.host, port: sentinel.port }]
    const client = { name: 'shop', sentinels, sentinelUsername: 'shop', sentinelPassword: () => sentinelPassword() }
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const engine = redis(asShop(primary.url), { client, password: () => account.password })
    const store = node.store({ engine, keep: 'none', ...LEASE })
    await store.increment('n', 1, WAIT)

    await sentinelAccount.rotate()
    await account.rotate()
    expect(await store.increment('n', 1, WAIT)).toBe(2)

    const errors: unknown[] = []
    const read = () => store.get('n', { timeout: 200 }).catch((error: Error) => errors.push(error) && error.message)
    for (const [fault, reason] of [
      [() => Promise.reject(new Error(sentinelAccount.password)), /no Sentinel names.*function threw/],
      [async () => 'hunter2-expired', /no Sentinel names.*WRONGPASS.*passwords\.md/],
    ] as const) {
      sentinelPassword = fault
      await account.disconnect()
      await expect.poll(read, EVENTUALLY).toMatch(reason)
    }
    await expectNoSecret(cluster, node, errors)
  })

  it('is read from `?password_file=` for each new connection, also by the command line', options, async () => {
    await using server = await RedisServer.start()
    using folder = new Folder()
    const account = new Account([server])
    const url = `${server.url.replace('//', '//shop:hunter2-old@')}?password_file=${folder.path}/password`
    await using cluster = await Cluster.create()
    const node = await cluster.start('a', { stores: url })
    const store = node.store(LEASE)
    const missing = () => store.ready({ timeout: 200 }).catch(String)
    await expect.poll(missing, EVENTUALLY).toMatch(/\?password_file= cannot be read: ENOENT/)

    for (const [before, after] of [
      ['', ''],
      ['', '\n'],
      ['\ufeff', '\r\n'],
    ]) {
      await account.rotate((password) => folder.write('password', before + password + after))
      await store.ready({ timeout: Number.POSITIVE_INFINITY })
      await store.increment('n', 1, WAIT)
    }
    const exported = await runCommand(['store', 'export', url, `${folder.path}/export.jsonl`], cluster)
    expect([exported.code, await store.get('n')]).toEqual([0, 3])
    await expectNoSecret(cluster, node, exported.text)
  })

  it('is not shown if the server quotes it', options, async () => {
    await using server = await RedisServer.start({
      settings: { 'rename-command AUTH': '', 'rename-command HELLO': '' },
    })
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const error = await node
      .store({ engine: redis(server.url, { password: () => 'hunter2' }) })
      .ready(WAIT)
      .catch((it) => it)
    expect(error.message).toContain('unknown command')
    await expectNoSecret(cluster, node, error)
  })

  it('is not shown if it is given in place of the function', () => {
    expect(() => redis('redis://cache', { password: 'hunter2' as never })).toThrow(
      /^(?!.*hunter2).*expected a function/,
    )
  })
})
