/** @module-tag slow */
import { expect, it } from 'vitest'
import { encodeTerm } from '../../src/erlang/term/encode.ts'
import { exact } from '../../src/erlang/term/exact.ts'
import { atom, type Term, tuple } from '../../src/erlang/term/index.ts'
import { jsValues } from '../support/js-values.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

const CHECKS = `
  true = v.date == ~U[2026-01-02 03:04:05.678Z]
  "2026-01-03T03:04:05.678Z" = v.date |> DateTime.add(86_400) |> DateTime.to_iso8601()
  true = v.set == MapSet.new(["tea", 7, %{id: 1}])
  4 = v.set |> MapSet.union(MapSet.new([7, 8])) |> MapSet.union(v.emptySet) |> Enum.count()
  true = MapSet.member?(v.set, "tea") and MapSet.subset?(v.emptySet, v.set)
  [%{}] = MapSet.to_list(v.equalMembers)
  "no price" = Exception.message(v.error)
  "** (RuntimeError) no price" = Exception.format(:error, v.error, [])
  %{name: "TypeError", code: "E_PRICE"} = try do raise v.error rescue error in RuntimeError -> error end
  true = v.error.cause == %RuntimeError{message: "timeout"}
  [:nan, :infinity, :neg_infinity] = v.numbers
  %{type: "Float32Array", bytes: <<1.5::float-little-32, -2.0::float-little-32>>} = v.floats
  true = v.url == URI.parse("https://ada@example.com/a?b=1#c")
  %{type: "RegExp", flags: "giu"} = v.pattern
  true = v.marked === [%{}, "", 7, "hi", %{true => 1}]
  true = v.buffers === ["", %{true => "hi"}, Map.new(1..40, &{<<&1>>, &1})]
  v.date
`

describeOtp(
  'JavaScript values',
  (release) => {
    it('work with the Elixir functions for their type, and come back as plain objects', async () => {
      await using scene = await Scene.open(release)
      const elixir = await scene.elixir()
      const node = await scene.node({ connectTo: elixir.name })
      await node.ready()

      const marked = exact([new Map(), new Uint8Array(), 7n, Buffer.from('hi'), new Map([[true, 1]])])
      // Above 32 keys, the BEAM decodes a map by hashing its keys.
      const byBuffer = new Map(Array.from({ length: 40 }, (_, i) => [Buffer.of(i + 1), i + 1]))
      const buffers = [Buffer.alloc(0), new Map([[true, Buffer.from('hi')]]), byBuffer]
      const values = { ...jsValues(), equalMembers: new Set([{}, {}]), marked, buffers } as unknown as Term
      const result = await node.rpc(elixir.name, 'Elixir.Code', 'eval_string', [CHECKS, [tuple(atom('v'), values)]])
      expect((result as readonly Term[])[0]).toMatchObject({ __struct__: atom('Elixir.DateTime'), year: 2026 })
    })

    it("include sets that equal the peer's own, in order, from the first message on", async () => {
      await using scene = await Scene.open(release)
      const elixir = await scene.elixir()
      const node = await scene.node()
      await elixir.eval(`
        Process.register(spawn(fn ->
          nested = MapSet.new([MapSet.new(), MapSet.new([1])])
          for _ <- 1..2 do
            received = for _ <- 1..4, do: (receive do message -> message end)
            receive do
              {:"$gen_call", from, _} ->
                GenServer.reply(from, received == [MapSet.new(1..30_000), :between, nested, [:encoded, nested]])
            end
          end
        end), :sets)`)
      const to = { name: 'sets', node: elixir.name }
      const large = new Set(Array.from({ length: 30_000 }, (_, i) => i + 1))
      const nested = new Set([new Set(), new Set([1])]) as unknown as Term

      for (const layout of ['unknown', 'known']) {
        for (const it of [large, atom('between'), nested, [atom('encoded'), encodeTerm(nested)]])
          node.send(to, it as Term)
        expect(await node.call(to, 'equal?', { timeout: 30_000 }), layout).toBe(true)
      }
    })
  },
  { elixir: true },
)
