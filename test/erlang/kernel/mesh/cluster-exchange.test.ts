import { expect, it } from 'vitest'
import { Conditions } from '../../../../src/base/conditions.ts'
import { TsunagiError } from '../../../../src/base/errors.ts'
import { ClusterExchange } from '../../../../src/erlang/kernel/mesh/cluster-exchange.ts'
import type { ClusterGroups, Fact } from '../../../../src/erlang/kernel/mesh/cluster-groups.ts'
import { decodeMeshMessage, type HelloMessage, RESEND_DELAY_MS } from '../../../../src/erlang/kernel/mesh/messages.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { atom, Pid, type Term } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { LogBook } from '../../process/network.ts'

const affiliation = { origin: 'named', tags: ['shop'], isIsolated: false }

function setUp(factCount = 1) {
  const clock = new FakeClock()
  const [conditions, full, sent] = [new Conditions(clock), new Set<string>(), [] as string[]]
  const linkTo = (name: string): Link => {
    const sendToName = (_from: Pid, _to: Term, term: Term): void => {
      if (full.has(name)) throw new TsunagiError('ERR_LINK_FULL', 'full')
      const message = decodeMeshMessage(term)
      sent.push(`${name} ${message?.kind === 'facts' ? message.facts.length : message?.kind}`)
    }
    return { peer: atom(name), down: false, send: { sendToName } } as unknown as Link
  }
  const [b, c] = [linkTo('b'), linkTo('c')]
  const core = {
    options: { clock, logger: new LogBook() },
    processes: { conditions },
    peers: { links: [b, c] },
    clusters: { links: { affiliation, update() {} } },
  }
  const groups = { factsFor: () => Array.from({ length: factCount }, (_, i): Fact => [`module:m${i}`, '']) }
  const sender = new Pid('a@host', 1, 0, 1)
  const exchange = new ClusterExchange(core as unknown as NodeCore, groups as unknown as ClusterGroups, sender)
  const greet = (link: Link): void => exchange.handleHello(link, { affiliation } as unknown as HelloMessage)
  const sentAfter = (ms: number): string[] => {
    clock.advance(ms)
    return sent.splice(0)
  }
  return { b, c, clock, conditions, exchange, full, greet, sentAfter }
}

it('a peer gets nothing before its hello, and then what it has missed, in batches', () => {
  const { b, c, exchange, greet, sentAfter } = setUp(70)
  greet(b)
  exchange.announceAffiliation()
  expect(sentAfter(0)).toEqual(['b 50', 'b 20', 'b cluster'])
  greet(c)
  expect(sentAfter(0)).toEqual(['c cluster', 'c 50', 'c 20'])
})

it.each([true, false])(
  'only a full link is retried, until it has caught up (the other has greeted: %s)',
  (hasGreeted) => {
    const { b, c, clock, exchange, full, greet, sentAfter } = setUp()
    for (const link of hasGreeted ? [b, c] : [b]) greet(link)
    full.add('b')
    exchange.announceAffiliation()
    sentAfter(RESEND_DELAY_MS)
    full.clear()
    expect([sentAfter(RESEND_DELAY_MS), clock.pending]).toEqual([['b cluster', 'b 1'], 0])

    full.add('b')
    exchange.announceAffiliation()
    exchange.close()
    expect(clock.pending).toBe(0)
  },
)

it('an outdated peer is sent nothing, and is reported while it is connected', () => {
  const { b, conditions, exchange, sentAfter } = setUp()
  exchange.handleHello(b, {} as HelloMessage)
  exchange.announceAffiliation()
  expect([sentAfter(3_600_000), conditions.isReported('outdated-peer', 'b')]).toEqual([[], true])
  exchange.disconnected('b')
  expect(conditions.list()).toEqual([])
})
