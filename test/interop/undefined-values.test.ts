/** @module-tag slow */
// `:undefined` is true in Elixir, so a BEAM node gets `nil` everywhere except in the fields of a record.
import { beforeAll, expect, it } from 'vitest'
import { createClient, t } from '../../src/elixir/client/index.ts'
import { Actor, atom, type Term, tuple } from '../../src/index.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'
import { CLUSTER_FILES, compileElixir } from './support/elixir-package.ts'

class Door extends Actor {
  allowed(): undefined {}

  user() {
    return { admin: undefined }
  }
}

describeOtp('undefined in Erlang', (release) => {
  const scene = Scene.forAll(release)
  let erl: OtpNode
  let node: TestNode

  beforeAll(async () => {
    ;[erl, node] = await scene.connected('erl')
    await node.start({ handleCall: (request) => request }, { name: 'echo' })
    node.expose('values', { echo: (value) => value })
  })

  it.each([
    'element(2, file:read_file_info("."))',
    '{user, <<"ada">>, undefined, {address, undefined}, [{role, undefined}], #{a => {b, undefined}}}',
    '#{undefined => 1, nil => 2, {undefined} => 3, {nil} => 4}',
    'begin Free = [undefined], fun() -> Free end end',
  ])('comes back unchanged in %s', async (term) => {
    const code = `T = ${term}, US = '${node.name}', {gen_server:call({echo, US}, T), erpc:call(US, values, echo, [T])} =:= {T, T}`
    expect(await erl.eval(code)).toBe('true')
  })

  it('can be sent as an atom, and is still what whereis returns', async () => {
    const values = [atom('undefined'), undefined, tuple(undefined)]
    expect(await node.rpc(erl.name, 'erlang', 'hd', [[values]])).toEqual([undefined, null, tuple(undefined)])
    const erlang = node.proxy<{ hd(list: Term): Term }>({ nodes: erl.name }, 'erlang')
    expect(await erlang.hd([values])).toEqual([undefined, null, tuple(undefined)])
    expect(await erl.eval(`erpc:call('${node.name}', erlang, whereis, [nobody])`)).toBe('undefined')
  })

  it('is rejected if it would make two keys equal, which would close the connection', async () => {
    for (const keys of [
      [{ a: undefined }, { a: null }],
      [[undefined], [null]],
    ]) {
      const map = new Map(keys.map((key) => [key, 1]))
      await expect(node.rpc(erl.name, 'erlang', 'map_size', [map])).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    }
  })

  it('stays undefined for a Tsunagi node, even in the message that opens the connection', async () => {
    const other = await scene.node({ mesh: false })
    const value = { a: undefined, b: null, c: [undefined], d: 1n }
    expect(await other.call({ name: 'echo', node: node.name }, value)).toStrictEqual(value)
    expect(await other.call({ name: 'echo', node: node.name }, undefined)).toBeUndefined()
  })
})

describeOtp(
  'undefined in Elixir',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode
    const run = (code: string) => elixir.eval(`js = :"${node.name}"\n${code}`)

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
      await compileElixir(elixir, ...CLUSTER_FILES)
      await elixir.eval(`
        defmodule Probe do
          use GenServer
          defstruct [:name, limits: [:undefined]]
          def init(seen), do: {:ok, seen}
          def handle_call(:seen, _, seen), do: {:reply, inspect(Enum.reverse(seen)), []}
          def handle_call(request, _, seen), do: {:reply, :ok, [request | seen]}
          def handle_cast(request, seen), do: {:noreply, [request | seen]}
          def handle_info(message, seen), do: {:noreply, [message | seen]}
          def queue, do: :queue.from_list([:undefined])
          def show(value), do: inspect(value)
        end
        GenServer.start(Probe, [], name: :probe)`)
    })

    it('is nil in arguments, requests and messages', async () => {
      const value = { a: undefined, b: [undefined], c: new Map([[1, undefined]]), d: new Set([[undefined]]) }
      expect(await node.rpc(elixir.name, 'Elixir.Probe', 'show', [Object.values(value)])).toBe(
        '[nil, [nil], %{1 => nil}, MapSet.new([[nil]])]',
      )
      expect(await node.rpc(elixir.name, 'Elixir.Probe', 'show', [undefined])).toBe('nil')

      const probe = { name: 'probe', node: elixir.name }
      await node.call(probe, undefined)
      node.cast(probe, undefined)
      node.send(probe, undefined)
      node.send(probe, { admin: undefined })
      expect(await node.call(probe, atom('seen'))).toBe('[nil, nil, nil, %{admin: nil}]')
    })

    it.each(['terms', 'json'] as const)('is nil in results and replies, with values: %s', async (values) => {
      const terms = { values }
      node.expose(values, { nothing: () => {} }, { terms })
      await node.start({ handleCall: () => undefined }, { name: values, terms })
      const calls = `:erpc.call(js, :${values}, :nothing, []), :rpc.call(js, :${values}, :nothing, [])`
      const viaRex = `GenServer.call({:rex, js}, {:call, :${values}, :nothing, [], self()})`
      expect(await run(`[${calls}, ${viaRex}, GenServer.call({:${values}, js}, :ask)]`)).toBe('[nil, nil, nil, nil]')
    })

    it('is nil in the results of actors on any host', async () => {
      await node.hostActors({ Other: class extends Actor {} })
      const host = await scene.node({ connectTo: [node.name] })
      await host.hostActors({ Door })
      const call = (method: string) => `GenServer.call({:tsunagi_actors, js}, {"Door", "a", :${method}, []}, 30_000)`
      expect(await run(`{${call('allowed')}, ${call('user')}}`)).toBe('{{:ok, nil}, {:ok, %{admin: nil}}}')
      expect(await node.actor<Door>('Door', 'a').user()).toStrictEqual({ admin: undefined })
    })

    it('is nil in stored values', async () => {
      await node.store().put('flag', undefined)
      await node.store().put('user', { admin: undefined })
      const code = `
        {:ok, flag, _} = Tsunagi.Store.entry(js, "flag")
        {flag, Tsunagi.Store.get(js, "flag"), Tsunagi.Store.get(js, "user")}`
      expect(await run(code)).toBe('{nil, {:ok, nil}, {:ok, %{admin: nil}}}')
      expect(await node.store().get('user')).toStrictEqual({ admin: undefined })
    })

    it('stays an atom in values that were stored with the atom, and is still undefined for Node.js', async () => {
      const store = node.store()
      await store.put('js', { limit: atom('undefined'), unset: undefined })
      const code = `
        values = [:undefined, %{a: [:undefined, nil], b: {:undefined}, undefined: 1}, %{:undefined => :undefined, 1 => nil}]
        read = for {value, key} <- Enum.zip(values, ~w(top nested keys)) do
          {:ok, _} = Tsunagi.Store.put(js, key, value)
          Tsunagi.Store.get(js, key) == {:ok, value}
        end
        {read, Tsunagi.Store.get(js, "js")}`
      expect(await run(code)).toBe('{[true, true, true], {:ok, %{limit: :undefined, unset: nil}}}')
      expect(await store.get('js')).toStrictEqual({ limit: undefined, unset: undefined })
      expect(await store.get('nested')).toStrictEqual({ a: [undefined, null], b: tuple(undefined), undefined: 1 })
    })

    it("stays an atom in a client's opaque values and in the defaults of structs", async () => {
      const specs = {
        queue: t.spec('queue', [], t.opaque('queue')),
        showQueue: t.spec('show', [t.opaque('queue')]),
        showProbe: t.spec('show', [t.struct('Probe')]),
      }
      const probe = createClient(node, elixir.name, 'Probe', { specs })
      expect(await probe.showQueue?.((await probe.queue?.()) as Term)).toContain('[:undefined]')
      expect(await probe.showProbe?.({ name: undefined })).toBe('%Probe{name: nil, limits: [:undefined]}')
    })
  },
  { elixir: true },
)
