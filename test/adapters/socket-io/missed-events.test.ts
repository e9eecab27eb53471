import { describe, expect, it } from 'vitest'
import { catchUp, resume, type SuspendedSession } from '../../../src/adapters/socket-io/missed-events.ts'
import { RecoveryBudget, RecoveryLog, type SocketEffect } from '../../../src/adapters/socket-io/recovery-log.ts'
import { SocketHistories } from '../../../src/adapters/socket-io/socket-histories.ts'

const PEER = 'bbbbbbbb'
const INITIAL_OFFSET = 'from the previous connection'

/** A server with one client, which connects after one event. */
function connect() {
  const log = new RecoveryLog('aaaaaaaa', 60_000, new RecoveryBudget())
  const histories = new SocketHistories(log)
  const acks = new Map<number, () => void>()
  const socket = { id: 'sid', pid: 'pid', acks } as never
  /** Logs another server's message, and returns the offset after it. */
  const append = (name: string, effect: Partial<SocketEffect> = {}): string => {
    log.append({ kind: 'event', args: [name], rooms: [], except: [], ...effect }, PEER, log.last(PEER) + 1)
    return log.offset
  }
  const send = (name: string, effect?: Partial<SocketEffect>, repeatableBy: 'all' | 'none' = 'all'): string => {
    const previous = log.offset
    const offset = append(name, effect)
    histories.sent('sid', repeatableBy, previous)
    return offset
  }
  const suspend = (...rooms: string[]) =>
    histories.suspend({ sid: 'sid', pid: 'pid', rooms, data: {} }) as SuspendedSession
  const missed = (suspended: SuspendedSession, offset: string) => resume(log, suspended, offset)?.missed.join()

  append('before')
  histories.open(socket, INITIAL_OFFSET)
  return { acks, append, histories, log, missed, send, socket, suspend }
}

describe('a client that resumes', () => {
  it('gets the events that were lost in transit, and then those of its absence', () => {
    const { append, missed, send, suspend } = connect()
    const offsets = [INITIAL_OFFSET, send('a'), send('b')]
    append('', { kind: 'join', rooms: ['elsewhere'] })
    append('', { kind: 'leave' })
    const suspended = suspend()
    append('c')
    expect(offsets.map((offset) => missed(suspended, offset))).toEqual(['a,b,c', 'b,c', 'c'])
  })

  it('is refused if its offset is from an earlier or a later connection', () => {
    const { append, missed, send, suspend } = connect()
    send('a')
    const suspended = suspend()
    const later = append('b')
    for (const offset of ['~aaaaaaaa:0', '~cccccccc:2', later]) expect(missed(suspended, offset)).toBeUndefined()
  })

  it('is refused if it has lost an event that no server can repeat', () => {
    const { missed, send, suspend } = connect()
    const offsets = [send('a'), send('b', {}, 'none')]
    expect(offsets.map((offset) => missed(suspend(), offset))).toEqual([undefined, ''])
  })

  it('is refused until it has answered the latest request for an acknowledgment', () => {
    const { acks, append, histories, missed, send, socket, suspend } = connect()
    const offset = send('a')
    const answered: number[] = []
    for (const id of [1, 2]) {
      append('request', { kind: 'unrepeatable' })
      acks.set(id, () => answered.push(id))
      histories.asked(socket)(id)
    }
    const results = [1, 2].map((id) => {
      acks.get(id)?.()
      return missed(suspend(), offset)
    })
    expect(results).toEqual([undefined, ''])
    expect(answered).toEqual([1, 2])
  })

  it('gets lost events for the rooms that it had at the time', () => {
    const { append, histories, missed, send, suspend } = connect()
    send('before leaving', { rooms: ['old'] })
    append('before joining', { rooms: ['new'] })
    histories.roomChanged('sid', 'old', false)
    histories.roomChanged('sid', 'new', true)
    append('after leaving', { rooms: ['old'] })
    send('after joining', { rooms: ['new'] })
    expect(missed(suspend('new'), INITIAL_OFFSET)).toBe('before leaving,after joining')
  })

  it('is refused if the history of its lost events is incomplete', () => {
    const { missed, send, suspend } = connect()
    const offsets = [INITIAL_OFFSET, send('a')]
    send('b')
    const suspended = { ...suspend(), forgotten: 2 }
    expect(offsets.map((offset) => missed(suspended, offset))).toEqual([undefined, 'b'])
  })

  it('is refused by a server that has not received its lost events yet', () => {
    const { send, suspend } = connect()
    const offset = send('a')
    send('b')
    const successor = new RecoveryLog('cccccccc', 60_000, new RecoveryBudget())
    const results = ['before', 'a', 'b'].map((name, i) => {
      successor.append({ kind: 'event', args: [name], rooms: [], except: [] }, PEER, i + 1)
      return resume(successor, suspend(), offset)?.missed.join()
    })
    expect(results).toEqual([undefined, undefined, 'b'])
  })

  it('does not need the expired part of the log during which it was idle', () => {
    const { append, histories, log, missed, send, suspend } = connect()
    const offset = send('a')
    append('for others', { rooms: ['elsewhere'] })
    for (let i = 0; i < 3; i++) log.shrink()
    expect(missed(suspend(), offset)).toBe('')
    histories.startPeriod()
    for (let i = 0; i < 10; i++) send('b')
    expect(missed(suspend(), offset)).toBe(new Array(10).fill('b').join())
  })

  it('has no session if the server lost a message while it was connected', () => {
    const { log, suspend } = connect()
    log.isStarting = false
    log.compare(PEER, new Map([[PEER, 2]]))
    expect(suspend()).toBeUndefined()
  })
})

describe('a session that catches up', () => {
  const session = { sid: 'sid', pid: 'pid', rooms: ['old'], data: {} }

  it('joins and leaves rooms in the order of the log', () => {
    const { append, log } = connect()
    append('too early', { rooms: ['new'] })
    append('new', { kind: 'join' })
    append('excluded', { except: ['old'] })
    append('old', { kind: 'leave' })
    append('too late', { rooms: ['old'] })
    append('in time', { rooms: ['old', 'new'] })
    expect(catchUp(log, session, new Map([[PEER, 1]]).set('~cccccccc', 4))).toEqual({
      session: { ...session, rooms: ['new'] },
      missed: [['in time']],
      offset: `${PEER}:7`,
    })
  })

  it('fails on an unrepeatable message that addresses it', () => {
    const { append, log } = connect()
    const results = ['elsewhere', 'old'].map((room) => {
      append('request', { kind: 'unrepeatable', rooms: [room] })
      return catchUp(log, session, new Map())?.missed.join()
    })
    expect(results).toEqual(['before', undefined])
  })

  it('cannot move to another server once it has missed a local event', () => {
    const { log } = connect()
    expect(catchUp(log, session, new Map(), true)?.missed.join()).toBe('before')
    log.append({ kind: 'event', args: ['local'], rooms: [], except: [] })
    const results = [false, true].map((isPortable) => catchUp(log, session, new Map(), isPortable)?.missed.join())
    expect(results).toEqual(['before,local', undefined])
  })
})
