import { expect, it } from 'vitest'
import { ReadIndex } from '../../../src/engines/embedded/read-index.ts'
import { type Driver, only } from './replication/driver.ts'
import { append, appended, at, entries, hello, put } from './replication/peer-messages.ts'
import { startLeader, startVoter } from './replication/raft/driven-voter.ts'

function setUp(a: Driver) {
  const events: string[] = []
  const index = new ReadIndex(a.replica, (to, message) => {
    if ('id' in message) events.push(`${message.id} to ${to}`)
  })

  const read = (name: string, signal = new AbortController().signal) =>
    index.add(signal, {
      resolve: () => void events.push(`${name} done`),
      reject: () => void events.push(`${name} failed`),
    })
  const reply = (from: string, id: number, version: string) =>
    index.receive(from, { kind: 'read-index-reply', id, index: at(version) }, a.now)
  const advance = (): string[] => {
    index.advance()
    return events.splice(0)
  }
  const advanceAt = (now: number): string[] => {
    a.tick(now - a.now)
    return advance()
  }
  return { a, index, read, reply, advance, advanceAt }
}

/** `a` follows `b`, and has applied `1b:3`. */
function setUpFollower() {
  const a = startVoter()
  a.receive('b', append('1b', '1b:3', { commitIndex: 3 }))
  return setUp(a)
}

/** `a` leads. A read needs the answer of `c` to a heartbeat that was sent after the read began. */
function setUpLoader() {
  const scene = setUp(startLeader())
  const { a, advance, index } = scene
  let sentAt = 0
  const note = (sent: ReturnType<Driver['flush']>): void => {
    sentAt = only('append', sent).at(-1)?.sentAt ?? sentAt
  }
  const ask = (peer: string, ...ids: number[]): void => {
    for (const id of ids) index.receive(peer, { kind: 'read-index', id }, a.now)
    expect(advance()).toEqual([])
  }
  const sendHeartbeat = (): void => note(a.flush())
  /** Answers the last heartbeat, which makes the loader send the next one if a read needs it. */
  const confirm = (): string[] => {
    note(a.receive('c', appended(4, sentAt)))
    return advance()
  }
  return { ...scene, ask, sendHeartbeat, confirm }
}

it('a reply answers only the reads up to its own, which end once its entry is applied', () => {
  const { a, index, read, reply, advance, advanceAt } = setUpFollower()
  for (const name of ['first', 'second', 'third']) read(name)
  advance()
  reply('b', 2, '1b:4')
  expect(advance()).toEqual([])
  a.receive('b', append('1b', '1b:3', { entries: entries('1b:4'), commitIndex: 4 }))
  expect(advance()).toEqual(['first done', 'second done'])

  index.close(new Error('closed'))
  expect(advanceAt(4000)).toEqual(['third failed'])
})

it("a read asks once per heartbeat until it is aborted, and ignores a previous loader's replies", () => {
  const { a, read, reply, advance, advanceAt } = setUpFollower()
  const caller = new AbortController()
  read('read', caller.signal)
  expect([0, 999, 1000, 1999].map(advanceAt)).toEqual([['1 to b'], [], ['1 to b'], []])

  reply('b', 1, '1b:3')
  a.receive('c', append('2c', '1b:3', { commitIndex: 3 }))
  expect(advance()).toEqual(['1 to c'])
  reply('b', 1, '1b:3')
  expect(advance()).toEqual([])
  caller.abort()
  expect(advanceAt(4000)).toEqual([])
})

it('a loader answers a steady stream of requests, and drops them when their follower restarts', () => {
  const { a, ask, sendHeartbeat, confirm, advance } = setUpLoader()
  ask('b', 1)
  sendHeartbeat()
  ask('b', 2, 3)
  expect([confirm(), advance()]).toEqual([['1 to b'], []])
  ask('b', 4)
  expect([confirm(), confirm(), advance()]).toEqual([['3 to b'], ['4 to b'], []])

  ask('b', 5)
  sendHeartbeat()
  a.receive('b', hello('b', { client: 'b#2' }))
  expect(confirm()).toEqual([])
})

it('a read asks nobody until a loader is known', () => {
  const { a, read, advance } = setUp(startVoter())
  read('read')
  expect(advance()).toEqual([])
  a.receive('b', append('1b', '1b:3'))
  expect(advance()).toEqual(['1 to b'])
})

it("a read asks nobody until this node's earlier writes are sent", () => {
  const { a, read, advance } = setUpFollower()
  a.replica.requests.submit(1, put('key'), { durability: 'majority' })
  read('read')
  expect(advance()).toEqual([])
  a.flush()
  expect(advance()).toEqual(['1 to b'])
})

it("a loader's own read waits for its confirmation without a message, and asks the next loader after a failover", () => {
  const { a, read, advance, sendHeartbeat, confirm } = setUpLoader()
  read('first')
  expect(advance()).toEqual([])
  sendHeartbeat()
  read('second')
  expect(confirm()).toEqual(['first done'])

  a.receive('c', append('3c', '2a:4', { termStart: 5 }))
  expect(advance()).toEqual(['2 to c'])
})

it('a loader ignores strangers and repeated requests, and does not hide an old request behind an unconfirmed one', () => {
  const { ask, sendHeartbeat, confirm } = setUpLoader()
  ask('stranger', 1)
  ask('b', 1)
  sendHeartbeat()
  ask('b', 3, 2)
  expect([confirm(), confirm()]).toEqual([['1 to b'], ['3 to b']])
})
