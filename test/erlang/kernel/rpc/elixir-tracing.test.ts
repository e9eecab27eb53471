import { expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../../src/base/errors.ts'
import { ElixirTracing } from '../../../../src/erlang/kernel/rpc/elixir-tracing.ts'
import type { Link } from '../../../../src/erlang/link/link.ts'
import { atom, type Term, tuple } from '../../../../src/erlang/term/index.ts'

it.each<[string, Term | Error, boolean, number]>([
  ['is installed', tuple(atom('module'), atom('any')), true, 1],
  ['is missing', tuple(atom('error'), atom('nofile')), false, 1],
  ['cannot be looked up', new TsunagiError('ERR_RPC_UNDEF', 'undefined'), false, 1],
  ['is unknown after a timeout', new TsunagiError('ERR_TIMEOUT', 'late'), false, 2],
])('calls share one probe, and repeat it only without an answer: the module %s', async (_, reply, expected, probes) => {
  const call = vi.fn(() => (reply instanceof Error ? Promise.reject(reply) : Promise.resolve(reply)))
  const [tracing, link] = [new ElixirTracing(call), { peer: atom('b@host') } as Link]
  const check = () => new Promise((resolve) => tracing.check(link, resolve))

  expect([...(await Promise.all([check(), check()])), await check()]).toEqual([expected, expected, expected])
  expect(call).toHaveBeenCalledTimes(probes)
})
