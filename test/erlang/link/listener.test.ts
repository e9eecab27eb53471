/** @module-tag slow */
import { afterEach, describe, expect, it } from 'vitest'
import type { Logger } from '../../../src/base/logger.ts'
import type { Carrier } from '../../../src/erlang/link/carrier.ts'
import type { ConnectError } from '../../../src/erlang/link/errors.ts'
import { ourFlags } from '../../../src/erlang/link/flags.ts'
import { Listener, type ListenerOptions } from '../../../src/erlang/link/listener.ts'
import { memoryCarriers } from '../../../src/erlang/link/memory.ts'
import { type Established, Setup } from '../../../src/erlang/link/setup.ts'
import { dialTcp, listenTcp } from '../../../src/erlang/link/tcp.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const A = { name: 'a@127.0.0.1', creation: 11 }
const B = { name: 'b@127.0.0.1', creation: 22 }

class MemoryLogger implements Logger {
  readonly lines: string[] = []
  debug(_data: object, message: string): void {
    this.lines.push(`debug ${message}`)
  }
  info(_data: object, message: string): void {
    this.lines.push(`info ${message}`)
  }
  warn(_data: object, message: string): void {
    this.lines.push(`warn ${message}`)
  }
  error(_data: object, message: string): void {
    this.lines.push(`error ${message}`)
  }
}

function harness(more: Partial<ListenerOptions> = {}) {
  const clock = new FakeClock()
  const logger = new MemoryLogger()
  const failures: ConnectError[] = []
  const established: Established[] = []
  let changed = () => {}
  const listener = new Listener({
    handshake: { role: 'acceptor', own: B, flags: ourFlags(), cookieFor: () => 'c', decide: () => 'ok' },
    clock,
    logger,
    onEstablished: (one) => {
      established.push(one)
      changed()
    },
    onFailed: ({ error }) => {
      failures.push(error)
      changed()
    },
    ...more,
  })
  const until = (test: () => boolean) =>
    new Promise<void>((resolve) => {
      changed = () => test() && resolve()
      changed()
    })
  return { clock, logger, failures, established, listener, until }
}

function dialler(carrier: Carrier, clock: FakeClock, cookie = 'c'): Setup {
  const own = { role: 'dialler', own: A, peerName: B.name, flags: ourFlags() } as const
  return new Setup({ carrier, clock, handshake: { ...own, cookieFor: () => cookie } })
}

/** A silent connection. Resolves when it is closed. */
function silent(listener: Listener): { closed: Promise<void>; isClosed: () => boolean } {
  const { a, b } = memoryCarriers()
  let over = false
  const closed = new Promise<void>((resolve) => {
    a.open({
      data() {},
      drain() {},
      closed: () => {
        over = true
        resolve()
      },
    })
  })
  listener.accept(b)
  return { closed, isClosed: () => over }
}

describe('a listener', () => {
  it('passes on connections whose handshake succeeded', async () => {
    const { listener, clock, established, until } = harness()
    const { a, b } = memoryCarriers()
    listener.accept(b)
    expect(listener.pending).toBe(1)
    await dialler(a, clock).result
    await until(() => established.length > 0)
    expect(established[0]).toMatchObject({ peer: A, carrier: b })
    expect(listener.pending).toBe(0)
  })

  it('closes the oldest handshake if there are too many', async () => {
    const limits = { pendingHandshakes: 3, failedHandshakes: 100, handshakeBytes: 4096 }
    const { listener, clock, failures, established, until } = harness({ limits })
    const crowd = [silent(listener), silent(listener), silent(listener)]
    const { a, b } = memoryCarriers()
    listener.accept(b)
    expect(listener.pending).toBe(3)
    await crowd[0]?.closed
    await dialler(a, clock).result
    await until(() => established.length === 1 && failures.length === 1)
    expect(failures[0]?.reason).toContain('closed to make room')
    expect(crowd.map(({ isClosed }) => isClosed())).toEqual([true, false, false])
  })

  it('refuses an address after too many failures, until its next attempt is allowed', async () => {
    const limits = { pendingHandshakes: 3, failedHandshakes: 4, handshakeBytes: 4096 }
    const { listener, logger, clock, failures, established, until } = harness({ limits })
    /** A connection from an address. Resolves to whether it was closed without a handshake. */
    const knock = (address: string, cookie: string): Setup => {
      const { a, b } = memoryCarriers()
      listener.accept(Object.assign(b, { remoteAddress: address }))
      return dialler(a, clock, cookie)
    }
    for (let i = 1; i <= 4; i++) {
      await expect(knock('10.0.0.1', 'wrong').result).rejects.toThrow()
      await until(() => failures.length === i)
    }
    await expect(knock('10.0.0.1', 'c').result).rejects.toMatchObject({ code: 'ERR_CONNECT_CLOSED' })
    expect(listener.counts).toEqual({ established: 0, failed: { ERR_CONNECT_COOKIE: 4 }, refused: 1 })
    await knock('10.0.0.2', 'c').result
    clock.advance(15_000)
    await knock('10.0.0.1', 'c').result
    await until(() => established.length === 2)
    expect(logger.lines.filter((line) => line.includes('too many'))).toEqual([
      'warn too many connections from 10.0.0.1 have failed: new ones are closed for now',
    ])
    expect(listener.counts).toEqual({ established: 2, failed: { ERR_CONNECT_COOKIE: 4 }, refused: 1 })
  })

  it('accepts a normal peer during a flood of silent ones', async () => {
    const limits = { pendingHandshakes: 8, failedHandshakes: 100, handshakeBytes: 4096 }
    const { listener, clock, established, until } = harness({ limits })
    const { a, b } = memoryCarriers()
    for (let i = 0; i < 50; i++) silent(listener)
    listener.accept(b)
    const dialling = dialler(a, clock).result
    for (let i = 0; i < 7; i++) silent(listener)
    await dialling
    await until(() => established.length === 1)
    expect(listener.pending).toBeLessThanOrEqual(8)
    listener.close()
  })

  it('closes silent peers after the timeout', async () => {
    const { listener, clock, failures, until } = harness({ setupTimeout: 500 })
    const peer = silent(listener)
    clock.advance(500)
    await peer.closed
    await until(() => failures.length === 1)
    expect(failures[0]).toMatchObject({ code: 'ERR_CONNECT_TIMEOUT' })
    expect([listener.pending, clock.pending]).toEqual([0, 0])
  })

  it('aborts all handshakes when it closes, accepts no more, and counts no failures', async () => {
    const { listener, clock, failures, logger } = harness()
    const peer = silent(listener)
    listener.close()
    listener.close()
    await peer.closed
    await silent(listener).closed
    expect([listener.pending, clock.pending, failures, logger.lines]).toEqual([0, 0, [], []])
  })

  it('logs one warning per failure, with its cause', async () => {
    const { listener, clock, failures, logger, until } = harness()
    for (let round = 1; round <= 3; round++) {
      const { a, b } = memoryCarriers()
      listener.accept(b)
      await expect(dialler(a, clock, 'wrong').result).rejects.toMatchObject({ code: 'ERR_CONNECT_COOKIE' })
      await until(() => failures.length === round)
    }
    expect(logger.lines.map((line) => line.split(' ')[0])).toEqual(['warn', 'debug', 'debug'])
    expect(logger.lines[0]).toContain('a@127.0.0.1 tried to connect with a different cookie')
  })

  it('logs no warning for a connection that was replaced by another one with the same peer', async () => {
    for (const isConnecting of [true, false]) {
      const decide = (): 'ok' => {
        dialling.abort('overtaken')
        return 'ok'
      }
      const { clock, failures, listener, logger, until } = harness({
        handshake: { role: 'acceptor', own: B, flags: ourFlags(), cookieFor: () => 'c', decide },
        isConnecting: () => isConnecting,
      })
      const { a, b } = memoryCarriers()
      listener.accept(b)
      const dialling = dialler(a, clock)
      await expect(dialling.result).rejects.toBe('overtaken')
      await until(() => failures.length === 1)
      expect(failures[0]).toMatchObject({ code: 'ERR_CONNECT_CLOSED', node: A.name })
      expect(logger.lines.map((line) => line.split(' ')[0])).toEqual([isConnecting ? 'debug' : 'warn'])
    }
  })

  it('logs no warning for a peer that connects and closes without sending anything', async () => {
    const { listener, failures, logger, until } = harness()
    const { a, b } = memoryCarriers()
    listener.accept(b)
    a.close()
    await until(() => failures.length === 1)
    expect(logger.lines.map((line) => line.split(' ')[0])).toEqual(['debug'])
  })
})

describe('the log of failures', () => {
  /** Returns a function that fails one handshake from an address, and resolves to the level that it was logged at. */
  function failing() {
    const { listener, logger, clock, failures, until } = harness()
    const fail = async (remoteAddress: string, cause: 'cookie' | 'garbage' = 'cookie'): Promise<string | undefined> => {
      const { a, b } = memoryCarriers()
      const before = failures.length
      listener.accept(Object.assign(b, { remoteAddress }))
      if (cause === 'cookie') dialler(a, clock, 'wrong').result.catch(() => {})
      else a.write(Buffer.from('garbage'))
      await until(() => failures.length > before)
      return logger.lines.at(-1)?.split(' ')[0]
    }
    return { clock, fail }
  }

  it('warns again after ten minutes, for another cause, and for another address', async () => {
    const { clock, fail } = failing()
    expect([await fail('10.0.0.1'), await fail('10.0.0.1')]).toEqual(['warn', 'debug'])
    expect([await fail('10.0.0.1', 'garbage'), await fail('10.0.0.2')]).toEqual(['warn', 'warn'])
    clock.advance(599_999)
    expect(await fail('10.0.0.1')).toBe('debug')
    clock.advance(1)
    expect(await fail('10.0.0.1')).toBe('warn')
  })

  it('cannot be flooded from many addresses', async () => {
    const { fail } = failing()
    let warnings = 0
    for (let i = 0; i < 1500; i++) if ((await fail(`10.0.${i >> 8}.${i & 255}`, 'garbage')) === 'warn') warnings++
    expect(warnings).toBe(1024)
  })
})

describe('a listener behind TCP', () => {
  const cleanup: (() => unknown)[] = []
  afterEach(async () => {
    for (const task of cleanup.splice(0).reverse()) await task()
  })

  it.each(['127.0.0.1', '::1'])('accepts a hundred concurrent connections on %s', async (host) => {
    const { listener, established, until } = harness()
    const tcp = await listenTcp({ host, onCarrier: (carrier) => listener.accept(carrier) })
    cleanup.push(() => tcp.close())
    const dials = Array.from({ length: 100 }, async (_, i) => {
      const carrier = await dialTcp({ host, port: tcp.port })
      const own = { name: `n${i}@127.0.0.1`, creation: 4 + i }
      const handshake = { role: 'dialler', own, peerName: B.name, flags: ourFlags(), cookieFor: () => 'c' } as const
      return await new Setup({ carrier, clock: new FakeClock(), handshake }).result
    })
    const dialled = await Promise.all(dials)
    await until(() => established.length === 100)
    expect(new Set(established.map(({ peer }) => peer.name)).size).toBe(100)
    for (const { carrier } of [...dialled, ...established]) carrier.destroy()
    expect(listener.pending).toBe(0)
  })
})
