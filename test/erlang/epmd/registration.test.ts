/** @module-tag slow */

import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../../src/base/clock.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { listNames, register } from '../../../src/erlang/epmd/client.ts'
import { EpmdListener } from '../../../src/erlang/epmd/listener.ts'
import { resolveEpmdOptions } from '../../../src/erlang/epmd/options.ts'
import { Registration, type RegistrationOptions } from '../../../src/erlang/epmd/registration.ts'
import { EpmdServer } from '../../../src/erlang/epmd/server.ts'
import { freePort } from '../../support/otp.ts'
import { hasProc } from '../../support/system.ts'
import { UNKNOWN_HOST } from '../../support/unknown-host.ts'
import { namesAre, until } from './node-process.ts'
import { entry } from './wire-peer.ts'

const registrations: Registration[] = []

function registration(alive: string, port: number, more: Partial<RegistrationOptions> = {}): Registration {
  const options = { alive, host: '127.0.0.1', port: 40_000, hidden: true, epmd: { port }, logger: silentLogger }
  const it = new Registration({ ...options, ...more })
  registrations.push(it)
  return it
}

afterEach(async () => {
  await Promise.all(registrations.splice(0).map((it) => it.close()))
})

describe('a registration', () => {
  test("serves an EPMD if none is running, and recognizes it as Tsunagi's", async () => {
    const port = await freePort()
    const node = registration('a', port)
    const [serving, registered] = [once(node, 'serving'), once(node, 'registered')]
    await node.start()
    expect(await serving).toEqual([{ port }])
    expect(await registered).toEqual([{ ours: true }])
    expect(node.serving).toEqual(['127.0.0.1', '::1'])
    expect(await listNames({ port })).toEqual([{ name: 'a', port: 40_000 }])
    await node.close()
    await expect(listNames({ port })).rejects.toMatchObject({ code: 'ERR_EPMD_UNREACHABLE' })
  })

  test('warns if its EPMD stops while BEAM nodes are registered', async () => {
    const port = await freePort()
    const warn = vi.fn()
    const node = registration('a', port, { epmd: { port, address: '127.0.0.1' }, logger: { ...silentLogger, warn } })
    await node.start()
    const epmd = { host: '127.0.0.1', port, clock: systemClock, signal: new AbortController().signal }
    await (await register(entry('gone'), epmd)).close()
    await register(entry('app'), epmd)
    await node.close()
    expect(warn.mock.calls).toEqual([[{ port, nodes: ['app'] }, expect.stringMatching(/: app\..*epmd -daemon/)]])
  })

  test('starts only once the EPMD has opened the addresses that the node needs', async () => {
    await using server = new EpmdServer({ port: 0 })
    await server.listen()
    const events: string[] = []
    using _ = vi.spyOn(EpmdListener.prototype, 'setScope').mockImplementation(async () => {
      await listNames({ port: server.port })
      events.push('opened')
    })
    await registration('a', server.port, { host: UNKNOWN_HOST }).start()
    expect(events).toEqual(['opened'])
  })

  test('of a taken name fails with ERR_NAME_TAKEN, and does not affect the other node', async () => {
    const port = await freePort()
    await registration('a', port).start()
    await expect(registration('a', port).start()).rejects.toMatchObject({ code: 'ERR_NAME_TAKEN' })
    expect(await listNames({ port })).toHaveLength(1)
  })

  test('that may not serve an EPMD fails if none is running', async () => {
    const port = await freePort()
    await expect(registration('a', port, { epmd: { port, serve: false } }).start()).rejects.toMatchObject({
      code: 'ERR_EPMD_UNREACHABLE',
    })
  })

  test('fails with ERR_EPMD_PROTOCOL or ERR_EPMD_REFUSED if another program has the port', async () => {
    for (const [answer, code] of [
      ['HTTP/1.1 400 Bad Request\r\n\r\n', 'ERR_EPMD_PROTOCOL'],
      ['', 'ERR_EPMD_REFUSED'],
    ] as const) {
      const other = createServer((socket) => socket.end(answer)).listen(0, '127.0.0.1')
      await once(other, 'listening')
      const { port } = other.address() as { port: number }
      await expect(registration('a', port).start()).rejects.toMatchObject({ code })
      other.close()
    }
  })

  test('that is closed during the start rejects, and leaves nothing behind', async () => {
    const mute = createServer().listen(0, '127.0.0.1')
    await once(mute, 'listening')
    const { port } = mute.address() as { port: number }
    const closed = registration('b', port)
    const starting = closed.start()
    await closed.close()
    await expect(starting).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    mute.close()
  })

  test('starts even if the EPMD does not reply, names the hung process, and registers once that process exits', async () => {
    const mute = createServer().listen(0, '127.0.0.1')
    const sockets: Socket[] = []
    mute.on('connection', (socket) => sockets.push(socket))
    await once(mute, 'listening')
    const { port } = mute.address() as { port: number }
    const warnings: string[] = []
    const logger = { ...silentLogger, warn: (_: object, message: string) => void warnings.push(message) }
    const clock: Clock = { ...systemClock, after: (ms, run, how) => systemClock.after(ms === 3000 ? 0 : ms, run, how) }
    const node = registration('a', port, { clock, logger })
    expect(await node.start()).toEqual({ creation: undefined })
    await until(async () => warnings.length > 0 || undefined)
    const cause = hasProc ? `process ${process.pid}, .*is hung` : 'does not reply'
    expect(warnings).toEqual([expect.stringMatching(`^other nodes cannot find a yet, .*${cause}`)])
    const registered = once(node, 'registered')
    mute.close()
    for (const socket of sockets) socket.destroy()
    expect(await registered).toEqual([{ ours: true }])
    await namesAre(port, 'a')
  })

  test('that is closed while its thread starts leaves no server behind', async () => {
    const port = await freePort()
    const node = registration('a', port)
    const starting = node.start()
    await node.close()
    await expect(starting).rejects.toMatchObject({ code: 'ERR_CLOSED' })
    await expect(listNames({ port })).rejects.toMatchObject({ code: 'ERR_EPMD_UNREACHABLE' })
  })

  test('reads ERL_EPMD_PORT when the node starts, unless the option is set', async () => {
    vi.stubEnv('ERL_EPMD_PORT', '5001')
    expect(resolveEpmdOptions().port).toBe(5001)
    expect(resolveEpmdOptions({ port: 5002 }).port).toBe(5002)
    vi.stubEnv('ERL_EPMD_PORT', 'no')
    expect(() => registration('a', 0, { epmd: {} })).toThrow(/^ERL_EPMD_PORT: /)
    vi.unstubAllEnvs()
  })

  test('names invalid options', () => {
    expect(() => registration('a', 0)).toThrow(/^epmd\.port: /)
    expect(() => registration('a', 1, { epmd: { adress: '::' } as never })).toThrow(/did you mean epmd\.address/)
    expect(() => registration('a', 1, { epmd: { address: 'altair' } })).toThrow(/^epmd\.address: /)
    expect(() => registration('a', 1, { epmd: { host: 'altair', serve: true } })).toThrow(/^epmd\.serve: /)
  })
})

describe('the server of a process', () => {
  test('is shared by all nodes of the process until the last one closes', async () => {
    const port = await freePort()
    const nodes = Array.from({ length: 5 }, (_, i) => registration(`n${i}`, port))
    await Promise.all(nodes.map((it) => it.start()))
    expect(await listNames({ port })).toHaveLength(5)
    const late = registration('late', port)
    await late.start()
    const undisturbed = nodes[4] as Registration
    undisturbed.on('lost', () => expect.unreachable())
    for (const node of nodes.slice(0, 4)) await node.close()
    await namesAre(port, 'late', 'n4')
    await late.close()
    await namesAre(port, 'n4')
    await undisturbed.close()
    await undisturbed.close()
    await expect(listNames({ port })).rejects.toMatchObject({ code: 'ERR_EPMD_UNREACHABLE' })
  })

  test('can be restarted on the same port immediately', async () => {
    const port = await freePort()
    for (let i = 0; i < 3; i++) {
      const first = registration('a', port)
      await first.start()
      const closing = first.close()
      const second = registration('b', port)
      await second.start()
      await closing
      await namesAre(port, 'b')
      expect(second.serving).toBeDefined()
      await second.close()
    }
  })
})

describe('when the EPMD stops', () => {
  test("and it was Tsunagi's, all nodes register with the next one and keep their creation", async () => {
    const server = new EpmdServer({ port: 0 })
    await server.listen()
    const { port } = server
    const nodes = ['a', 'b', 'c'].map((name) => registration(name, port))
    await Promise.all(nodes.map((it) => it.start()))
    const events = nodes.map((it) => [once(it, 'lost'), once(it, 'registered')] as const)
    await server.close()
    for (const [lost, registered] of events) {
      expect(await lost).toEqual([{ ours: true }])
      expect(await registered).toEqual([{ ours: true }])
    }
    await namesAre(port, 'a', 'b', 'c')
    expect(nodes.map((it) => it.registered)).toEqual([true, true, true])
    expect(nodes.every((it) => it.serving !== undefined)).toBe(true)
  })

  test('a node that may not serve one waits for the next one', async () => {
    const first = new EpmdServer({ port: 0 })
    await first.listen()
    const { port } = first
    const node = registration('a', port, { epmd: { port, serve: false } })
    await node.start()
    const lost = once(node, 'lost')
    await first.close()
    await lost
    const registered = once(node, 'registered')
    await using second = new EpmdServer({ port })
    await second.listen()
    expect(await registered).toEqual([{ ours: true }])
  })

  test('and another node takes the name, this is logged, and the node registers when the name is free', async () => {
    const server = new EpmdServer({ port: 0 })
    await server.listen()
    const { port } = server
    const warnings: string[] = []
    const logger = { ...silentLogger, warn: (_: object, message: string) => void warnings.push(message) }
    // The node's timers wait for the thief, which would otherwise race it for the name.
    const stolen = deferred()
    const clock: Clock = {
      now: () => systemClock.now(),
      after: (ms, callback) => systemClock.after(ms, () => void stolen.promise.then(callback)),
    }
    const node = registration('a', port, { logger, clock })
    await node.start()
    const lost = once(node, 'lost')
    await server.close()
    await lost
    const thief = registration('a', port)
    await thief.start()
    stolen.resolve()
    await until(async () => warnings.length > 0 || undefined)
    expect(warnings).toEqual([expect.stringContaining('another node named a runs on 127.0.0.1')])
    const registered = once(node, 'registered')
    await thief.close()
    await registered
  })
})
