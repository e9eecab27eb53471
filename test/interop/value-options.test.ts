/** @module-tag slow */
import { expect, it } from 'vitest'
import { atom, type Pid, tuple } from '../../src/erlang/term/index.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

describeOtp(
  'values: json, binaries: buffer and atoms: strings',
  (release) => {
    it('let an application call Elixir with plain values, and read Elixir data without atoms', async () => {
      await using scene = await Scene.open(release)
      const elixir = await scene.elixir()
      const node = await scene.node({ connectTo: elixir.name, values: 'json', binaries: 'buffer', atoms: 'strings' })
      await node.ready()
      const sold = [{ at: new Date(0), note: undefined }, Number.NaN]
      const text = '[%{at: "1970-01-01T00:00:00.000Z"}, nil]'
      expect(await node.rpc(elixir.name, 'Elixir.Kernel', 'inspect', [sold])).toBe(text)
      const code = '{:ok, %{state: :paid, key: <<255>>, by: nil}}'
      const [value] = (await node.rpc(elixir.name, 'Elixir.Code', 'eval_string', [code])) as readonly unknown[]
      expect(value).toEqual(tuple('ok', { state: 'paid', key: Buffer.of(255), by: null }))
      // An `Agent` is a GenServer. Its requests need atoms.
      const identity = [atom('Elixir.Function'), atom('identity')]
      const [, agent] = (await node.rpc(elixir.name, 'Elixir.Agent', 'start', [
        ...identity,
        [atom('new')],
      ])) as unknown as [string, Pid]
      expect(await node.call(agent, tuple(atom('get'), tuple(...identity, [])))).toBe('new')
    })
  },
  { elixir: true },
)
