import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { describe, expect, it, vi } from 'vitest'
import { Backoff } from '../../src/base/backoff.ts'
import { systemClock } from '../../src/base/clock.ts'
import { defaultLimits } from '../../src/base/limits.ts'
import { silentLogger, stderrLogger } from '../../src/base/logger.ts'
import { checkNodeName, inDialOrder, isLongHost, isLoopbackHost, splitNodeName } from '../../src/base/node-name.ts'

describe('backoff', () => {
  it('picks random delays below a ceiling that doubles up to its maximum, and can be reset', () => {
    const top = new Backoff({ random: () => 0.999999 })
    const ceilings = Array.from({ length: 7 }, () => top.next())
    expect(ceilings).toEqual([500, 1000, 2000, 4000, 5000, 5000, 5000])
    top.reset()
    expect(top.next()).toBe(500)
    expect(new Backoff({ random: () => 0 }).next()).toBe(0)
    expect(new Backoff({ min: 10, max: 20, random: () => 0.5 }).next()).toBe(5)
  })

  it('stays at its maximum after any number of attempts', () => {
    const backoff = new Backoff({ random: () => 1 })
    for (let i = 0; i < 5000; i++) expect(backoff.next()).toBeLessThanOrEqual(5000)
  })
})

describe('the system clock', () => {
  it('advances, and runs timers that can be canceled', async () => {
    const before = systemClock.now()
    const never = vi.fn()
    systemClock.after(1, never).cancel()
    await new Promise<void>((resolve) => systemClock.after(2, resolve, { keepAlive: true }))
    expect(systemClock.now()).toBeGreaterThan(before)
    expect(never).not.toHaveBeenCalled()
  })

  it('lets data that arrived in time be read before a timer fires, even if the process was busy', async () => {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const client = connect((server.address() as AddressInfo).port, '127.0.0.1')
    const [peer] = (await once(server, 'connection')) as [Socket]
    const order: string[] = []
    client.on('data', () => order.push('answer'))
    await new Promise(setImmediate)
    peer.write('answer')
    const over = new Promise<void>((resolve) => systemClock.after(1, resolve, { keepAlive: true }))
    const begun = performance.now()
    while (performance.now() < begun + 20);
    await over.then(() => order.push('timeout'))
    expect(order).toEqual(['answer', 'timeout'])
    client.destroy()
    server.close()
  })

  it('clamps durations that are too long for a timer', () => {
    const never = vi.fn()
    const timers = [2 ** 40, Number.POSITIVE_INFINITY].map((ms) => systemClock.after(ms, never))
    for (const timer of timers) timer.cancel()
    expect(never).not.toHaveBeenCalled()
  })
})

describe('node names', () => {
  it.each([
    ['a@host', 'a', 'host'],
    ['a.b-c@127.0.0.1', 'a.b-c', '127.0.0.1'],
    ['ü@fd00::2', 'ü', 'fd00::2'],
    [`${'🌊'.repeat(250)}@host`, '🌊'.repeat(250), 'host'],
  ])('%s has two parts', (full, alive, host) => {
    expect(splitNodeName(full)).toEqual({ full, alive, host })
    expect(checkNodeName(full, 'name')).toEqual({ full, alive, host })
  })

  it.each([
    '',
    '@',
    'a',
    '@host',
    'a@',
    'a@b@c',
    'a b@c',
    'a\0@c',
    'a/b@c',
    'a\n@c',
    'a@\x1b[2J',
    'a@\ud800',
    `${'x'.repeat(251)}@host`,
  ])('%j is not a node name', (text) => {
    expect(splitNodeName(text)).toBeUndefined()
    expect(() => checkNodeName(text, 'peer')).toThrow(expect.objectContaining({ option: 'peer', value: text }))
  })

  it("are dialed in ring order, starting after each node's own name", () => {
    const nodes = ['c@h', 'a@h', 'd@h', 'b@h'].map((name) => ({ name }))
    const order = (self: string) =>
      inDialOrder(self, nodes)
        .map(({ name }) => name[0])
        .join('')
    expect(['a@h', 'b@h', 'bb@h', 'd@h', '0@h'].map(order)).toEqual(['bcda', 'cdab', 'cdab', 'abcd', 'abcd'])
  })

  it('distinguish long hosts from short ones, and loopback from others', () => {
    expect(['a.b', '127.0.0.1', '::1', 'localhost', 'a'].map(isLongHost)).toEqual([true, true, true, false, false])
    const loopback = ['localhost', '127.0.0.1', '127.9.9.9', '::1', '::ffff:127.0.0.1']
    expect(loopback.map(isLoopbackHost)).toEqual(loopback.map(() => true))
    const others = ['10.0.0.1', '128.0.0.1', '127.evil.example', 'localhost.example', '::', '::2', '']
    expect(others.map(isLoopbackHost)).toEqual(others.map(() => false))
  })
})

describe('loggers', () => {
  it('are silent, or print warnings and errors to stderr', () => {
    const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    try {
      for (const level of ['debug', 'info', 'warn', 'error'] as const) {
        silentLogger[level]({}, level)
        stderrLogger[level]({ secret: 1 }, level)
      }
      expect(write.mock.calls.map(([text]) => text)).toEqual(['tsunagi: warn\n', 'tsunagi: error\n'])
    } finally {
      write.mockRestore()
    }
  })

  const bug = Object.assign(new TypeError('no id'), { stack: 'TypeError: no id\n    at app.js:1' })
  const outage = Object.assign(new Error('refused'), { syscall: 'connect' })
  it.each<['warn' | 'error', string, unknown, string]>([
    ['error', 'it threw', bug, 'it threw: TypeError: no id\n      at app.js:1'],
    ['warn', 'it failed: no id', bug, 'it failed: no id\n      at app.js:1'],
    ['error', `it threw: ${bug.stack}`, bug, 'it threw: TypeError: no id\n      at app.js:1'],
    ['error', 'it threw', 'a string', 'it threw: a string'],
    ['warn', 'cannot connect', outage, 'cannot connect'],
  ])('print the message and stack of an error once, except for outages: %s %j', (level, message, err, expected) => {
    const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    try {
      stderrLogger[level]({ err }, message)
      expect(write.mock.calls).toEqual([[`tsunagi: ${expected}\n`]])
    } finally {
      write.mockRestore()
    }
  })
})

describe('limits', () => {
  it('have positive defaults that cannot be changed', () => {
    expect(Object.isFrozen(defaultLimits)).toBe(true)
    for (const value of Object.values(defaultLimits)) expect(value).toBeGreaterThan(0)
  })
})
