import { expect, it } from 'vitest'
import { recordedApp } from './recorded-app.ts'
import { expectedSignatures, fixture, generate, signaturesIn } from './support.ts'

const call = recordedApp('contexts', ['contexts.ex', 'awkward.ex'])

it('infers the committed client for contexts without specs', async () => {
  const modules = ['Accounts', 'Accounts.Visit', 'Catalog'].map((name) => `Elixir.MyApp.${name}`)
  await expect(await generate(call, modules, true)).toMatchFileSnapshot(fixture('contexts.ts'))
})

it('leaves unknown what the code of a context does not prove', async () => {
  expect(signaturesIn(await generate(call, ['Elixir.MyApp.Awkward'], true))).toEqual(expectedSignatures('awkward.ex'))
})

it("keeps the keys of an Oban job's args, with or without inference", async () => {
  const args = async (infer: boolean) =>
    /t\.spec\(\s*'new',\s*\[(.*)\],/.exec(await generate(call, ['Elixir.Oban.Job'], infer))?.[1]

  expect(await args(true)).toBe('t.record(t.union(t.string, t.atom), t.data)')
  expect(await args(false)).toBe(await args(true))
})
