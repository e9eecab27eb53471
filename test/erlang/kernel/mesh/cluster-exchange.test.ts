import { expect, it } from 'vitest'
import { TsunagiError } from '../../../../src/base/errors.ts'
import { ClusterExchange } from '../../../../src/erlang/kernel/mesh/cluster-exchange.ts'
import type { ClusterGroups, Fact } from '../../../../src/erlang/kernel/mesh/cluster-groups.ts'
import { decodeMeshMessage, RESEND_DELAY_MS } from '../../../../src/erlang/kernel/mesh/messages.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { atom, Pid, type Term } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

function setUp(factCount = 1) {
  const clock = new FakeClock()
  const [full, sent] = [new Set<string>(), [] as string[]]
  const linkTo = (name: string): Link => {
    const sendToName = (_from: Pid, _to: Term, term: Term): void => {
      if (full.has(name)) throw new TsunagiError('ERR_LINK_FULL', 'full')
      const message = decodeMeshMessage(term)
      sent.push(`${name} ${message?.kind === 'facts' ? message.facts.length : message?.kind}`)
    }
    return { peer: atom(name), down: false, send: { sendToName } } as unknown as Link
  }
  const [b, c] = [linkTo('b'), linkTo('c')]
  const core = { options: { clock }, peers: { links: [b, c] } }
  const groups = {
    get facts() {
      return Array.from({ length: factCount }, (_, i): Fact => [`module:m${i}`, ''])
    },
  } as ClusterGroups
  const exchange = new ClusterExchange(core as unknown as NodeCore, groups, new Pid('a@host', 1, 0, 1))
  const greet = (link: Link): void => exchange.greeted(link)
  const declare = (): void => groups.onDeclared([['module:new', '']])
  const sentAfter = (ms: number): string[] => {
    clock.advance(ms)
    return sent.splice(0)
  }
  return { b, c, clock, declare, exchange, full, greet, sentAfter }
}

it('a peer gets nothing before its hello, and then what it has missed, in batches', () => {
  const { b, c, declare, greet, sentAfter } = setUp(70)
  greet(b)
  declare()
  expect(sentAfter(0)).toEqual(['b 50', 'b 20', 'b 1'])
  greet(c)
  expect(sentAfter(0)).toEqual(['c 50', 'c 20'])
})

it.each([true, false])(
  'only a full link is retried, until it has caught up (the other has greeted: %s)',
  (hasGreeted) => {
    const { b, c, clock, declare, exchange, full, greet, sentAfter } = setUp()
    for (const link of hasGreeted ? [b, c] : [b]) greet(link)
    full.add('b')
    declare()
    sentAfter(RESEND_DELAY_MS)
    full.clear()
    expect([sentAfter(RESEND_DELAY_MS), clock.pending]).toEqual([['b 1'], 0])

    full.add('b')
    declare()
    exchange.close()
    expect(clock.pending).toBe(0)
  },
)
