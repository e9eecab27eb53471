import { beforeEach, describe, expect, it } from 'vitest'
import { ConnectError } from '../../../src/erlang/link/errors.ts'
import type { Link, LinkDownReason } from '../../../src/erlang/link/link.ts'
import { memoryCarriers } from '../../../src/erlang/link/memory.ts'
import { Connector, type ConnectorOptions } from '../../../src/erlang/peers/connector.ts'
import type { DialResult } from '../../../src/erlang/peers/dial.ts'
import {
  DialGate,
  type DialProgress,
  INITIAL_WINDOW,
  MAX_IN_FLIGHT,
  MAX_LEARNED_IN_FLIGHT,
} from '../../../src/erlang/peers/dial.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { makeEnd, settle } from '../link/joined-links.ts'

const SELF = 'self@127.0.0.1'
const PEER = 'peer@127.0.0.1'

interface Attempt {
  readonly signal: AbortSignal
  succeed(ours?: boolean): void
  fail(error: unknown): void
}

/** A connector whose dial outcomes are controlled by the test. */
class ConnectorHarness {
  readonly clock = new FakeClock()
  readonly gate = new DialGate(this.clock)
  /** The error to return if dialing the peer is not allowed. */
  refusal: ConnectError | undefined
  readonly attempts: Attempt[] = []
  readonly events: string[] = []
  readonly sent: string[] = []
  /** Whether the peer's incoming dial is in progress. */
  isAccepting = false
  connector: Connector

  constructor(dialQueue = 3) {
    const options: ConnectorOptions = {
      clock: this.clock,
      gate: this.gate,
      dialQueue,
      dialQueueBytes: 320,
      yieldTimeoutMs: 14_000,
      refusal: () => this.refusal,
      dialler: {
        dial: (_name, _port, signal, reached) => {
          reached('peer')
          return this.#dial(signal)
        },
        isAccepting: () => this.isAccepting,
        dismiss: () => this.events.push('dismissed'),
      },
      createLink: (dialled, connector) => this.#link(dialled, connector),
      onUp: (_connector, link) => {
        this.events.push('up')
        link.open()
      },
      onDown: (_connector, _link, reason) => this.events.push(`down ${reason}`),
      onFailed: (_connector, error, dropped) => this.events.push(`failed ${error.code} ${dropped}`),
      onUnsent: (_connector, error) => this.events.push(`unsent ${(error as Error).message}`),
      onIdle: () => this.events.push('idle'),
    }
    this.connector = new Connector(PEER, options)
  }

  /** Occupies slots at the gate. The returned function frees one slot. */
  crowd(count: number, learned = false): () => void {
    const dials: DialProgress[] = []
    for (let i = 0; i < count; i++) this.gate.enter({ begin: (dial) => void dials.push(dial) }, learned)
    return () => dials.pop()?.done()
  }

  get last(): Attempt {
    return this.attempts.at(-1) as Attempt
  }

  #dial(signal: AbortSignal): Promise<DialResult> {
    return new Promise((resolve, reject) => {
      signal.addEventListener('abort', () => reject(signal.reason), { once: true })
      this.attempts.push({ signal, succeed: (ours = false) => resolve(this.dialled(ours)), fail: reject })
    })
  }

  dialled(ours = false): DialResult {
    const { a, b } = memoryCarriers()
    b.open({ data() {}, drain() {}, closed() {} })
    const established = { carrier: a, peer: { name: PEER } } as DialResult['established']
    return { established, ours }
  }

  #link({ established: { carrier } }: DialResult, connector: Connector): Link {
    const onDown = (reason: LinkDownReason, error: Error | undefined) => connector.linkDown(link, reason, error)
    const { link } = makeEnd(carrier, SELF, PEER, this.clock, { more: { onDown } })
    return link
  }

  /** A signal that records when it was sent. */
  signal(text: string): () => void {
    return () => void this.sent.push(text)
  }

  async fail(code: ConnectError['code']): Promise<void> {
    this.last.fail(new ConnectError(code, PEER, code, { permanent: code === 'ERR_CONNECT_COOKIE' }))
    await settle(1)
  }
}

let bench: ConnectorHarness
let connector: Connector
beforeEach(() => {
  bench = new ConnectorHarness()
  connector = bench.connector
})

describe('a connector', () => {
  it('dials when the peer is wanted, and retries with exponential backoff', async () => {
    connector.want('connectTo')
    const delays: number[] = []
    for (let i = 1; i <= 60; i++) {
      expect(bench.attempts).toHaveLength(i)
      await bench.fail('ERR_CONNECT_REFUSED')
      delays.push(connector.retryIn as number)
      bench.clock.advance(connector.retryIn as number)
    }
    expect(Math.max(...delays.slice(0, 1))).toBeLessThanOrEqual(500)
    expect(Math.max(...delays.slice(0, 2))).toBeLessThanOrEqual(1000)
    expect(Math.max(...delays)).toBeLessThanOrEqual(5000)
    expect(Math.max(...delays.slice(5))).toBeGreaterThan(1000)
  })

  it('does not report dialing while its dial is still queued', async () => {
    const leave = bench.crowd(INITIAL_WINDOW)
    const asked = expect(connector.connect()).rejects.toMatchObject({ code: 'ERR_CONNECT_REFUSED' })
    expect([connector.dial.mayBeSeen, connector.pending, bench.attempts.length]).toEqual([false, true, 0])
    leave()
    expect([connector.dial.mayBeSeen, bench.attempts.length]).toEqual([true, 1])
    await bench.fail('ERR_CONNECT_REFUSED')
    await asked
    bench.crowd(MAX_IN_FLIGHT)
    const again = connector.connect()
    expect(connector.dial.mayBeSeen).toBe(false)
    // The peer dialed first: callers get its link, and our own dial never starts.
    const link = connector.adopt(bench.dialled())
    expect(await again).toBe(link)
    expect(bench.attempts).toHaveLength(1)
  })

  it('has low priority while the name is only learned', () => {
    bench.crowd(MAX_LEARNED_IN_FLIGHT, true)
    connector.want('mesh', 'learned')
    expect([connector.pending, bench.attempts.length]).toEqual([true, 0])
    connector.want('connectTo')
    expect(bench.attempts).toHaveLength(1)
    for (const ask of [() => connector.hold(bench.signal('waits')), () => void connector.connect().catch(() => {})]) {
      connector.close()
      bench = new ConnectorHarness()
      connector = bench.connector
      bench.crowd(MAX_LEARNED_IN_FLIGHT, true)
      connector.want('mesh', 'learned')
      ask()
      expect(bench.attempts).toHaveLength(1)
    }
  })

  it('has low priority when the peer is unresponsive, unless a caller is waiting', async () => {
    connector.want('connectTo')
    await bench.fail('ERR_CONNECT_TIMEOUT')
    bench.crowd(MAX_LEARNED_IN_FLIGHT, true)
    bench.clock.advance(500)
    expect([connector.pending, bench.attempts.length]).toEqual([true, 1])
    void connector.connect().catch(() => {})
    expect(bench.attempts).toHaveLength(2)
    await bench.fail('ERR_CONNECT_REFUSED')
    bench.clock.advance(1000)
    expect(bench.attempts).toHaveLength(3)
  })

  it('fails without dialing when the peer is not allowed', async () => {
    bench.refusal = new ConnectError('ERR_CONNECT_NOT_ALLOWED', PEER, 'not allowed', { permanent: true })
    connector.want('connectTo')
    expect(bench.events).toEqual([])
    await expect(connector.connect()).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED' })
    expect(bench.events).toEqual(['failed ERR_CONNECT_NOT_ALLOWED 0'])
    bench.refusal = undefined
    bench.clock.advance(500)
    expect(bench.attempts).toHaveLength(1)
  })

  it('resets the backoff after a stable link, but not after a short-lived one', async () => {
    connector.want('connectTo')
    for (let i = 0; i < 20; i++) {
      await bench.fail('ERR_CONNECT_REFUSED')
      bench.clock.advance(5000)
    }
    const lose = async (after: number): Promise<number> => {
      bench.last.succeed()
      await settle(1)
      bench.clock.advance(after)
      connector.link?.close('connection_closed' as LinkDownReason)
      const delay = connector.retryIn as number
      bench.clock.advance(5000)
      return delay
    }
    const flapping: number[] = []
    for (let i = 0; i < 20; i++) flapping.push(await lose(10))
    expect(Math.max(...flapping)).toBeGreaterThan(500)
    for (let i = 0; i < 5; i++) expect(await lose(1000)).toBeLessThanOrEqual(500)
  })

  it('shares one dial and its link among all callers of connect', async () => {
    const both = Promise.all([connector.connect(), connector.connect()])
    expect(bench.attempts).toHaveLength(1)
    bench.last.succeed(true)
    const [first, second] = await both
    expect(first).toBe(second)
    expect(connector).toMatchObject({
      link: first,
      ours: true,
      lastError: undefined,
      ups: 1,
      upSince: bench.clock.now(),
    })
    expect(await connector.connect()).toBe(first)
    expect(bench.attempts).toHaveLength(1)
  })

  it('reports why a dial failed, and is discarded when the peer is not wanted', async () => {
    const refused = expect(connector.connect()).rejects.toMatchObject({ code: 'ERR_CONNECT_REFUSED', node: PEER })
    await bench.fail('ERR_CONNECT_REFUSED')
    await refused
    expect(connector.lastError?.code).toBe('ERR_CONNECT_REFUSED')
    expect(bench.events).toEqual(['failed ERR_CONNECT_REFUSED 0', 'idle'])
    expect(bench.clock.pending).toBe(0)
  })

  it('stops after a permanent failure if the name was only learned, until the node comes up again', async () => {
    connector.want('mesh:a', 'learned')
    await bench.fail('ERR_CONNECT_COOKIE')
    expect(connector.retryIn).toBeUndefined()
    connector.retryNow()
    expect(bench.attempts).toHaveLength(2)
    await bench.fail('ERR_CONNECT_REFUSED')
    expect(connector.retryIn).toBeDefined()
  })

  it('continues after a permanent failure if the user named the peer', async () => {
    connector.want('mesh:a', 'learned')
    connector.want('connectTo')
    await bench.fail('ERR_CONNECT_COOKIE')
    expect(connector.retryIn).toBeDefined()
  })

  it('dials immediately and resets the backoff when discovery finds the peer again', async () => {
    connector.want('connectTo')
    for (let i = 0; i < 10; i++) {
      await bench.fail('ERR_CONNECT_REFUSED')
      if (i < 9) bench.clock.advance(5000)
    }
    connector.retryNow()
    expect(bench.attempts).toHaveLength(11)
    await bench.fail('ERR_CONNECT_REFUSED')
    expect(connector.retryIn).toBeLessThanOrEqual(500)
  })

  it('dials once per call to want for a one-shot interest', async () => {
    connector.want('topology', 'once')
    await bench.fail('ERR_CONNECT_REFUSED')
    expect([connector.wanted, connector.retryIn]).toEqual([true, undefined])
    connector.want('topology', 'once')
    bench.last.succeed()
    await settle(1)
    connector.link?.close('connection_closed' as LinkDownReason)
    expect(connector.retryIn).toBeUndefined()
    connector.want('topology')
    expect(bench.attempts).toHaveLength(3)
    await bench.fail('ERR_CONNECT_REFUSED')
    expect(connector.retryIn).toBeDefined()
  })

  it('stops dialing when the last interest is withdrawn, and keeps its link', async () => {
    connector.want('a')
    connector.want('b')
    await bench.fail('ERR_CONNECT_REFUSED')
    connector.unwant('a')
    expect(bench.clock.pending).toBe(1)
    connector.unwant('b')
    expect(bench.clock.pending).toBe(0)
    expect(bench.events.at(-1)).toBe('idle')
    connector.want('a')
    bench.last.succeed()
    await settle(1)
    connector.unwant('a')
    expect(connector.link?.down).toBe(false)
  })

  it('aborts a dial that is no longer wanted, without an event', async () => {
    connector.want('a')
    connector.unwant('a')
    await settle(1)
    expect([bench.last.signal.aborted, bench.events]).toEqual([true, ['idle']])
    connector.want('a')
    const waiting = connector.connect()
    connector.unwant('a')
    bench.last.succeed()
    expect((await waiting).down).toBe(false)
    connector.disconnect()
  })

  it('continues a dial while signals wait for it', async () => {
    connector.want('a')
    connector.hold(bench.signal('held'))
    connector.unwant('a')
    bench.last.succeed()
    await settle(1)
    expect(bench.sent).toEqual(['held'])
  })
})

describe('disconnect', () => {
  it('closes the link and stops reconnecting until connect is called', async () => {
    connector.want('connectTo')
    bench.last.succeed()
    await settle(1)
    connector.disconnect()
    expect(bench.events).toEqual(['up', 'down disconnect'])
    expect([connector.barred, connector.retryIn]).toEqual([true, undefined])
    connector.want('topology')
    connector.retryNow()
    expect(bench.attempts).toHaveLength(1)
    const again = connector.connect()
    bench.last.succeed()
    await again
    expect(connector.barred).toBe(false)
  })

  it('is undone when the peer dials', () => {
    connector.want('connectTo')
    connector.disconnect()
    connector.adopt(bench.dialled())
    expect(connector.barred).toBe(false)
  })

  it('aborts a dial; a connect right after it dials again', async () => {
    const first = connector.connect()
    connector.disconnect()
    const second = connector.connect()
    expect(bench.attempts).toHaveLength(2)
    await expect(first).rejects.toMatchObject({ code: 'ERR_CONNECT_CLOSED' })
    expect(bench.attempts[0]?.signal.aborted).toBe(true)
    bench.last.succeed()
    expect((await second).down).toBe(false)
    expect(bench.events).toEqual(['failed ERR_CONNECT_CLOSED 0', 'up'])
  })

  it('closes a connection that was completed while its dial was aborted', async () => {
    const connected = connector.connect()
    bench.last.succeed()
    connector.disconnect()
    await expect(connected).rejects.toMatchObject({ code: 'ERR_CONNECT_CLOSED' })
    await settle(1)
    expect(connector.link).toBeUndefined()
    expect(bench.events).toEqual(['failed ERR_CONNECT_CLOSED 0'])
  })

  it("and close immediately stop waiting for the peer's dial, and leave no timer behind", async () => {
    for (const end of ['disconnect', 'close'] as const) {
      const connected = connector.connect()
      connector.dial.yield()
      await settle(1)
      connector[end]()
      await expect(connected).rejects.toMatchObject({ code: 'ERR_CONNECT_CLOSED' })
      expect(bench.clock.pending).toBe(0)
    }
  })
})

describe('queued signals', () => {
  it('start a dial, and are sent in order before anything else', async () => {
    connector.hold(bench.signal('one'))
    connector.hold(bench.signal('two'))
    expect(bench.attempts).toHaveLength(1)
    bench.last.succeed()
    await settle(1)
    expect(bench.sent).toEqual(['one', 'two'])
    connector.hold(bench.signal('three'))
    expect(bench.sent).toEqual(['one', 'two', 'three'])
  })

  it('are limited, except those that must be sent', async () => {
    const taken = ['1', '2', '3', '4'].map((text) => connector.hold(bench.signal(text)))
    expect(taken).toEqual([true, true, true, false])
    expect(connector.hold(bench.signal('must'), true)).toBe(true)
    bench.last.succeed()
    await settle(1)
    expect(bench.sent).toEqual(['1', '2', '3', 'must'])
  })

  it('are limited by their total size', () => {
    const accepted = [20, 301, 1].map((bytes) => connector.hold(bench.signal('sized'), false, bytes))
    expect(accepted).toEqual([true, true, false])
  })

  it('are dropped and counted when the dial fails', async () => {
    connector.hold(bench.signal('one'))
    connector.hold(bench.signal('two'))
    await bench.fail('ERR_CONNECT_REFUSED')
    expect(bench.events).toEqual(['failed ERR_CONNECT_REFUSED 2', 'idle'])
    connector.hold(bench.signal('three'))
    bench.last.succeed()
    await settle(1)
    expect(bench.sent).toEqual(['three'])
  })

  it('do not block later signals when they cannot be sent', async () => {
    connector.hold(() => {
      throw new Error('no term')
    })
    connector.hold(bench.signal('two'))
    bench.last.succeed()
    await settle(1)
    expect(bench.sent).toEqual(['two'])
    expect(bench.events).toEqual(['unsent no term', 'up'])
  })
})

describe('two nodes that dial each other', () => {
  it('use the link of the dial that takes precedence', async () => {
    const connected = connector.connect()
    connector.dial.yield()
    await settle(1)
    expect(connector.dial).toMatchObject({ mayBeSeen: false, pending: true })
    const joined = connector.connect()
    connector.hold(bench.signal('held'))
    expect(bench.attempts).toHaveLength(1)
    const link = connector.adopt(bench.dialled())
    expect(await connected).toBe(link)
    expect(await joined).toBe(link)
    expect(bench.sent).toEqual(['held'])
    expect(bench.clock.pending).toBe(0)
  })

  it('do the same when the peer reports the collision', async () => {
    const connected = connector.connect()
    await bench.fail('ERR_CONNECT_SIMULTANEOUS')
    const link = connector.adopt(bench.dialled())
    expect(await connected).toBe(link)
    expect(bench.events).toEqual(['up'])
  })

  it('redial immediately when the winning dial fails, and do not yield again', async () => {
    connector.hold(bench.signal('held'))
    const connected = connector.connect()
    bench.isAccepting = true
    connector.dial.yield()
    expect(connector.pending).toBe(true)
    bench.isAccepting = false
    connector.dial.onPeerDialFailed()
    expect(bench.attempts).toHaveLength(2)
    bench.isAccepting = true
    connector.dial.yield()
    expect(bench.last.signal.aborted).toBe(false)
    bench.last.succeed()
    expect(await connected).toBe(connector.link)
    expect(bench.events).toEqual(['dismissed', 'up'])
    expect(bench.sent).toEqual(['held'])
  })

  it('redial when the winning dial never arrives, and then report the failure', async () => {
    const failed = expect(connector.connect()).rejects.toMatchObject({ code: 'ERR_CONNECT_SIMULTANEOUS' })
    await bench.fail('ERR_CONNECT_SIMULTANEOUS')
    bench.clock.advance(14_000)
    expect(bench.attempts).toHaveLength(2)
    await bench.fail('ERR_CONNECT_SIMULTANEOUS')
    await failed
    expect(bench.events).toEqual(['dismissed', 'failed ERR_CONNECT_SIMULTANEOUS 0', 'idle'])
  })

  it("use the peer's connection if it started first, unless it hangs", async () => {
    bench.isAccepting = true
    const connected = connector.connect()
    expect([connector.pending, bench.attempts.length]).toEqual([true, 0])
    const link = connector.adopt(bench.dialled())
    expect(await connected).toBe(link)
    link.close('connection_closed' as LinkDownReason)
    connector.want('connectTo')
    expect(bench.attempts).toHaveLength(0)
    bench.clock.advance(14_000)
    expect(bench.attempts).toHaveLength(1)
  })

  it('do not open a second link when the other dial completes', async () => {
    const connected = connector.connect()
    const link = connector.adopt(bench.dialled())
    expect(bench.last.signal.aborted).toBe(true)
    expect(await connected).toBe(link)
    expect(bench.events).toEqual(['up'])
  })
})

describe('a peer that reconnects', () => {
  it('replaces its link atomically', () => {
    connector.want('connectTo')
    const first = connector.adopt(bench.dialled(true))
    const second = connector.adopt(bench.dialled(false))
    expect([first.down, second.down]).toEqual([true, false])
    expect(connector.link).toBe(second)
    expect(connector.ours).toBe(false)
    expect(bench.events).toEqual(['up', 'down replaced', 'up'])
    expect(connector.retryIn).toBeUndefined()
  })
})

describe('close', () => {
  it('closes the link, aborts dials, cancels timers, and never dials again', async () => {
    connector.want('connectTo')
    await bench.fail('ERR_CONNECT_REFUSED')
    connector.close()
    expect(bench.clock.pending).toBe(0)
    const other = new ConnectorHarness()
    other.connector.want('connectTo')
    const connected = other.connector.connect()
    other.connector.close()
    await expect(connected).rejects.toMatchObject({ code: 'ERR_CONNECT_CLOSED' })
    expect(other.events).toEqual([])
    const up = new ConnectorHarness()
    up.connector.adopt(up.dialled())
    up.connector.close()
    expect(up.events.slice(0, 2)).toEqual(['up', 'down disconnect'])
    expect(up.clock.pending).toBe(0)
  })
})
