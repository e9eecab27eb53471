/**
 * @module-tag isolated
 * @module-tag slow
 */
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { ClientMonitor } from '../../../src/adapters/bullmq/clients.ts'
import type { ProbeResult } from '../../../src/base/port-probe.ts'
import { fakeNode } from './fake-node.ts'

vi.mock('../../../src/base/port-probe.ts', () => ({ probePort: async () => probeResult }))

const CLIENT = 'a@host 0 first'
const { signal } = new AbortController()

let probeResult: ProbeResult
beforeEach(() => {
  probeResult = 'unreachable'
})

describe('a client with active jobs', () => {
  function setUp(...clients: string[]) {
    const fake = fakeNode()
    const withJobs = new Set(['self@host 0 x', 'connected@host 0 x', ...clients])
    const exited: string[] = []
    fake.connected.add('connected@host')
    const monitor = new ClientMonitor(
      fake.node,
      () => withJobs,
      (client) => exited.push(client),
      signal,
    )
    return { ...fake, exited, monitor, withJobs }
  }

  it('has exited as soon as its port refuses a connection', async () => {
    probeResult = 'refused'
    const { advance, exited } = setUp(CLIENT)
    await advance(0)
    expect(exited).toEqual([CLIENT])
  })

  it('has two seconds to reconnect each time that it is unreachable, and is reported once', async () => {
    const { advance, connected, exited, monitor } = setUp(CLIENT)
    await advance(1999)
    connected.add('a@host')
    await advance(1)
    expect(exited).toEqual([])

    connected.delete('a@host')
    for (let i = 0; i < 2; i++) monitor.handleNodeDown('a@host')
    connected.delete('connected@host')
    await advance(2000)
    expect(exited).toEqual([CLIENT])
  })

  it('is only busy once its port has accepted a connection, until the port refuses one', async () => {
    probeResult = 'accepted'
    const { advance, exited } = setUp(CLIENT)
    probeResult = 'unreachable'
    for (let i = 0; i < 3; i++) await advance(20_000)
    expect(exited).toEqual([])
    probeResult = 'refused'
    await advance(20_000)
    expect(exited).toEqual([CLIENT])
  })

  it('is no longer probed when its jobs have ended', async () => {
    probeResult = 'accepted'
    const { advance, clock, withJobs } = setUp(CLIENT)
    withJobs.delete(CLIENT)
    await advance(20_000)
    expect(clock.pending).toBe(0)
  })

  it('has exited when another process uses its node name', () => {
    const { exited, monitor, withJobs } = setUp()
    withJobs.add(CLIENT)
    monitor.recordRequest(CLIENT)
    expect(exited).toEqual([])
    for (let i = 0; i < 2; i++) monitor.recordRequest('a@host 0 second')
    expect(exited).toEqual([CLIENT])
  })
})
