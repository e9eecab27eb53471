/**
 * @module-tag isolated
 * @module-tag slow
 */
import { lookup } from 'node:dns/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { EpmdListener } from '../../../src/erlang/epmd/listener.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { describeWithSecondLoopback } from '../../support/system.ts'

vi.mock('node:dns/promises', () => ({ lookup: vi.fn() }))
vi.mock('node:os', async (original) => ({ ...(await original<object>()), networkInterfaces: () => ({}) }))

describeWithSecondLoopback(() => {
  it("opens a node's address a second after it has registered, if the address was missing then", async () => {
    const clock = new FakeClock()
    const ignore = () => {}
    const options = { port: 0, address: [], clock, logger: silentLogger, onConnection: ignore, onChange: ignore }
    const listener = new EpmdListener(options)
    onTestFinished(() => listener.close())
    vi.mocked(lookup)
      .mockResolvedValueOnce([] as never)
      .mockResolvedValue([{ address: '127.0.0.2', family: 4 }] as never)
    await listener.open()
    await listener.setScope('shop', { host: 'shop.invalid' })
    expect(listener.addresses).not.toContain('127.0.0.2')

    clock.advance(1000)

    await expect.poll(() => listener.addresses).toContain('127.0.0.2')
  })

  it('keeps an address while a node needs it, reports only changes, and keeps no timer after it has closed', async () => {
    const [clock, onChange] = [new FakeClock(), vi.fn()]
    const listener = new EpmdListener({
      port: 0,
      address: [],
      clock,
      logger: silentLogger,
      onConnection() {},
      onChange,
    })
    onTestFinished(() => listener.close())
    vi.mocked(lookup).mockResolvedValue([{ address: '127.0.0.2', family: 4 }] as never)
    await listener.open()
    for (const name of ['shop', 'blog']) await listener.setScope(name, { host: 'both.invalid' })
    const isOpenWithout = async (name: string): Promise<boolean> => {
      listener.deleteScope(name)
      await listener.setScope('local', 'loopback')
      return listener.addresses.includes('127.0.0.2')
    }

    expect([await isOpenWithout('shop'), await isOpenWithout('blog')]).toEqual([true, false])
    expect([onChange.mock.calls.length, clock.pending]).toEqual([2, 1])
    const late = listener.setScope('shop', { host: 'both.invalid' })
    await Promise.all([listener.close(), late])
    expect([listener.addresses, onChange.mock.calls.length, clock.pending]).toEqual([[], 2, 0])
  })
})
