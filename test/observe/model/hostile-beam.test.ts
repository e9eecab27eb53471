import { expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import type { LocalNode } from '../../../src/node/local-node.ts'
import { BeamClient } from '../../../src/observe/model/beam-node.ts'

const options = { timeout: 1000, signal: new AbortController().signal }

/** Creates a client of a fake node whose calls return the given results. */
function fakeClient(...answers: readonly Term[]): BeamClient {
  let next = 0
  const rpc = async (): Promise<Term> => answers[next++] as Term
  const node = { rpc, [NODE_INTERNALS]: { isConnected: () => true } } as unknown as LocalNode
  return new BeamClient(node, 'b@h', options)
}

it('values from a BEAM node are limited in size', async () => {
  const names = Array.from({ length: 30_000 }, (_, i) => atom(`name_${i}`))
  const memory = Array.from({ length: 1000 }, (_, i) => tuple(atom(i === 0 ? '__proto__' : `kind_${i}`), 2 ** 70))
  const state = await fakeClient([names, names, names, -1, 'x', memory]).readState()
  expect(state.visible).toHaveLength(1000)
  expect(state.names).toHaveLength(50)
  expect(state.nameCount).toBe(30_000)
  expect(state).toMatchObject({ processes: 0, runQueue: 0 })
  expect(Object.keys(state.memory)).toHaveLength(20)
  expect(Object.getPrototypeOf(state.memory)).toBe(Object.prototype)
  expect(await fakeClient([names]).names()).toHaveLength(20_000)
})

it('values of the wrong type from a BEAM node are ignored', async () => {
  const odd = [32.5, -1, 2 ** 60, 'a', 0x1f, 65]
  const long = tuple(...(Array.from({ length: 10_000 }, () => 1) as [Term]))
  const first = [odd, odd, 1e300, -1, 0, 7, long, odd, odd, [], atom('x')]
  const identity = await fakeClient(first, odd, []).identify()
  expect(identity).toMatchObject({ runtime: 'elixir', versions: { otp: 'A', erts: 'A', elixir: 'A' }, startedAt: null })
  expect(identity.os).toEqual({ host: '', platform: '', release: '1.1.1.1.1', arch: 'A', cpus: 0, pid: 0 })
})
