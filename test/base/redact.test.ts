import { describe, expect, test } from 'vitest'
import { redactUrl, redactUrlsIn } from '../../src/base/redact.ts'

describe('redactUrl', () => {
  test.each([
    ['postgres://shop:secret@db:5432/shop', 'postgres://***@db:5432/shop'],
    ['postgresql://shop:secret@a:1,b:2/shop?sslmode=require', 'postgresql://***@a:1,b:2/shop?sslmode=require'],
    ['redis://:secret@[::1]:6379/2', 'redis://***@[::1]:6379/2'],
    ['nats://secret@nats.internal', 'nats://***@nats.internal'],
    ['postgres://shop:se@c/r#e?t ,x@db/shop', 'postgres://***@db/shop'],
    ['postgres://db/shop?user=shop&password=se@cret&port=1', 'postgres://db/shop?user=shop&password=***&port=1'],
    ['postgres://shop:secret@db?sslPassword=secret', 'postgres://***@db?sslPassword=***'],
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
