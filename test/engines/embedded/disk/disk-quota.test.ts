import { expect, it, vi } from 'vitest'
import { Conditions } from '../../../../src/base/conditions.ts'
import { DiskQuota } from '../../../../src/engines/embedded/disk/disk-quota.ts'
import { DISK_FAULT_QUOTA } from '../../../../src/engines/embedded/replication/log/growth.ts'
import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'
import type { EngineContext } from '../../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

function setUp(nodes: string[] = [], members = ['a']) {
  const [conditions, warn, sent] = [new Conditions(new FakeClock()), vi.fn(), [] as string[]]
  const context = { name: 'shop', host: { name: 'a', conditions }, logger: { warn }, options: {} }
  const isConnected = (node: string) => node === 'a' || nodes.includes(node)
  const voters = {
    names: new Set(members),
    isQuorum: () => 2 * members.filter(isConnected).length > members.length,
    quorumValue: (limitOf: (node: string) => number) => members.map(limitOf).sort((a, b) => b - a)[members.length >> 1],
  }
  const table = { storedBytes: 0 }
  const replica = { nodes, isConnected, voters, options: { durable: true }, table } as unknown as Replica
  const quota = new DiskQuota(context as unknown as EngineContext, replica, (_, notice) => sent.push(`${notice}`))

  const problems = () => conditions.list().map(({ kind }) => kind)
  const fill = (storedBytes: number) => {
    Object.assign(replica.table, { storedBytes })
    quota.measured(1000, '/data')
    return problems().join()
  }
  const notify = (peer: string, limit: number) => quota.noticeReceived(peer, Buffer.from(`${limit}`))
  return { quota, replica, warn, sent, problems, fill, notify }
}

it('a disk is low above 75% of its limit and until 70%, is full from 95%, and logs each episode once', () => {
  const { fill, warn } = setUp()
  const [low, full] = ['store-disk-low', 'store-disk-full']

  expect([750, 751, 949, 950, 949, 701, 700, 750].map(fill)).toEqual(['', low, low, full, low, low, '', ''])
  expect(warn).toHaveBeenCalledTimes(1)
  expect([1000, 0].map(fill)).toEqual([full, ''])
  expect(warn).toHaveBeenCalledTimes(2)
})

it.each([800, 1000])('closing a store with %i of 1,000 bytes ends its disk problem', (bytes) => {
  const { fill, problems, quota } = setUp()
  fill(bytes)
  expect(problems()).toHaveLength(1)
  quota.close()
  expect(problems()).toEqual([])
})

it('a limit is announced again once it has drifted by more than 5%', () => {
  const { quota, sent } = setUp(['b'])
  for (const limit of [1000, 1030, 1050, 1051, 1001, 1000, 0, 0]) quota.measured(limit, '/data')
  expect(sent).toEqual(['1000', '1051', '1000', '0'])
})

it('a voter that returns must announce its limit again', () => {
  const nodes = ['b']
  const { fill, notify, quota, replica } = setUp(nodes, ['a', 'b'])
  fill(0)
  notify('b', 500)
  expect(replica.quota.bytes).toBe(500)

  nodes.pop()
  quota.update()
  nodes.push('b')
  quota.update()
  expect(replica.quota.bytes).toBe(1000)
})

it('the quota is what a quorum has room for', () => {
  const { fill, notify, replica } = setUp(['b', 'c', 'other'], ['a', 'b', 'c'])
  fill(0)
  notify('other', 9000)
  notify('b', 3000)
  notify('c', 2000)
  expect(replica.quota).toMatchObject({ bytes: 2000, failedMember: undefined })

  notify('c', DISK_FAULT_QUOTA)
  expect(replica.quota).toMatchObject({ bytes: 1000, failedMember: 'c' })
})

it('a node with a directory announces nothing before it has measured, and ignores an invalid notice', () => {
  const { fill, notify, replica, sent } = setUp(['b'], ['b'])
  for (const limit of [2000, Number.NaN, -3]) notify('b', limit)
  expect(sent).toEqual([])
  fill(0)
  expect(replica.quota.bytes).toBe(2000)
})

it('a disk without any room is left to be reported as a failure', () => {
  const { fill, problems, quota } = setUp()
  fill(800)
  quota.measured(0, '/data')
  expect(problems()).toEqual([])
})
