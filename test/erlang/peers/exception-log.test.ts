import { expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { ExceptionLog } from '../../../src/erlang/peers/exception-log.ts'
import type { TypeRegistry } from '../../../src/erlang/term/type-registry.ts'
import { atom, ErlangError } from '../../../src/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const lines: string[] = []
  const logger = createLogger((level, _data, message) => lines.push(`${level} ${message}`))
  const types = { knowsError: () => false } as unknown as TypeRegistry
  return { clock, lines, log: new ExceptionLog({ clock, logger, types }) }
}

it('logs the message and stack of every error, even behind a more frequent one from the same method', () => {
  const { lines, log } = setUp()
  for (let i = 0; i < 100; i++) log.report('shop.pay', new Error(`card ${i} declined`))
  log.report('shop.pay', new Error('ledger is corrupt'))
  log.report('shop.pay', new ErlangError(atom('not_found')))
  log.report('shop.pay', AbortSignal.abort().reason)

  expect(lines).toEqual([
    expect.stringMatching(/^warn shop\.pay threw .*card 0 declined\n.*exception-log\.test\.ts/),
    expect.stringMatching(/^warn shop\.pay threw .*ledger is corrupt\n.*exception-log\.test\.ts/),
  ])
})

it('limits the entries when many methods fail, and still gets to each of them, and to a bug at once', () => {
  const { clock, lines, log } = setUp()
  const error = new Error('down')
  const failAll = () => {
    for (let i = 0; i < 50; i++) log.report(`module${i}.run`, error)
  }
  failAll()
  log.report('shop.pay', new TypeError('oops'))
  expect(lines).toHaveLength(21)
  expect(lines.at(-1)).toMatch(/^error shop\.pay/)

  for (let second = 0; second < 600; second += 10) {
    clock.advance(10_000)
    failAll()
  }
  expect(new Set(lines.map((line) => line.split(' ')[1])).size).toBe(51)
})

it('repeats a recurring error at doubling intervals with a count, and starts over after a quiet interval', () => {
  const { clock, lines, log } = setUp()
  const error = new TypeError('oops')
  const logged: string[] = []
  for (const seconds of [0, 59, 1, 119, 1, 239, 1, 480, 60]) {
    clock.advance(seconds * 1000)
    log.report('shop.pay', error)
    const [line] = lines.splice(0)
    logged.push(line === undefined ? '-' : (/and (\d+) more/.exec(line)?.[1] ?? '0'))
  }
  expect(logged.join(' ')).toBe('0 - 1 - 1 - 1 0 0')

  log.report('shop.pay', new Error('declined'))
  expect(log.countUnexpected('shop.pay')).toBe(9)
})
