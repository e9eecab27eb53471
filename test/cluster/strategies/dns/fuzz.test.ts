/** @module-tag slow */
import fc from 'fast-check'
import { expect, it } from 'vitest'
import { splitNodeName } from '../../../../src/base/node-name.ts'
import { DiscoveredNodes } from '../../../../src/cluster/answer.ts'
import { dns, dnsSrv } from '../../../../src/cluster/strategies/dns.ts'
import { parseResolvConf } from '../../../../src/cluster/strategies/dns-lookup.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { strategyContext } from '../../../../src/testing/strategy-context.ts'
import { NameServer } from './name-server.ts'
import '../../../support/seed.ts'

const ZONE = {
  'SRV app.test': ['9100 a.app.test', '9101 b.app.test', '0 .'],
  'A app.test': ['10.0.0.1', '10.0.0.2'],
  'AAAA app.test': ['fd00::1'],
  'PTR 1.0.0.10.in-addr.arpa': ['a.app.test'],
  'PTR 2.0.0.10.in-addr.arpa': ['b app@test'],
}

/** Changes some bytes, removes the end, or adds bytes. */
const changes = fc.record({
  bytes: fc.array(fc.tuple(fc.nat(120), fc.integer({ min: 1, max: 255 })), { maxLength: 4 }),
  length: fc.option(fc.nat(120), { nil: undefined, freq: 5 }),
  more: fc.uint8Array({ maxLength: 20 }),
})

/**
 * A resolver ignores a reply that matches no query, so such a lookup ends only when the clock reaches its timeout. The
 * clock advances only while the server is idle, because a valid reply must never lose a race against it.
 */
async function settle<T>(
  discovery: T,
  server: NameServer,
  clock: FakeClock,
): Promise<PromiseSettledResult<Awaited<T>>> {
  let outcome: PromiseSettledResult<Awaited<T>> | undefined
  void Promise.allSettled([discovery]).then(([result]) => {
    outcome = result
  })
  while (outcome === undefined) {
    // A lookup first reads resolv.conf, and sets its timers when it sends a query.
    const hasAsked = clock.pending > 0
    if ((await server.isIdle()) && hasAsked && outcome === undefined) clock.advance(10_000)
  }
  return outcome
}

it.each([
  ['dnsSrv', (servers: string[]) => dnsSrv({ query: 'app.test.', ports: true, servers })],
  ['dns', (servers: string[]) => dns({ query: 'app.test.', names: 'hostname', servers })],
])('with any reply of a server, %s finds names or reports an error', async (_, make) => {
  await using server = await NameServer.open(ZONE)
  const strategy = make([server.address])
  const policy = { self: 'app@10.0.0.9', hidden: false, filter: undefined, mapName: undefined }
  let [found, refused] = [0, 0]
  await fc.assert(
    fc.asyncProperty(changes, async ({ bytes, length, more }) => {
      server.spoil = (rest) => {
        const spoilt = Buffer.concat([rest.subarray(0, length), more])
        for (const [at, bits] of bytes) if (at < spoilt.length) spoilt[at] = (spoilt[at] as number) ^ bits
        return spoilt
      }
      const clock = new FakeClock()
      const outcome = await settle(strategy.discover(strategyContext({ self: 'app@10.0.0.9', clock })), server, clock)

      if (outcome.status === 'fulfilled') {
        const { nodes, rejected } = new DiscoveredNodes(100).take(outcome.value, policy)
        for (const name of nodes.keys()) expect(splitNodeName(name)?.alive).toBe('app')
        found += nodes.size
        refused += rejected.length
      } else {
        expect(outcome.reason).toBeInstanceOf(Error)
        expect(outcome.reason.message).not.toBe('')
        refused++
      }
      expect(clock.pending).toBe(0)
    }),
    { numRuns: 150 },
  )
  expect([found > 20, refused > 20]).toEqual([true, true])
})

it('with any content of resolv.conf, the rules are valid', () => {
  const word = fc.oneof(
    fc.constantFrom('search', 'domain', 'options', 'ndots:5', 'ndots:99999999999', '#', ';'),
    fc.string(),
  )
  fc.assert(
    fc.property(fc.array(fc.array(word, { maxLength: 40 }).map((words) => words.join(' '))), (lines) => {
      const { search, ndots } = parseResolvConf(lines.join('\n'))
      expect(search.length).toBeLessThanOrEqual(32)
      expect(search.every((domain) => domain !== '' && !/\s/.test(domain))).toBe(true)
      expect(Number.isInteger(ndots) && ndots >= 0 && ndots <= 15).toBe(true)
    }),
    { numRuns: 300 },
  )
})
