import { expect, it, vi } from 'vitest'
import type { CallerChannel } from '../../../src/calls/caller/caller-channel.ts'
import { IdempotentTypos } from '../../../src/calls/caller/idempotent-typos.ts'
import type { Rpc } from '../../../src/erlang/kernel/rpc/rpc.ts'
import { atom } from '../../../src/erlang/term/index.ts'

const [CURRENT, OLDER] = [atom('current@host'), atom('older@host')]

/** Checks names against providers whose only method is `getUser`. */
function typoCheck() {
  const warn = vi.fn()
  const query = vi.fn((_node, _service, _module, onReply: (reply: unknown) => void) => onReply(['getUser']))
  const transport = { supports: (node: unknown) => node === CURRENT }
  const channel = { query, transport, core: { options: { logger: { warn } } } } as unknown as CallerChannel
  const warnedModules = () => warn.mock.calls.map(([{ module }]) => module)
  return { query, typos: new IdempotentTypos(channel, {} as Rpc), warnedModules }
}

it("checks each module's names once, and warns only about near misses", () => {
  const { query, typos, warnedModules } = typoCheck()
  for (const module of ['Users', 'Users', 'Admins'])
    typos.checkOnTsunagi(CURRENT, module, ['getUser', 'getUsr', 'ship'])
  expect([warnedModules(), query.mock.calls.length]).toEqual([['Users', 'Admins'], 2])
})

it('saves the check for a provider that can answer it', () => {
  const { query, typos } = typoCheck()
  for (const node of [OLDER, CURRENT]) typos.checkOnTsunagi(node, 'Users', ['getUsr'])
  expect(query.mock.calls.map(([node]) => node)).toEqual([CURRENT])
})
