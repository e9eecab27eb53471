// Runs the generator against a recording of an application that depends on Oban, has `fixtures/awkward.ex` in `lib`,
// and was made by Phoenix's generators:
//
//     mix phx.new my_app
//     mix phx.gen.auth Accounts User users
//     mix phx.gen.context Catalog Product products name price:decimal address_line_1 meta:map status:enum:draft:live
//
// To update the recording, start that application, and set TSUNAGI_RECORD_NODE to its name and TSUNAGI_RECORD_COOKIE.
import { afterAll, expect, it } from 'vitest'
import { startNode } from '../../../src/start/tsunagi.ts'
import { Recording } from './recording.ts'
import { expectedSignatures, fixture, generate, signaturesIn } from './support.ts'

const TITLE = 'phoenix-1.8-oban-2.23'
const { TSUNAGI_RECORD_NODE: peer, TSUNAGI_RECORD_COOKIE: cookie = '' } = process.env
let call = (Recording.all(TITLE)[0] ?? new Recording(TITLE)).replay

if (peer !== undefined) {
  const node = await startNode({ name: 'recorder@127.0.0.1', cookie, listen: false })
  const recording = new Recording(TITLE)
  call = recording.record(node, peer, { keepsDocs: false })
  afterAll(async () => {
    recording.save()
    await node.close()
  })
}

it('infers the committed client for generated contexts', async () => {
  const modules = ['Accounts', 'Accounts.Scope', 'Catalog'].map((name) => `Elixir.MyApp.${name}`)
  await expect(await generate(call, modules, true)).toMatchFileSnapshot(fixture('generated-app.ts'))
})

it('leaves unknown what the code of a context does not prove', async () => {
  expect(signaturesIn(await generate(call, ['Elixir.MyApp.Awkward'], true))).toEqual(expectedSignatures('awkward.ex'))
})

it('applies the default arguments of Oban.insert only to the clause that allows them', async () => {
  const overloads = signaturesIn(await generate(call, ['Elixir.Oban'])).filter((it) => it.startsWith('insert('))

  expect(overloads).toContain('insert(changeset: Changeset): Promise<Result<Job, unknown>>')
  expect(overloads.filter((it) => it.endsWith('<Multi>')).map((it) => it.split(', ').length)).toEqual([3, 5])
})

it("keeps the keys of a job's args, except in clients without inference", async () => {
  const args = async (infer: boolean) =>
    /t\.spec\(\s*'new',\s*\[\s*(.*),/.exec(await generate(call, ['Elixir.Oban.Job'], infer))?.[1]

  expect(await args(true)).toBe('t.record(t.union(t.string, t.atom), t.data)')
  expect(await args(false)).toBe('argsType')
})
