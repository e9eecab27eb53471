/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'

/** Loads the module as on a Mac that has the default host name. */
async function onMac(mac: string) {
  vi.resetModules()
  vi.spyOn(process, 'platform', 'get').mockReturnValue('darwin')
  vi.doMock('node:fs', () => ({ readFileSync: () => undefined }))
  vi.doMock('node:os', () => ({
    hostname: () => 'Mac-mini.local',
    networkInterfaces: () => ({ en0: [{ address: '127.0.0.1', family: 'IPv4', mac }] }),
  }))
  return await import('../../src/base/os-process.ts')
}

it('does not judge the processes of another machine that has the same host name', async () => {
  const identity = (await onMac('02:00:00:00:00:01')).processIdentity()
  expect((await onMac('02:00:00:00:00:02')).processState(identity)).toBeUndefined()
  expect((await onMac('02:00:00:00:00:01')).processState(identity)).toBe('running')
})
