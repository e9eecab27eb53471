/** @module-tag slow */
import fc from 'fast-check'
import { beforeAll, expect, it } from 'vitest'
import { createClient, type Type, t } from '../../../src/elixir/client/index.ts'
import type { OtpNode } from '../../support/otp.ts'
import { describeOtp } from '../../support/releases.ts'
import { Scene, type TestNode } from '../../support/scene.ts'
import { seed } from '../../support/seed.ts'
import { allowWarnings } from '../../support/warnings.ts'

const RUNS = Number(process.env.TSUNAGI_FUZZ_RUNS ?? 150)

// `show` has Elixir itself format a value, and `random` has it build one, so neither side only checks its own work.
const MIRROR = `
  defmodule Mirror.Record do
    defstruct [:first_field, :second_field, __meta__: {:hidden, 1.0}]
  end

  defmodule Mirror do
    def echo(value), do: value
    def show(%Date{} = value), do: Date.to_iso8601(value)
    def show(%Time{} = value), do: Time.to_iso8601(value)
    def show(%NaiveDateTime{} = value), do: NaiveDateTime.to_iso8601(value)
    def show(%DateTime{} = value), do: DateTime.to_unix(value, :millisecond)
    def show(%URI{} = value), do: value === URI.parse(URI.to_string(value)) && URI.to_string(value)
    def show(value), do: is_float(value)

    def random(seed) do
      :rand.seed(:exsss, {seed, 1, 2})
      %Mirror.Record{first_field: term(3), second_field: term(3)}
    end

    def difference(value, seed), do: if(value === random(seed), do: nil, else: inspect({value, random(seed)}, structs: false))

    defp term(0), do: leaf()
    defp term(depth) do
      some = fn -> for _ <- 1..Enum.random(0..3)//1, do: term(depth - 1) end
      keyed = fn keys -> Enum.map(some.(), &{Enum.random(keys), &1}) end
      Enum.random([
        &leaf/0,
        some,
        fn -> List.to_tuple(some.()) end,
        fn -> {Enum.random([:ok, :error]), term(depth - 1)} end,
        fn -> MapSet.new(some.()) end,
        fn -> keyed.([:page_size, :order]) end,
        fn -> Map.new(keyed.([:user_id, :userId, :line_1, :valid?, :ok, :value, :__proto__, nil])) end,
        fn -> Map.new(keyed.(["user_id", "userId", "", "__proto__"])) end,
        fn -> Map.new(keyed.([1, 1.0, :a, "a", :undefined, {1, :b}, ~D[2026-01-01]])) end,
        fn -> %Mirror.Record{first_field: term(depth - 1)} end,
        fn -> %KeyError{key: term(depth - 1)} end
      ]).()
    end

    defp leaf do
      instant = DateTime.from_unix!(Enum.random(-99_999_999_999_999_999..99_999_999_999_999_999), :microsecond)
      instant = DateTime.truncate(instant, Enum.random([:second, :millisecond, :microsecond]))
      Enum.random([
        nil, true, :a, "a", :undefined, :ok, 1, 1.0, 0.1, 1.0e300, 2 ** 70, <<255>>, <<1::3>>, [1 | 2], "\\uFEFFé", &Enum.sum/1,
        instant,
        %{instant | time_zone: "Europe/Berlin", zone_abbr: "CEST", utc_offset: 3600, std_offset: 3600},
        DateTime.to_naive(instant),
        DateTime.to_date(instant),
        DateTime.to_time(instant),
        %{__struct__: Decimal, sign: Enum.random([1, -1]), coef: Enum.random([0, 1050, :NaN, :inf]), exp: Enum.random(-5..2)},
        Enum.random(1..9)..1//-2,
        URI.new!("https://me@[::1]:443/a?b#c")
      ])
    end
  end`

interface Sample {
  readonly type: Type
  readonly value: fc.Arbitrary<unknown>
}

const instant = fc.date({ min: new Date('0000-01-01'), max: new Date('9999-12-31'), noInvalidDate: true })
const day = instant.map((date) => date.toISOString().slice(0, 10))
const clock = fc
  .tuple(instant, fc.stringMatching(/^(\.\d{1,6})?$/))
  .map(([date, decimals]) => date.toISOString().slice(11, 19) + decimals)
const naive = fc.tuple(day, clock).map((parts) => parts.join('T'))
const url = fc.webUrl({ withFragments: true, withQueryParameters: true, authoritySettings: { withIPv6: true } })
const text = fc.string({ unit: 'grapheme' })
const double = fc.double({ noNaN: true, noDefaultInfinity: true })

const LEAVES: readonly Sample[] = [
  { type: t.atom, value: fc.constantFrom('a', 'Elixir.Enum', 'undefined', null, true) },
  { type: t.boolean, value: fc.boolean() },
  { type: t.bytes, value: fc.uint8Array() },
  { type: t.charlist, value: text },
  { type: t.date, value: day },
  { type: t.dateTime(), value: instant },
  { type: t.decimal, value: fc.stringMatching(/^-?((0|[1-9]\d{0,30})(\.\d{1,30}|E\+[1-9])?|NaN|Infinity)$/) },
  { type: t.float, value: double },
  { type: t.integer, value: fc.oneof(fc.maxSafeInteger(), fc.bigInt({ min: 2n ** 53n })) },
  { type: t.naiveDateTime(), value: naive },
  { type: t.range, value: fc.record({ first: fc.integer(), last: fc.integer(), step: fc.constantFrom(1, -2) }) },
  { type: t.string, value: text },
  { type: t.time(), value: clock },
  { type: t.uri, value: url },
]

const { sample } = fc.letrec<{ sample: Sample }>((tie) => ({
  sample: fc.oneof(
    { maxDepth: 3 },
    fc.constantFrom(...LEAVES),
    fc.tuple(tie('sample'), tie('sample')).chain(([a, b]) => {
      const fields = { first_field: a.type, second_field: b.type }
      const object = fc.record({ firstField: a.value, secondField: b.value })
      const few = { maxLength: 3, maxKeys: 3 }
      const result = fc.oneof(
        a.value.map((value) => ({ ok: true, value })),
        b.value.map((error) => ({ ok: false, error })),
      )
      return fc.constantFrom<Sample>(
        { type: t.list(a.type), value: fc.array(a.value, few) },
        { type: t.tuple(a.type, b.type), value: fc.tuple(a.value, b.value) },
        { type: t.set(a.type), value: a.value.map((value) => new Set([value])) },
        { type: t.map(t.integer, a.type), value: a.value.map((value) => new Map([[7, value]])) },
        { type: t.record(t.string, a.type), value: fc.dictionary(text, a.value, few) },
        { type: t.object(fields), value: object },
        { type: t.keyword(fields), value: object },
        { type: t.struct('Mirror.Record', fields), value: object },
        { type: t.nullable(a.type), value: fc.option(a.value) },
        { type: t.result(a.type, b.type), value: result },
      )
    }),
  ),
}))

type Mirror = Record<'echo' | 'show' | 'random' | 'difference', (...args: unknown[]) => Promise<unknown>>

describeOtp(
  'values that pass through Elixir',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode

    const mirror = (type: Type = t.term): Mirror => {
      const specs = { echo: t.spec('echo', [type], type), show: t.spec('show', [type]) }
      return createClient<Mirror>(node, elixir.name, 'Mirror', { specs, timeout: 30_000 })
    }

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
      await elixir.eval(`${MIRROR}\n:ok`, { timeout: 100_000 })
    })

    it('return to JavaScript unchanged, for every type', async () => {
      allowWarnings('is a bigint, beyond 2^53')
      const typed = sample.chain(({ type, value }) => fc.tuple(fc.constant(type), value))
      const property = fc.asyncProperty(typed, async ([type, value]) => {
        // Cloning drops the symbol that marks a received struct.
        expect(structuredClone(await mirror(type).echo(value))).toEqual(structuredClone(value))
      })
      await fc.assert(property, { seed, numRuns: RUNS })
    })

    it('mean the same to Elixir', async () => {
      const same = (type: Type, value: fc.Arbitrary<unknown>) => value.map((it) => [type, it, it] as const)
      const cases = fc.oneof(
        same(t.date, day),
        same(t.time(), clock),
        same(t.naiveDateTime(), naive),
        same(t.uri, url),
        instant.map((date) => [t.dateTime(), date, date.getTime()] as const),
        fc.integer().map((whole) => [t.float, whole, true] as const),
      )
      const property = fc.asyncProperty(cases, async ([type, value, shown]) => {
        expect(await mirror(type).show(value)).toBe(shown)
      })
      await fc.assert(property, { seed, numRuns: RUNS })
    })

    it('return to Elixir unchanged after a spread, without any declared type', async () => {
      const property = fc.asyncProperty(fc.nat(), async (number) => {
        const received = (await mirror().random(number)) as object
        expect(await mirror().difference({ ...received }, number)).toBeNull()
      })
      await fc.assert(property, { seed, numRuns: RUNS })
    })
  },
  { elixir: true },
)
