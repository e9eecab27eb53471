import { expect, it } from 'vitest'
import { isReservedChallenge, plaintextRefusal, reservedChallenge } from '../../../src/erlang/link/plaintext.ts'

/** The policies that allow a plain link with this address. Nothing is dialed. */
const allowing = (remoteAddress: string | undefined, localAddress = '192.0.2.1') =>
  (['never', 'private', 'always'] as const).filter(
    (policy) => plaintextRefusal(policy, { remoteAddress, localAddress }, 'b@host') === undefined,
  )

it.each([
  '127.0.0.2',
  '::1',
  '10.1.2.3',
  '172.31.0.1',
  '192.168.0.1',
  '100.127.0.1',
  '169.254.1.1',
  'fd00::1',
  'fe80::1',
])('a plain link with %s is allowed by default', (address) => expect(allowing(address)).toEqual(['private', 'always']))

it.each(['198.51.100.1', '172.32.0.1', '100.128.0.1', '2001:db8::1', undefined])(
  "a plain link with %s needs 'always'",
  (address) => expect(allowing(address)).toEqual(['always']),
)

it("a plain link with this machine's own public address is allowed by default", () => {
  expect(allowing('198.51.100.1', '198.51.100.1')).toEqual(['private', 'always'])
})

it('reserved challenges vary, and fit in 32 bits', () => {
  const challenges = Array.from({ length: 1000 }, reservedChallenge)
  expect(challenges.filter((it) => !isReservedChallenge(it) || it >= 2 ** 32)).toEqual([])
  expect(new Set(challenges).size).toBeGreaterThan(990)
})
