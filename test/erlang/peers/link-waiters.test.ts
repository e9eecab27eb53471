import { expect, it, vi } from 'vitest'
import type { Link } from '../../../src/erlang/link/link.ts'
import { LinkWaiters } from '../../../src/erlang/peers/link-waiters.ts'

it('signals that wait for a link are counted, and are sent once and in order even if one fails', () => {
  const [waiters, onUnsent, error] = [new LinkWaiters(), vi.fn(), new Error('too large')]
  const sent: string[] = []
  waiters.hold(() => sent.push('first'), 1)
  waiters.hold(() => {
    throw error
  }, 20)
  waiters.hold(() => sent.push('last'), 300)
  expect([waiters.held, waiters.bytes]).toEqual([3, 321])

  for (let i = 0; i < 2; i++) waiters.send({} as Link, onUnsent)
  expect([sent, onUnsent.mock.calls, waiters.held]).toEqual([['first', 'last'], [[error]], 0])
})
