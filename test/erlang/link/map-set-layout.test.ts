import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { DFLAG, ourFlags } from '../../../src/erlang/link/flags.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import { A, B, join, pid, settle } from './joined-links.ts'

it.each(['an answer', 'a failure', 'a close'])(
  "messages that wait for the peer's MapSet layout count toward the link's limits, until %s sends them in order",
  async (end) => {
    const layout = deferred<boolean>()
    const { a, b } = join({
      flags: ourFlags({ without: DFLAG.ALTACT_SIG }),
      limits: { linkHighWater: 15_000, linkMax: 25_000 },
      more: { ours: false, probeMapSets: () => layout.promise },
    })
    const post = (id: number, value: Term): boolean => a.link.send.sendToPid(pid(A, id), pid(B, 1), [id, value])

    post(0, new Set([1]) as unknown as Term)
    expect([1, 2, 3].map((id) => post(id, new Uint8Array(10_000)))).toEqual([true, false, false])
    await settle(3)
    expect(() => post(4, 0)).toThrow(expect.objectContaining({ code: 'ERR_LINK_FULL' }))
    expect(b.received.noted).toEqual([])

    if (end === 'an answer') layout.resolve(true)
    else if (end === 'a failure') layout.reject(new Error('no Elixir'))
    else a.link.close()
    const arrived = await b.received.count(4)
    expect(arrived.map(([, , message]) => (message as Term[])[0])).toEqual([0, 1, 2, 3])
    expect(a.link.send.queuedBytes).toBe(0)
  },
)
