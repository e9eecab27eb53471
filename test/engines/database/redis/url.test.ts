import { expect, it } from 'vitest'
import { type RedisStoreOptions, redis } from '../../../../src/engines/database/redis/index.ts'
import { readUrl } from '../../../../src/engines/database/redis/url.ts'

it.each([
  ['required', true],
  ['CERT_REQUIRED', true],
  ['optional', true],
  ['', true],
  ['none', false],
  ['CERT_NONE', false],
])('ssl_cert_reqs=%s in a Redis URL sets the certificate check to %s', async (value, rejectUnauthorized) => {
  const { tls } = await readUrl(`rediss://127.0.0.1?ssl_cert_reqs=${value}`, {}, expect.unreachable)
  expect(tls).toMatchObject({ rejectUnauthorized })
})

it.each<[string, RedisStoreOptions, RegExp]>([
  ['/staging', {}, /must be a number/],
  ['/1x', {}, /must be a number/],
  ['?db=staging', {}, /must be a number/],
  ['/1?db=2', {}, /two different databases/],
  ['/1', { client: { db: 2 } }, /two different databases/],
  [':1?port=2', {}, /two different ports/],
  ['?host=localhost', {}, /two different hosts/],
  ['?database=2', { prefix: 'a:' }, /\?database=/],
  ['?prefix=staging:', {}, /\?prefix=.*`prefix` option/],
  ['?namespace=staging', {}, /\?namespace=/],
  ['', { client: { keyPrefix: 'staging:' } }, /client\.keyPrefix/],
])('refuses a Redis URL that ends in "%s" with %o, because the data would go elsewhere', (rest, options, reason) => {
  expect(() => redis(`redis://:hunter2@127.0.0.1${rest}`, options)).toThrow(reason)
})

it.each([
  'secure=true',
  'sslmode=require',
  'ssl_cert_reqs=required',
  'ssl_ca_certs=ca.pem',
  'ssl=false&ssl_certfile=me.pem',
])('refuses a redis:// URL with ?%s, because the password would be sent in the clear', (query) => {
  expect(() => redis(`redis://:hunter2@127.0.0.1?${query}`)).toThrow('does not turn on TLS')
})

it.each<[string, RedisStoreOptions]>([
  ['?sslmode=disable', {}],
  ['?ssl=true&ssl_cert_reqs=required', {}],
  ['?ssl_cert_reqs=required', { client: { tls: {} } }],
  ['/', {}],
  ['/2?db=2', {}],
  ['?keyPrefix=app:', {}],
  ['?prefix=staging:', { prefix: 'tsunagi:' }],
])('accepts a Redis URL that ends in "%s" with %o', (rest, options) => {
  expect(redis(`redis://127.0.0.1${rest}`, options).name).toBe('redis')
})

it.each([
  ['secret@', {}, [undefined, 'secret']],
  [':secret@', {}, [undefined, 'secret']],
  ['shop:secret@', {}, ['shop', 'secret']],
  ['shop:@', {}, ['shop', undefined]],
  ['shop@', { password: 'secret' }, ['shop', 'secret']],
])('reads the login %s with %o', async (login, client, expected) => {
  const { username, password } = await readUrl(`redis://${login}127.0.0.1:1`, client, expect.unreachable)
  expect([username, password]).toEqual(expected)
})
