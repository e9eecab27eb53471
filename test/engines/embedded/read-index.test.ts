import { expect, it } from 'vitest'
import { ReadIndex } from '../../../src/engines/embedded/read-index.ts'
import type { Replica } from '../../../src/engines/embedded/replication/raft/replica.ts'
import { Version } from '../../../src/store/engine/version.ts'

const version = (sequence: number) => new Version(1, 'a', sequence)

function setUp() {
  const events: string[] = []
  const replica = {
    now: 0,
    leader: 'a' as string | undefined,
    options: { self: 'self', heartbeat: 1000 },
    requests: { hasSent: (): boolean => true },
    table: { lastApplied: version(5) },
    peers: new Map([['follower', { client: 'follower#1' }]]),
    election: {},
    owners: { contacted() {} },
    confirmedId: 0,
    readIndexFor: (_: string, { id }: { id: number }): Version | undefined =>
      id <= replica.confirmedId ? version(5) : undefined,
  }
  const index = new ReadIndex(replica as unknown as Replica, (to, message) => {
    if ('id' in message) events.push(`${message.id} to ${to}`)
  })

  const read = (name: string, signal = new AbortController().signal) =>
    index.add(signal, {
      resolve: () => void events.push(`${name} done`),
      reject: () => void events.push(`${name} failed`),
    })
  const reply = (from: string, id: number, sequence: number) =>
    index.receive(from, { kind: 'read-index-reply', id, index: version(sequence) }, 0)
  const advance = (change: Partial<typeof replica> = {}): string[] => {
    Object.assign(replica, change)
    index.advance()
    return events.splice(0)
  }
  return { index, read, reply, advance }
}

it('a reply answers only the reads up to its own, which end once its entry is applied', () => {
  const { index, read, reply, advance } = setUp()
  for (const name of ['first', 'second', 'third']) read(name)
  advance()
  reply('a', 2, 6)
  expect([advance(), advance({ table: { lastApplied: version(6) } })]).toEqual([[], ['first done', 'second done']])

  index.close(new Error('closed'))
  expect(advance({ now: 5000 })).toEqual(['third failed'])
})

it("a read asks once per heartbeat until it is aborted, and ignores a previous loader's replies", () => {
  const { read, reply, advance } = setUp()
  const caller = new AbortController()
  read('read', caller.signal)
  expect([0, 999, 1000, 1999].map((now) => advance({ now }))).toEqual([['1 to a'], [], ['1 to a'], []])

  reply('a', 1, 5)
  expect(advance({ leader: 'b' })).toEqual(['1 to b'])
  reply('a', 1, 5)
  expect(advance()).toEqual([])
  caller.abort()
  expect(advance({ now: 5000 })).toEqual([])
})

it('a loader answers a steady stream of requests, and drops them when their follower restarts', () => {
  const { index, advance } = setUp()
  const ask = (...ids: number[]): void => {
    for (const id of ids) index.receive('follower', { kind: 'read-index', id }, 0)
  }

  ask(1, 2, 3)
  expect([advance({ confirmedId: 1 }), advance()]).toEqual([['1 to follower'], []])
  ask(4)
  expect([advance({ confirmedId: 3 }), advance({ confirmedId: 4 }), advance()]).toEqual([
    ['3 to follower'],
    ['4 to follower'],
    [],
  ])
  ask(5)
  expect(advance({ confirmedId: 5, peers: new Map([['follower', { client: 'follower#2' }]]) })).toEqual([])
})

it.each([
  ['a loader is known', { leader: undefined }],
  ["this node's earlier writes are sent", { requests: { hasSent: () => false } }],
])('a read asks nobody until %s', (_, obstacle) => {
  const { read, advance } = setUp()
  read('read')
  expect(advance(obstacle)).toEqual([])
  expect(advance({ leader: 'a', requests: { hasSent: () => true } })).toEqual(['1 to a'])
})

it("a loader's own read waits for its confirmation without a message, and asks the next loader after a failover", () => {
  const { read, advance } = setUp()
  read('first')
  read('second')
  expect([advance({ leader: 'self' }), advance({ confirmedId: 1 })]).toEqual([[], ['first done']])
  expect(advance({ leader: 'a' })).toEqual(['2 to a'])
})

it('a loader ignores strangers and repeated requests, and does not hide an old request behind an unconfirmed one', () => {
  const { index, advance } = setUp()
  index.receive('stranger', { kind: 'read-index', id: 1 }, 0)
  for (const id of [1, 3, 2]) index.receive('follower', { kind: 'read-index', id }, 0)
  expect([0, 1, 3].map((confirmedId) => advance({ confirmedId }))).toEqual([[], ['1 to follower'], ['3 to follower']])
})
