import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { randomRuns } from '../../support/random-runs.ts'
import { A, B, type End, join, pid } from './joined-links.ts'

const limits = { linkHighWater: 200_000, linkMax: 1_200_000, fragmentedBytes: 1_000_000, fragmentSequences: 4 }
const PADDING = new Uint8Array(500_000)

/** Resolves to the ids of the messages that have arrived, once there are `count` of them. Rejects if the link closes. */
async function arrived({ received, down }: End, count: number): Promise<unknown[]> {
  const closed = down.then(({ error }) => Promise.reject(error))
  const signals = await Promise.race([received.count(count), closed])
  return signals.map(([, , message]) => (message as Term[])[0])
}

it('a link has its whole capacity again after any mix of small, large and rejected messages', async () => {
  for (const random of randomRuns(8)) {
    const { a, b, cable } = join({ limits })
    const { send } = a.link
    const accepted: number[] = []
    let drains = 0

    for (let round = 0; round < 3; round++) {
      cable.freeze()
      const before = accepted.length
      let [payloadBytes, isFull] = [0, false]
      for (let i = random.below(25); i >= 0; i--) {
        const [id, from] = [accepted.length, pid(A, random.below(3))]
        const padding = PADDING.subarray(0, random.pick([0, 0, 3000, 30_000, 70_000, 150_000, 500_000]))
        const isValid = random.chance(0.9)
        const message = [id, padding, isValid ? 0 : new WeakMap()] as Term
        const byName = random.chance(0.3)
        const post = () =>
          byName ? send.sendToName(from, atom('name'), message) : send.sendToPid(from, pid(B, id % 2), message)

        if (send.queuedBytes > limits.linkMax) expect(post).toThrow(expect.objectContaining({ code: 'ERR_LINK_FULL' }))
        else if (!isValid) expect(post).toThrow(expect.objectContaining({ code: 'ERR_ENCODE' }))
        else {
          const hasRoom = post()
          expect(hasRoom).toBe(send.queuedBytes <= limits.linkHighWater)
          isFull ||= !hasRoom
          accepted.push(id)
          payloadBytes += padding.length
        }

        // Nothing has left yet, so the queue holds every payload and a few headers.
        expect(send.queuedBytes).toBeGreaterThanOrEqual(payloadBytes)
        expect(send.queuedBytes).toBeLessThanOrEqual(payloadBytes + 300 * (accepted.length - before))
      }

      cable.thaw()
      expect(new Set(await arrived(b, accepted.length))).toEqual(new Set(accepted))
      await turn()
      if (isFull) drains++
      expect([send.queuedBytes, send.full, a.drained.times]).toEqual([0, false, drains])
      expect([send.messages, send.writtenBytes]).toEqual([accepted.length, send.bytes])
    }

    // Large messages still share the link, so the shorter one overtakes the longer one.
    send.sendToPid(pid(A, 0), pid(B, 0), [-1, PADDING])
    send.sendToPid(pid(A, 1), pid(B, 0), [-2, PADDING.subarray(0, 150_000)])
    expect((await arrived(b, accepted.length + 2)).slice(-2)).toEqual([-2, -1])
  }
})
