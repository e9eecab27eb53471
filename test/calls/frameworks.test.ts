import { mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { mock } from 'node:test'
import { fileURLToPath } from 'node:url'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type From, RpcError } from '../../src/index.ts'
import { Log, startHosts } from '../actors/hosts.ts'
import { failure } from '../erlang/kernel/rpc/failure.ts'
import { startNodeProcess } from '../support/child.ts'
import { freePort } from '../support/otp.ts'
import { clusterOf } from './support.ts'

describe('a proxy', () => {
  it('is a NestJS provider without lifecycle hooks', { tags: ['long'] }, async () => {
    const [{ Module }, { NestFactory }] = await Promise.all([import('@nestjs/common'), import('@nestjs/core')])
    const [node] = (await clusterOf(1)).nodes
    const hook = vi.fn(() => {})
    node.expose({ orders: { count: () => 3, onModuleInit: hook, onModuleDestroy: hook } })

    class App {}
    const orders = { provide: 'orders', useFactory: () => node.proxy('orders') }
    Module({ providers: [orders, { provide: 'log', useValue: node.actor('Log', 'a') }] })(App)
    const app = await NestFactory.createApplicationContext(App, { logger: false, abortOnError: false })
    expect(await app.get('orders').count()).toBe(3)
    await app.close()
    expect(hook).not.toHaveBeenCalled()
  })

  it('can be mocked and restored', async () => {
    const [node] = (await clusterOf(1)).nodes
    const orders = { count: () => 3 }
    node.expose({ orders })
    const [first, second] = [node.proxy<typeof orders>('orders'), node.proxy<typeof orders>('orders')]
    await first.count()
    // Sinon checks this before it stubs a method.
    expect(['count' in second, 'then' in second]).toEqual([true, false])

    const spy = vi.spyOn(first, 'count').mockResolvedValue(1)
    const mocked = mock.method(second, 'count', async () => 2)
    expect([await first.count(), await second.count()]).toEqual([1, 2])
    spy.mockRestore()
    mocked.mock.restore()
    expect([await first.count(), await second.count()]).toEqual([3, 3])
    expect(Object.assign(node.proxy('orders'), { count: () => 4 }).count()).toBe(4)
  })
})

describe('hot reloading', () => {
  it('replaces a module, which the old handle no longer withdraws', async () => {
    const [node] = (await clusterOf(1)).nodes
    const old = node.expose({ app: { version: () => 1, removed() {} } }, { replace: true })
    const app = { version: () => 2 }
    expect(() => node.expose({ app })).toThrow('pass { replace: true }')
    expect(() => node.expose({ erlang: app }, { replace: true })).toThrow('already exposed')

    const current = node.expose({ app }, { replace: true })
    await old.close()
    expect([await node.proxy<typeof app>('app').version(), await node.rpc(node.name, 'app', 'version')]).toEqual([2, 2])
    expect((await failure(node.rpc(node.name, 'app', 'removed'))).code).toBe('ERR_RPC_UNDEF')
    await current.close()
    expect(node.pg('tsunagi').members('app')).toEqual([])
  })

  it('replaces an actor class, and keeps the state', async () => {
    const { caller, host } = await startHosts({ Log })
    class Edited extends Log {
      last(): unknown {
        return this.state.items.at(-1)
      }
    }
    const log = caller.actor<Edited>('Log', 'a')
    await log.add('kept')

    await host.hostActors({ Log: Edited }, { replace: true })
    expect(await log.last()).toBe('kept')
  })
})

describe('another copy of the package', { tags: ['build'] }, () => {
  const load = (): typeof import('../../src/index.ts') => createRequire(import.meta.url)('../../dist/index.js')

  it('recognizes errors', async () => {
    const copy = load()
    class Own extends copy.RpcError {}
    const [node] = (await clusterOf(1)).nodes
    const error = await failure(node.rpc(node.name, 'no', 'such'))

    expect(copy.RpcError).not.toBe(RpcError)
    const classes = [copy.RpcError, copy.TsunagiError, copy.SchemaError, Own]
    expect(classes.map((Class) => error instanceof Class)).toEqual([true, true, false, false])
  })

  it('provides actors, servers and the current call', async () => {
    const copy = load()
    class Who extends copy.Actor {
      who() {
        return [this.id, copy.currentCall().caller]
      }
    }
    class Server extends copy.GenServer {
      override handleCall(_: unknown, from: From): typeof copy.noReply {
        queueMicrotask(() => from.reply(this.self.pid))
        return copy.noReply
      }
    }
    const { caller, host } = await startHosts({ Who })
    const { pid } = await host.start(Server)

    expect(await caller.actor<Who>('Who', 'a').who()).toEqual(['a', caller.name])
    expect(await caller.call(pid, 1)).toEqual(pid)
  })
})

describe('under the permission model, startNode', { tags: ['build', 'long'] }, () => {
  it.each([
    { flags: ['--allow-worker'], cookie: 'secret', output: 'started' },
    { flags: ['--allow-worker'], cookie: undefined, output: 'set TSUNAGI_COOKIE' },
    { flags: [], cookie: 'secret', output: 'pass --allow-worker' },
  ])('reports $output', async ({ flags, cookie, output }) => {
    const root = new URL('../../', import.meta.url)
    const cwd = mkdtempSync(join(tmpdir(), 'tsunagi-sandbox-'))
    onTestFinished(() => rmSync(cwd, { recursive: true }))
    const known = (flag: string): boolean => process.allowedNodeEnvironmentFlags.has(flag)
    const model = known('--permission') ? ['--permission', '--allow-net'].filter(known) : ['--experimental-permission']
    const reads = [fileURLToPath(root), cwd].map((path) => `--allow-fs-read=${path}`)

    const program = `const { startNode } = await import('${root}dist/index.js')
      await (await startNode(${JSON.stringify({ cluster: 'sandbox', cookie })})).close()
      console.log('started')`
    const env = { ERL_EPMD_PORT: String(await freePort()), TMPDIR: cwd }
    await using child = startNodeProcess([...model, ...flags, ...reads, '--input-type=module', '-e', program], {
      cwd,
      env,
    })
    await child.exited
    expect(child.output.findLast((line) => /^(started|TsunagiError)/.test(line))).toContain(output)
  })
})
