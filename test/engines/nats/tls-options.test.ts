import { expect, it } from 'vitest'
import { withCheckedTls } from '../../../src/engines/nats/tls.ts'

const BLOCK = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----'

it.each([
  ['intact', `${BLOCK}\n${BLOCK}`],
  ['joined', BLOCK + BLOCK],
])('a reconnect sees a renewed CA if the first one was %s', async (_, first) => {
  let ca = first
  const { tls } = await withCheckedTls({
    tls: {
      get ca() {
        return ca
      },
    },
  })
  expect(tls).toHaveProperty('ca', `${BLOCK}\n${BLOCK}`)
  ca = BLOCK
  expect(tls).toHaveProperty('ca', BLOCK)
})
