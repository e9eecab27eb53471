import { expect, it } from 'vitest'
import { IncomingFragments } from '../../../src/erlang/link/fragments.ts'
import { randomRuns } from '../../support/random-runs.ts'

const LIMITS = { fragmentedBytes: 20_000, fragmentSequences: 4 }
const FRAGMENT = Buffer.alloc(1000)

it('a receiver has exactly its whole capacity again after any mix of complete and discarded messages', () => {
  for (const random of randomRuns(10)) {
    const incoming = new IncomingFragments(LIMITS)
    /** Receives messages with these numbers of fragments, interleaved, and returns the size of each that is kept. */
    const receive = (totals: readonly number[]): (number | 'discarded')[] => {
      const results: (number | 'discarded')[] = []
      let unfinished = totals.map((total, id) => ({ id, total, left: total }))
      while (unfinished.length > 0) {
        const message = random.pick(unfinished)
        const [id, left] = [BigInt(message.id), BigInt(message.left)]
        const isFirst = message.left-- === message.total
        const result = isFirst ? incoming.first(id, left, [], FRAGMENT) : incoming.next(id, left, FRAGMENT)
        if (result !== undefined)
          results[message.id] = result.discarded ? 'discarded' : result.bytes.length / FRAGMENT.length
        unfinished = unfinished.filter(({ left }) => left > 0)
      }
      return results
    }

    for (let round = 0; round < 5; round++) {
      const totals = Array.from({ length: 1 + random.below(4) }, () => 1 + random.below(5))
      expect(receive(totals)).toEqual(totals)
      expect([...receive([21 + random.below(3)]), ...receive([20]), incoming.pending]).toEqual(['discarded', 20, 0])
    }
  }
})
