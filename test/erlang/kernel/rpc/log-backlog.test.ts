import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../../src/base/wait.ts'
import { GroupLeader } from '../../../../src/erlang/kernel/rpc/group-leader.ts'
import type { NodeCore } from '../../../../src/erlang/peers/node-core.ts'
import { atom, type Term, tuple } from '../../../../src/erlang/term/index.ts'

it.each([
  ['number', 1, 3],
  ['size', 50, 2],
])("a peer's log events are limited by %s, and have their whole capacity again afterward", async (_, bytes, kept) => {
  const logger = { info: vi.fn(), warn: vi.fn() }
  const standIn = vi.fn()
  const core = { options: { logger, limits: { spawnedPerPeer: 3, mailboxBytes: 100 } }, processes: { standIn } }
  let text = deferred<Term>()
  new GroupLeader(core as unknown as NodeCore, () => text.promise)
  const receive = standIn.mock.calls[0]?.[2]

  for (const round of [1, 2, 3]) {
    for (let i = 0; i < 5; i++) receive(tuple(atom('log'), atom('info'), [], new Map()), atom('b@host'), bytes)
    if (round === 1) text.reject(new Error('cannot format'))
    else text.resolve(Buffer.from('formatted'))
    text = deferred()
    await turn()
    expect([logger.info.mock.calls.length, logger.warn.mock.calls.length]).toEqual([round * kept, round])
  }
})
