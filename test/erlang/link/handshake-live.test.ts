/** @module-tag long */
import { hostname } from 'node:os'
import { afterEach, expect, it, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import type { Carrier } from '../../../src/erlang/link/carrier.ts'
import type { ConnectError } from '../../../src/erlang/link/errors.ts'
import { DFLAG, MANDATORY_25, MANDATORY_26, ourFlags } from '../../../src/erlang/link/flags.ts'
import { type AcceptConfig, type DialConfig, isHidden } from '../../../src/erlang/link/handshake-config.ts'
import { Listener } from '../../../src/erlang/link/listener.ts'
import { type Established, Setup } from '../../../src/erlang/link/setup.ts'
import { dialTcp, listenTcp } from '../../../src/erlang/link/tcp.ts'
import { type OtpNode, startEpmd, startErl } from '../../support/otp.ts'
import { describeOtp } from '../../support/releases.ts'
import { lookupRaw, registerRaw, untilListening } from './raw-epmd.ts'

const COOKIE = 'secret'
const US = { name: 'ts@127.0.0.1', creation: 4711 }

const cleanup: (() => unknown)[] = []
afterEach(async () => {
  for (const task of cleanup.splice(0).reverse()) await task()
})

async function epmd(): Promise<number> {
  const daemon = await startEpmd()
  cleanup.push(() => daemon[Symbol.asyncDispose]())
  await untilListening(daemon.port)
  return daemon.port
}

async function erl(...options: Parameters<typeof startErl>): Promise<OtpNode> {
  const node = await startErl(...options)
  cleanup.push(() => node[Symbol.asyncDispose]())
  return node
}

/** Dials a BEAM node and leaves the connection idle. */
async function dial(port: number, peerName: string, more: Partial<DialConfig> = {}, host = '127.0.0.1') {
  const carrier = await dialTcp({ host, port, node: peerName })
  cleanup.push(() => carrier.destroy())
  const config = { role: 'dialler', own: US, peerName, flags: ourFlags(), cookieFor: () => COOKIE } as const
  const setup = new Setup({ carrier, clock: systemClock, handshake: { ...config, ...more } })
  return { result: idle(setup.result), carrier }
}

/** Opens an established connection as a link would, so that the test notices when it closes. */
async function idle(result: Promise<Established>): Promise<Established & { closed: Promise<void> }> {
  const established = await result
  const closed = new Promise<void>((resolve) => {
    established.carrier.open({ data() {}, drain() {}, closed: () => resolve() })
  })
  return { ...established, closed }
}

/** Waits until a BEAM node lists the link, which happens some time after the last message of the handshake. */
async function sees(node: OtpNode, expression: string, value: string): Promise<void> {
  await vi.waitFor(async () => expect(await node.eval(expression)).toBe(value), { timeout: 10_000 })
}

/** A Tsunagi listener that is registered with the real EPMD as `alive`. */
async function serve(epmdPort: number, more: Partial<AcceptConfig> = {}, alive = 'ts', host = '127.0.0.1') {
  let established!: (one: Established) => void
  let failed!: (error: ConnectError) => void
  const accepted = new Promise<Established>((resolve) => {
    established = resolve
  })
  const failure = new Promise<ConnectError>((resolve) => {
    failed = resolve
  })
  const replaced: string[] = []
  const base: AcceptConfig = {
    role: 'acceptor',
    own: US,
    flags: ourFlags(),
    cookieFor: () => COOKIE,
    decide: () => 'ok',
  }
  const listener = new Listener({
    handshake: { ...base, ...more },
    clock: systemClock,
    logger: silentLogger,
    onEstablished: established,
    onFailed: ({ error }) => failed(error),
    onReplace: (name) => replaced.push(name),
  })
  const carriers: Carrier[] = []
  const tcp = await listenTcp({
    host,
    onCarrier: (carrier) => {
      carriers.push(carrier)
      listener.accept(carrier)
    },
  })
  const registration = await registerRaw(epmdPort, alive, tcp.port)
  cleanup.push(() => {
    registration.destroy()
    listener.close()
    for (const carrier of carriers) carrier.destroy()
    return tcp.close()
  })
  return { accepted: idle(accepted), failure, replaced, carriers }
}

describeOtp('the handshake with a BEAM node', (release) => {
  it('announces the flags of that release', async () => {
    const epmdPort = await epmd()
    const newer = (release.otp >= '28' ? 0n : DFLAG.ALTACT_SIG) | (release.otp >= '29' ? 0n : DFLAG.NATIVE_RECORDS)
    for (const hidden of [false, true]) {
      const alive = `a${hidden}`
      const node = await erl({ release, name: `${alive}@127.0.0.1`, epmdPort, hidden })
      const { result } = await dial(await lookupRaw(epmdPort, alive), node.name)
      const { peer, carrier } = await result
      expect(peer.flags).toBe(ourFlags({ hidden, without: newer }))
      carrier.destroy()
      const own = { name: `ts-${alive}@127.0.0.1`, creation: 4711 }
      const { accepted } = await serve(epmdPort, { own }, `ts-${alive}`)
      await node.eval(`net_kernel:connect_node('${own.name}')`)
      expect((await accepted).peer.flags).toBe(ourFlags({ hidden, without: newer }))
    }
  })

  it('succeeds if the Tsunagi node dials', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    const { result } = await dial(await lookupRaw(epmdPort, 'a'), node.name)
    const established = await result
    expect(established).toMatchObject({ peer: { name: node.name }, own: US })
    expect(isHidden(established.peer.flags)).toBe(false)
    expect(established.peer.creation).toBe(Number(await node.eval('erts_internal:get_creation()')))
    await sees(node, '{nodes(), nodes(hidden)}', "{[],['ts@127.0.0.1']}")
  })

  it('succeeds if the BEAM node dials, and keeps the visibility of the Tsunagi node', async () => {
    const epmdPort = await epmd()
    const { accepted } = await serve(epmdPort, { flags: ourFlags({ hidden: false }) })
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort, args: ['-connect_all', 'false'] })
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('true')
    const { peer } = await accepted
    expect(peer.name).toBe(node.name)
    expect(isHidden(peer.flags)).toBe(false)
    await sees(node, 'nodes()', "['ts@127.0.0.1']")
  })

  it('recognizes a hidden node', async () => {
    const epmdPort = await epmd()
    const { accepted } = await serve(epmdPort)
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort, hidden: true })
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('true')
    expect(isHidden((await accepted).peer.flags)).toBe(true)
  })

  it('reports a wrong cookie if the Tsunagi node dials', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort, cookie: 'another' })
    const { result } = await dial(await lookupRaw(epmdPort, 'a'), node.name)
    await expect(result).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE', node: node.name, permanent: true })
    await node.waitForOutput(/Invalid challenge reply/)
  })

  it('reports a wrong cookie if the BEAM node dials', async () => {
    const epmdPort = await epmd()
    const { failure } = await serve(epmdPort)
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort, cookie: 'another' })
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('false')
    expect(await failure).toMatchObject({ code: 'ERR_CONNECT_COOKIE', node: node.name })
  })

  it('can use a different cookie for each node, like set_cookie/2', async () => {
    const epmdPort = await epmd()
    const cookieFor = (name: string) => (name === 'a@127.0.0.1' ? 'only-for-a' : 'not-this')
    const { accepted } = await serve(epmdPort, { cookieFor })
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    await node.eval(`erlang:set_cookie('${US.name}', 'only-for-a')`)
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('true')
    expect(await accepted).toMatchObject({ peer: { name: node.name } })
  })

  it('fails with an allow list, and the error says where to look', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    await node.eval("net_kernel:allow(['nobody@127.0.0.1'])")
    const { result } = await dial(await lookupRaw(epmdPort, 'a'), node.name)
    await expect(result).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED', permanent: true })
    await node.waitForOutput(/disallowed node/)
  })

  it('fails without mandatory flags, which only the log of the BEAM node names', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    const lacking = MANDATORY_26 & ~DFLAG.MAP_TAG
    const { result } = await dial(await lookupRaw(epmdPort, 'a'), node.name, { flags: lacking })
    await expect(result).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED' })
    await node.waitForOutput(/MAP_TAG/)
  })

  it('succeeds with only the mandatory flags, or their digest', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    const least = release.otp === '25' ? MANDATORY_25 : MANDATORY_26
    const digest = DFLAG.MANDATORY_25_DIGEST | (least & ~MANDATORY_25)
    for (const flags of [least, digest]) {
      const { result } = await dial(await lookupRaw(epmdPort, 'a'), node.name, { flags })
      expect((await result).flags).toBe(flags & (least | DFLAG.MANDATORY_25_DIGEST))
    }
  })

  it('reports the real name of a node that was dialed under another name', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    const { result } = await dial(await lookupRaw(epmdPort, 'a'), 'a@127.0.0.2')
    await expect(result).rejects.toMatchObject({ code: 'ERR_CONNECT_NAME', node: 'a@127.0.0.2' })
    await expect(result).rejects.toThrow(node.name)
  })

  it('lists possible reasons if the BEAM node dialled another name', async () => {
    const epmdPort = await epmd()
    const { failure } = await serve(epmdPort, {}, 'alias')
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    expect(await node.eval("net_kernel:connect_node('alias@127.0.0.1')")).toBe('false')
    expect(await failure).toMatchObject({ code: 'ERR_CONNECT_CLOSED', node: node.name })
    expect((await failure).reason).toContain('a name other than ts@127.0.0.1')
  })

  it('replaces an old link that the BEAM node still has', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    const port = await lookupRaw(epmdPort, 'a')
    const first = await (await dial(port, node.name)).result
    const second = await (await dial(port, node.name, { own: { ...US, creation: 4712 } })).result
    await first.closed
    expect(second.peer.name).toBe(node.name)
    await sees(node, 'nodes(hidden)', "['ts@127.0.0.1']")
  })

  it('replaces an old link that the Tsunagi node still has', async () => {
    const epmdPort = await epmd()
    const { accepted, replaced } = await serve(epmdPort, { decide: () => 'alive' })
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('true')
    expect((await accepted).peer.name).toBe(node.name)
    expect(replaced).toEqual([node.name])
  })

  it('gives up its dial if both nodes dial and the name of the Tsunagi node is greater', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'a@127.0.0.1', epmdPort })
    let ours!: ReturnType<typeof dial>
    const port = await lookupRaw(epmdPort, 'a')
    const decide = () => {
      ours = dial(port, node.name)
      return 'nok' as const
    }
    const { failure } = await serve(epmdPort, { decide })
    expect(await node.eval(`net_kernel:connect_node('${US.name}')`)).toBe('true')
    expect(await failure).toMatchObject({ code: 'ERR_CONNECT_SIMULTANEOUS', node: node.name })
    expect((await (await ours).result).peer.name).toBe(node.name)
  })

  it('continues its dial if both nodes dial and its own name is greater', async () => {
    const epmdPort = await epmd()
    const node = await erl({ release, name: 'z@127.0.0.1', epmdPort })
    const port = await lookupRaw(epmdPort, 'z')
    let asked!: () => void
    const incoming = new Promise<void>((resolve) => {
      asked = resolve
    })
    const decide = () => {
      // Its dial waits at our challenge until it has replied to ours.
      server.carriers[0]?.pause()
      asked()
      return 'ok_simultaneous' as const
    }
    const server = await serve(epmdPort, { decide })
    const connecting = node.eval(`net_kernel:connect_node('${US.name}')`)
    await incoming
    const ours = await dial(port, node.name)
    await expect(ours.result).rejects.toMatchObject({ code: 'ERR_CONNECT_SIMULTANEOUS', node: node.name })
    server.carriers[0]?.resume()
    expect(await connecting).toBe('true')
    expect((await server.accepted).peer.name).toBe(node.name)
  })

  it('assigns a name to a node that requests one', async () => {
    const epmdPort = await epmd()
    const own = { name: `ts@${hostname().split('.')[0]}`, creation: 4711 }
    const nameFor = (host: string) => ({ name: `given@${host}`, creation: 12345 })
    const { accepted } = await serve(epmdPort, { own, nameFor })
    const node = await erl({ release, sname: 'undefined', epmdPort })
    expect(await node.eval(`net_kernel:connect_node('${own.name}')`)).toBe('true')
    // A node without a name chooses its host itself: the name of this machine, or localhost.
    const { name, creation, flags } = (await accepted).peer
    expect({ name, creation, hidden: isHidden(flags) }).toEqual({
      name: expect.stringMatching(/^given@[^.@]+$/),
      creation: 12345,
      hidden: true,
    })
    expect(await node.eval('{node(), erts_internal:get_creation()}')).toBe(`{${name},12345}`)
  })

  it('works over IPv6 in both directions', async () => {
    const epmdPort = await epmd()
    const own = { name: 'ts@::1', creation: 4711 }
    const { accepted } = await serve(epmdPort, { own }, 'ts', '::1')
    const node = await erl({ release, name: 'a@::1', epmdPort, args: ['-proto_dist', 'inet6_tcp'] })
    expect(await node.eval("net_kernel:connect_node('ts@::1')")).toBe('true')
    expect((await accepted).carrier.remoteAddress).toBe('::1')
    const port = await lookupRaw(epmdPort, 'a')
    const { result } = await dial(port, node.name, { own: { name: 'other@::1', creation: 5 } }, '::1')
    expect(await result).toMatchObject({ peer: { name: 'a@::1' } })
    await sees(node, 'lists:sort(nodes(hidden))', "['other@::1','ts@::1']")
  })
})
