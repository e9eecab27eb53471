import { expect, it } from 'vitest'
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
