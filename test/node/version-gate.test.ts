import { expect, it, vi } from 'vitest'
import { Conditions } from '../../src/base/conditions.ts'
import { Callbacks } from '../../src/base/events.ts'
import { silentLogger } from '../../src/base/logger.ts'
import { Clusters } from '../../src/erlang/peers/clusters.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { VersionGate } from '../../src/node/version-gate.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

const OLD = atom('old@host')

function setUp(...questions: string[]) {
  const clock = new FakeClock()
  const connector = { peer: OLD, wanted: true, link: undefined }
  const options = { clock, cluster: 'shop', logger: silentLogger, name: { full: 'new@host' } }
  const peers = { find: () => connector }
  const clusters = new Clusters(options, peers)
  const processes = { conditions: new Conditions(clock) }
  const core = Object.defineProperty({ clusters, options, peers, processes }, 'age', { get: () => clock.now() })
  const gate = new VersionGate(core, {
    answered: new Callbacks(),
    openQuestions: () => questions.map((kind) => ({ kind })),
  })
  const meet = () => clusters.greeted(OLD.name, { protocol: 1, version: '1.x', tag: 'shop' })
  const lose = (state = {}) => {
    Object.assign(connector, state)
    clusters.disconnected(OLD.name)
    gate.down(OLD)
  }
  return { clock, gate, lose, meet }
}

it('a store waits 4 s for a silent peer, and not for a source that has failed', () => {
  expect(setUp('unanswered', 'stale').gate.isOpen).toBe(true)
  const { clock, gate } = setUp('greeting')
  const open = vi.fn()
  gate.wait(open, () => {})
  clock.advance(3900)
  expect([gate.isOpen, open.mock.calls.length]).toEqual([false, 0])
  clock.advance(1000)
  expect([gate.isOpen, open.mock.calls.length, clock.pending]).toEqual([true, 1, 0])
})

it.each([
  ['has gone silent', { lastError: { code: 'ERR_CONNECT_TIMEOUT' } }, false],
  ['has not been dialed again yet', {}, false],
  ['has said that it is leaving', { leaving: 'soon' }, true],
  ['is no longer registered', { lastError: { code: 'ERR_CONNECT_NOT_REGISTERED' } }, true],
  ['is no longer discovered', { wanted: false }, true],
])('a disconnected rival that %s', (_, state, isGone) => {
  const { clock, gate, lose, meet } = setUp()
  meet()
  clock.advance(3_600_000)
  expect(gate.startupProblem).toContain('old@host runs Tsunagi 1.x')
  lose(state)
  expect([gate.isOpen, gate.startupProblem === undefined]).toEqual([isGone, isGone])
})

it('a node that has been running stays ready beside a rival, but opens no further store', () => {
  const { clock, gate, meet } = setUp()
  clock.advance(35_000)
  meet()
  expect([gate.startupProblem, gate.isOpen]).toEqual([undefined, false])
})
