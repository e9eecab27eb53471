import { inspect } from 'node:util'
import { describe, expect, test } from 'vitest'
import { OptionError } from '../../src/base/errors.ts'
import { isAmbiguousUrl, redactUrl, redactUrlsIn } from '../../src/base/redact.ts'
import { environmentOptions } from '../../src/config/environment.ts'
import { runHere } from '../cli/support.ts'

describe('redactUrl', () => {
  test.each([
    ['postgres://shop:secret@db:5432/shop', 'postgres://***@db:5432/shop'],
    ['postgresql://shop:secret@a:1,b:2/shop?sslmode=require', 'postgresql://***@a:1,b:2/shop?sslmode=require'],
    ['redis://:secret@[::1]:6379/2', 'redis://***@[::1]:6379/2'],
    ['nats://secret@nats.internal', 'nats://***@nats.internal'],
    ['postgres://shop:se@c/r#e?t ,x@db/shop', 'postgres://***@db/shop'],
    ['postgres://db/shop?user=shop&password=se@cret&port=1', 'postgres://db/shop?user=shop&password=***&port=1'],
    ['postgres://shop:secret@db?sslPassword=secret', 'postgres://***@db?sslPassword=***'],
    ['postgres://shop:se&key=cret@db/shop', 'postgres://***'],
    ['nats://se&key=cret@nats.internal', 'nats://***'],
    ['"postgres://shop:secret@db"', '"postgres://***@db"'],
  ])('masks the credentials in %s', (url, redacted) => {
    expect(redactUrl(url)).toBe(redacted)
  })

  test.each(['redis://cache:6379', 'file:///var/lib/shop', 'api@10.0.0.1', ''])('leaves %j unchanged', (text) => {
    expect(redactUrl(text)).toBe(text)
  })
})

test('redactUrlsIn masks every URL in a message, and leaves node names alone', () => {
  expect(redactUrlsIn('a@host uses redis://:one@cache, but b@host uses postgres://u:two@db/shop')).toBe(
    'a@host uses redis://***@cache, but b@host uses postgres://***@db/shop',
  )
})

test.each([
  ["unknown command 'postgres://u:correct horse battery@db'", "unknown command 'postgres://***@db'"],
  ['redis://cache:6379 is unreachable from a@host', 'redis://cache:6379 is unreachable from a@host'],
  ['redis://cache: a@host has left', 'redis://cache: a@host has left'],
])('redactUrlsIn tells a space in a password from the end of a URL in %s', (text, redacted) => {
  expect(redactUrlsIn(text)).toBe(redacted)
})

test.each([
  ['postgres://shop:se@cret@db/shop', false],
  ['postgres://db/shop?user=shop@server&application_name=a@host', false],
  ['postgres://shop:12/34@db/shop', true],
  ['redis://:se@cr?e=t@cache', true],
  ['se#cret@nats.internal', true],
])('%s is an ambiguous URL: %s', (url, isAmbiguous) => {
  expect(isAmbiguousUrl(url)).toBe(isAmbiguous)
})

describe('a URL in the wrong place is shown without its password', () => {
  // The password is long enough to be cut off before the `@` that identifies it.
  const url = `postgres://shop:hunter2${'x'.repeat(60)}@127.0.0.1:1/shop`

  test('as an option', () => {
    expect(inspect(new OptionError('engine', url, 'an engine'))).not.toContain('hunter2')
  })

  test('as an environment variable', () => {
    expect(() => environmentOptions({ TSUNAGI_LISTEN: url })).toThrow(/postgres:\/\/\*\*\*@/)
  })

  test.each([[url], ['ping', url], ['store', url], ['start', '--listen', url]])('as an argument', async (...args) => {
    const { code, text } = await runHere(args)
    expect([code, text]).toEqual([2, expect.not.stringContaining('hunter2')])
  })
})
