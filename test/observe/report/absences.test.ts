import { EventEmitter } from 'node:events'
import { beforeEach, describe, expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import type { AutoNamedProcess } from '../../../src/erlang/peers/auto-named-process.ts'
import { type Atom, atom } from '../../../src/erlang/term/index.ts'
import type { LocalNode } from '../../../src/node/local-node.ts'
import type { LinkObserver } from '../../../src/node/node-internals.ts'
import { type AbsenceTracker, getAbsenceTracker } from '../../../src/observe/report/absences.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const MINUTE_MS = 60_000

describe('a node that disconnected without a graceful shutdown', () => {
  let clock: FakeClock
  let observer: LinkObserver
  let absences: AbsenceTracker
  let events: EventEmitter
  const autoNamed = new Map<Atom, AutoNamedProcess>()
  beforeEach(() => {
    clock = new FakeClock()
    const follow = (it: LinkObserver): void => {
      observer = it
    }
    const followCluster = ({ joined }: { joined(peer: Atom): void }): void => {
      observer.greeted = joined
    }
    const internals = {
      followCluster,
      clusters: { isForeign: () => false },
      self: atom('self@h'),
      clock,
      follow,
      autoNamedProcess: (node: Atom) => autoNamed.get(node),
    }
    events = new EventEmitter()
    absences = getAbsenceTracker(
      Object.assign(events, { [NODE_INTERNALS]: internals, nodes: () => [] }) as unknown as LocalNode,
    )
  })

  const start = (name: string, program?: string): void => {
    if (program !== undefined) autoNamed.set(atom(name), { program, startedAt: clock.now() })
    observer.up?.(atom(name))
    observer.greeted?.(atom(name))
  }
  const crash = (name: string): void => {
    const end = { reason: 'connection_closed', announced: false, ours: true, hidden: true } as const
    observer.down?.(atom(name), { ...end, autoNamed: autoNamed.get(atom(name)) })
  }
  const lost = (): string[] => absences.departures.filter(({ left }) => !left).map(({ node }) => node)

  it('is lost until it reconnects', () => {
    start('shop@h')
    crash('shop@h')
    start('other@h')
    clock.advance(60 * MINUTE_MS)
    expect(lost()).toEqual(['shop@h'])
    start('shop@h')
    expect(lost()).toEqual([])
  })

  it('is remembered among 500 departures, of which the intentional ones are forgotten first', () => {
    crash('0@h')
    absences.dismiss('dismissed@h')
    for (let i = 1; i < 500; i++) crash(`${i}@h`)
    expect([absences.isGone('0@h'), absences.isGone('dismissed@h')]).toEqual([true, false])
    crash('0@h')
    crash('500@h')
    expect([absences.isGone('0@h'), absences.isGone('1@h'), lost().length]).toEqual([true, false, 500])
  })

  it('is lost again after a dismissal only if a peer saw it at least five seconds later', () => {
    absences.dismiss('shop@h')
    clock.advance(6000)
    const adopt = (age: number) => absences.adoptLoss(JSON.stringify({ node: 'shop@h', reason: 'closed', age }))
    expect([adopt(1001), lost()]).toEqual(['shop@h', []])
    expect([adopt(1000), absences.departures]).toMatchObject([undefined, [{ at: 5000, left: false }]])
  })

  it('is listed among 20 refused nodes, until it connects or has not tried for a minute', () => {
    const refuse = (node: string) => events.emit('accept-failed', undefined, { node, reason: 'cookie' })
    for (let i = 0; i <= 20; i++) refuse(`${i}@h`)
    clock.advance(MINUTE_MS)
    refuse('0@h')
    expect(absences.refusals).toHaveLength(20)
    clock.advance(1)
    expect(absences.refusals).toMatchObject([{ node: '0@h', at: 0, lastAt: MINUTE_MS }])
    start('0@h')
    expect(absences.refusals).toEqual([])
  })

  describe('and is auto-named', () => {
    it('is lost until another instance of its application starts', () => {
      for (const pid of [1, 2, 3]) start(`api-${pid}@h`, 'api')
      clock.advance(1000)
      crash('api-1@h')
      crash('api-2@h')
      start('jobs-4@h', 'jobs')
      expect(lost()).toEqual(['api-2@h', 'api-1@h'])
      start('api-5@h', 'api')
      expect(lost()).toEqual(['api-2@h'])
      start('api-6@h', 'api')
      expect(lost()).toEqual([])
    })

    it('is not lost if it was replaced shortly before', () => {
      for (const pid of [1, 2]) start(`api-${pid}@h`, 'api')
      clock.advance(60 * MINUTE_MS)
      start('api-3@h', 'api')
      clock.advance(MINUTE_MS)
      crash('api-1@h')
      expect([lost(), absences.hasLeft('api-1@h')]).toEqual([[], true])
      crash('api-2@h')
      expect([lost(), absences.hasLeft('api-2@h')]).toEqual([['api-2@h'], false])
    })

    it('is not replaced by a node that was also lost and has reconnected', () => {
      for (const pid of [1, 2]) start(`api-${pid}@h`, 'api')
      clock.advance(1000)
      crash('api-1@h')
      crash('api-2@h')
      observer.up?.(atom('api-2@h'))
      observer.greeted?.(atom('api-2@h'))
      expect(lost()).toEqual(['api-1@h'])
    })

    it('is no longer reported after ten minutes', () => {
      start('api-1@h', 'api')
      crash('api-1@h')
      clock.advance(10 * MINUTE_MS - 1)
      expect(lost()).toEqual(['api-1@h'])
      clock.advance(1)
      expect(lost()).toEqual([])
    })
  })
})
