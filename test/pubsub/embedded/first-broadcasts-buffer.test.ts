import { expect, it } from 'vitest'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { FirstBroadcasts } from '../../../src/pubsub/embedded/first-broadcasts.ts'
import type { Outgoing } from '../../../src/pubsub/engine.ts'

const [b, c, d] = [atom('b@host'), atom('c@host'), atom('d@host')]

function outgoing(message: Term): Outgoing {
  return { topic: 'news', message, dispatcher: undefined, stringKeys: false, retained: undefined }
}

it('replays to each new node, once, the broadcasts that were meant for it', () => {
  const first = new FirstBroadcasts()
  first.known(d)
  first.add(outgoing(1))
  first.add(outgoing(2), b)
  const missed = [b, c, d, b].map((node) => first.missedBy(node).map(({ message }) => message))
  expect(missed).toEqual([[1, 2], [1], [], []])
})

it.each([
  ['10,000 messages', 9999, 0],
  ['16 MiB', 3, 4 * 2 ** 20],
])('keeps no more broadcasts once it holds %s', (_, fillers, bytes) => {
  const first = new FirstBroadcasts()
  const padding = new Uint8Array(bytes)
  for (let i = 0; i < fillers; i++) first.add(outgoing(padding), c)
  first.add(outgoing([1, padding]))
  first.add(outgoing([2, 0]))
  expect(first.missedBy(b).map(({ message }) => (message as Term[])[0])).toEqual([1])
})
