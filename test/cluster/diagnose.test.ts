/** @module-tag long */
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { describe, expect, it, vi } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { defaultLimits } from '../../src/base/limits.ts'
import { silentLogger } from '../../src/base/logger.ts'
import { type Check, type Diagnosis, diagnose } from '../../src/cluster/index.ts'
import type { Carrier } from '../../src/erlang/link/carrier.ts'
import { DFLAG, MANDATORY_25, ourFlags } from '../../src/erlang/link/flags.ts'
import type { AcceptConfig } from '../../src/erlang/link/handshake-config.ts'
import { Listener } from '../../src/erlang/link/listener.ts'
import { listenTcp } from '../../src/erlang/link/tcp.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { Authority } from '../support/certificates.ts'
import { Cluster } from '../support/cluster.ts'
import { hasProc } from '../support/system.ts'
import { UNKNOWN_HOST } from '../support/unknown-host.ts'

const ample = { timeout: 60_000 }

const failed = ({ checks }: Diagnosis): Check | undefined => checks.find(({ status }) => status === 'failed')

/** The tag of the message that proves the acceptor's cookie. */
const CHALLENGE_ACK = 97

/** A peer with scripted handshakes, on its own port. */
class OddPeer implements AsyncDisposable {
  readonly #close: () => Promise<void>
  /** Its name with the port. */
  readonly name: string

  private constructor(port: number, close: () => Promise<void>) {
    this.name = `odd@127.0.0.1:${port}`
    this.#close = close
  }

  /** @param change modifies its messages */
  static async listen(more: Partial<AcceptConfig>, change = (frame: Uint8Array) => frame): Promise<OddPeer> {
    const handshake: AcceptConfig = {
      role: 'acceptor',
      own: { name: 'odd@127.0.0.1', creation: 7 },
      flags: ourFlags(),
      cookieFor: () => 'c',
      decide: () => 'ok',
      ...more,
    }
    const listener = new Listener({
      handshake,
      clock: systemClock,
      logger: silentLogger,
      setupTimeout: 7000,
      limits: defaultLimits,
      onEstablished: ({ carrier }) => carrier.destroy(),
      onReplace() {},
    })
    const onCarrier = (carrier: Carrier): void => {
      const write = carrier.write.bind(carrier)
      listener.accept(Object.assign(carrier, { write: (frame: Uint8Array) => write(change(frame)) }))
    }
    const tcp = await listenTcp({ host: '127.0.0.1', port: 0, onCarrier })
    return new OddPeer(tcp.port, async () => {
      listener.close()
      await tcp.close()
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#close()
  }
}

/** Another program that listens on a port. */
async function program(serve: (socket: Socket) => void): Promise<Server & { readonly at: string }> {
  const server = createServer((socket) => serve(socket.on('error', () => {})))
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return Object.assign(server, { at: `web@127.0.0.1:${(server.address() as AddressInfo).port}` })
}

describe('diagnose', () => {
  it('finds no problem with a Tsunagi node, with and without an existing link', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    for (let time = 0; time < 2; time++) {
      const { node, healthy, checks } = await diagnose(a, b.name, ample)
      expect({ node, healthy }).toEqual({ node: b.name, healthy: true })
      expect(checks.map(({ status }) => status)).toEqual([...new Array(13).fill('ok'), 'skipped'])
      expect(a.nodes()).toEqual([b.name])
    }
  })

  it('detects an unknown host, and the node itself', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const unknown = await diagnose(a, `b@${UNKNOWN_HOST}`, ample)
    expect(unknown.checks.find(({ status }) => status === 'failed')).toMatchObject({
      step: 'host',
      code: 'ERR_CONNECT_HOST',
    })
    const self = await diagnose(a, a.name, ample)
    expect(self.checks[0]).toMatchObject({ step: 'names', status: 'failed', code: 'ERR_CONNECT_SELF' })
    expect(self.checks[1]).toMatchObject({ status: 'skipped', message: 'not checked, because this step failed: names' })
  })

  it('detects that this node does not allow the other', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a', { allow: ['c@127.0.0.1'] }), await cluster.start('b')]
    const { checks } = await diagnose(a, b.name, ample)
    const check = checks.find(({ status }) => status === 'failed')
    expect(check).toMatchObject({ step: 'allowed', code: 'ERR_CONNECT_NOT_ALLOWED' })
    expect(check?.message).toContain("not in this node's allow list")
  })

  it.each<[string, Partial<AcceptConfig>, string, string, string]>([
    ['allows no other node', { decide: () => 'not_allowed' }, 'allowed', 'ERR_CONNECT_NOT_ALLOWED', 'upgrade Tsunagi'],
    [
      'lacks the OTP 25 capabilities',
      { flags: ourFlags({ without: MANDATORY_25 | DFLAG.MANDATORY_25_DIGEST }) },
      'flags',
      'ERR_CONNECT_FLAGS',
      'OTP 25',
    ],
    [
      'wins a simultaneous connect but never connects',
      { decide: () => 'nok' },
      'protocol',
      'ERR_CONNECT_SIMULTANEOUS',
      'reach the port that this',
    ],
    [
      'has a different name',
      { own: { name: 'even@127.0.0.1', creation: 7 } },
      'name',
      'ERR_CONNECT_NAME',
      'actual name',
    ],
  ])('detects a peer that %s', async (_, more, step, code, advice) => {
    await using cluster = await Cluster.create()
    await using peer = await OddPeer.listen(more)
    const a = await cluster.start('a', { setupTimeout: 500 })
    const check = failed(await diagnose(a, peer.name, ample))
    expect(check).toMatchObject({ step, code, advice: expect.stringContaining(advice) })
  })

  it('detects a peer that accepts the cookie but uses a different one itself, which no BEAM node does', async () => {
    await using cluster = await Cluster.create()
    const otherDigest = (frame: Uint8Array): Uint8Array =>
      frame[2] === CHALLENGE_ACK ? Buffer.concat([frame.subarray(0, 3), Buffer.alloc(16)]) : frame
    await using peer = await OddPeer.listen({}, otherDigest)
    const check = failed(await diagnose(await cluster.start('a'), peer.name, ample))
    expect(check).toMatchObject({ step: 'cookie', code: 'ERR_CONNECT_COOKIE' })
    expect(check?.message).toContain('used a different one itself')
  })

  it('detects a link that closes right after it came up, as when `global` on another node closes it', async () => {
    await using cluster = await Cluster.create()
    await using peer = await OddPeer.listen({})
    const check = failed(await diagnose(await cluster.start('a'), peer.name, ample))
    expect(check).toMatchObject({ step: 'answers', message: expect.stringContaining('connection_closed') })
    expect(check?.advice).toContain('in order to prevent overlapping partitions')
  })

  it.each([true, false])('detects a link that closes during the last steps (visible: %s)', async (visible) => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a', { visible }), await cluster.start('b', { visible })]
    const call = a.call.bind(a)
    vi.spyOn(a, 'call').mockImplementation(async (to, request, options) => {
      if (request === atom('ticktime')) await Promise.all([once(a, 'nodedown'), b.close()])
      return await call(to, request, options)
    })
    const diagnosis = await diagnose(a, b.name, ample)
    expect(diagnosis.healthy).toBe(false)
    expect(failed(diagnosis)).toMatchObject({ step: 'mesh', message: 'the link closed during the diagnosis' })
  })

  it('reports who can list the names in the local EPMD, and warns about unnecessary exposure', async () => {
    await using cluster = await Cluster.create()
    const [a, b] = [await cluster.start('a'), await cluster.start('b')]
    const about = async (): Promise<Check | undefined> =>
      (await diagnose(a, b.name, ample)).checks.find(({ step }) => step === 'exposure')
    const inside = hasProc ? 'this machine only' : 'anyone who can reach it'
    const names = `the EPMD on this machine (port ${cluster.epmdPort}) lists these names to ${inside}: a, b`
    const message = `the link does not leave this machine; ${names}`
    expect(await about()).toEqual({ step: 'exposure', status: 'ok', message })
    await using open = await Cluster.create()
    const c = await open.start('c', { epmd: { port: open.epmdPort, address: '0.0.0.0' } })
    const { checks, healthy } = await diagnose(c, `${b.name}:${b.listening?.port}`, ample)
    const check = checks.find(({ step }) => step === 'exposure')
    expect(healthy).toBe(true)
    if (hasProc) {
      expect(check).toMatchObject({ status: 'warning', advice: expect.stringContaining('ERL_EPMD_ADDRESS=127.0.0.1') })
      expect(check?.message).toContain('to other machines too: c')
    } else {
      expect(check).toMatchObject({ status: 'ok' })
    }
  })

  it.each<[string, (socket: Socket) => void, string, string]>([
    ['HTTP', (socket) => void socket.end('HTTP/1.1 400 Bad Request\r\n\r\n'), 'ERR_CONNECT_PROTOCOL', 'HTTP'],
    ['SSH', (socket) => void socket.write('SSH-2.0-OpenSSH_9.9\r\n'), 'ERR_CONNECT_PROTOCOL', 'SSH'],
    ['nothing', () => {}, 'ERR_CONNECT_TIMEOUT', 'did not send its status within 500 ms'],
    ['nothing before it closes', (socket) => void socket.end(), 'ERR_CONNECT_CLOSED', 'closed the connection'],
  ])('detects a port that sends %s', async (_, serve, code, message) => {
    await using cluster = await Cluster.create()
    const server = await program(serve)
    const check = failed(await diagnose(await cluster.start('a', { setupTimeout: 500 }), server.at, ample))
    expect(check).toMatchObject({ step: 'protocol', code, message: expect.stringContaining(message) })
    expect(check?.advice).toMatch(/\.$/)
    server.close()
  })

  it('suspects another program on the port of a web server, which waits for a request, with and without TLS', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a', { setupTimeout: 500 })
    using authority = new Authority()
    const { cert, key } = authority.issue()
    for (const server of [createHttpServer(), createHttpsServer({ cert, key })]) {
      server.on('request', (_, response) => void response.end()).listen(0, '127.0.0.1')
      await once(server, 'listening')
      const { port } = server.address() as AddressInfo
      const check = failed(await diagnose(a, `web@127.0.0.1:${port}`, ample))
      expect(check).toMatchObject({ step: 'protocol', advice: expect.stringContaining('other program') })
      server.close()
    }
  })

  it('detects a silent EPMD, and a port that is not an EPMD', async () => {
    await using cluster = await Cluster.create()
    for (const [serve, advice] of [
      [(socket: Socket) => void socket.end('HTTP/1.1 400 Bad Request\r\n\r\n'), 'Another program uses port'],
      [() => {}, 'A firewall blocks'],
    ] as const) {
      const server = await program(serve)
      const { port } = server.address() as AddressInfo
      const a = await cluster.start('a', { listen: false, epmd: { port, serve: false } })
      const check = failed(await diagnose(a, 'b@127.0.0.1', ample))
      expect(check).toMatchObject({ step: 'epmd', code: 'ERR_CONNECT_EPMD', advice: expect.stringContaining(advice) })
      server.close()
    }
  })

  it('reports a silent peer within the timeout, stops with the signal, and rejects invalid arguments', async () => {
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    // It accepts connections and sends nothing.
    const silent = createServer((socket) => socket.on('error', () => {}))
    await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve))
    const name = `b@127.0.0.1:${(silent.address() as { port: number }).port}`
    const check = failed(await diagnose(a, name, { timeout: 2000 }))
    expect(check).toMatchObject({ step: 'protocol', code: 'ERR_CONNECT_TIMEOUT' })
    expect(check?.message).toMatch(/accepted the connection, but sent nothing/)
    const controller = new AbortController()
    const diagnosis = diagnose(a, name, { ...ample, signal: controller.signal })
    controller.abort(new Error('enough'))
    await expect(diagnosis).rejects.toThrow('enough')
    silent.close()
    await expect(diagnose(a, 'nohost')).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    await expect(diagnose({} as never, 'a@b.c')).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'node' })
    await a.close()
    await expect(diagnose(a, name, ample)).rejects.toMatchObject({ code: 'ERR_CLOSED' })
  })
})

it('reports a name that another cluster has taken over', async () => {
  await using cluster = await Cluster.create()
  const old = await cluster.start('peer', { cluster: 'shop' })
  // The list keeps the stale name among the discovered ones.
  const node = await cluster.start('node', { cluster: 'shop', topologies: { listed: { strategy: () => [old.name] } } })
  await node.ping(old.name)
  await old.close()
  await cluster.start('peer', { cluster: 'blog' })
  expect(failed(await diagnose(node, old.name, ample))).toMatchObject({
    step: 'name',
    code: 'ERR_CONNECT_OTHER_CLUSTER',
  })
})
