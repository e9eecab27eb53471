import { expect, it } from 'vitest'
import { HOSTS_SCOPE, REDIRECTED } from '../../../src/actors/protocol/wire.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { Log } from '../hosts.ts'
import { startLoneHost } from '../lone-host.ts'
import { startObservedHost } from '../observed-host.ts'

it('a host that has left refuses a redirected call without looking for a stale claim', async () => {
  const { call, host, traffic } = startLoneHost()
  const redirect = (address: string) => call(undefined, { address, flags: REDIRECTED })
  host.departure.advance('withdraw')
  expect(await redirect('Room:draining')).toBe('unavailable')

  host.close()
  expect([await redirect('Room:left'), traffic.reads]).toEqual(['unavailable', ['actor:Room:draining']])
})

it('the last host leaves cleanly after its process group scope has closed', async () => {
  const errors: string[] = []
  const logger = createLogger((level, _data, message) => ['warn', 'error'].includes(level) && errors.push(message))
  const { node, passUntil } = await startObservedHost({ Log }, {}, { logger })
  await passUntil(node.actor<Log>('Log', 'a').add(1))
  node.pg(HOSTS_SCOPE).close()

  await passUntil(node.leave())
  expect(errors).toEqual([])
})
