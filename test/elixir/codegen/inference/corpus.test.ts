/** @module-tag long */
// Checks inferred types against what the functions in `corpus/` returned when they ran on Ecto and PostgreSQL.

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../../src/base/node-argument.ts'
import { type ClientNode, fromElixir, t, type UntypedClient } from '../../../../src/elixir/client/index.ts'
import { text } from '../../../../src/elixir/codegen/forms.ts'
import { readModules } from '../../../../src/elixir/codegen/module-reader.ts'
import { nameMethods } from '../../../../src/elixir/codegen/naming.ts'
import { summarize } from '../../../../src/elixir/codegen/summary.ts'
import { atom, type Term } from '../../../../src/erlang/term/index.ts'
import { recordedApp } from '../../client/recorded-app.ts'
import { generate, signaturesIn } from '../../client/support.ts'
import { compile, top } from '../compile.ts'

const CONTEXTS = ['Logic', 'Queries', 'Writes', 'Edges']
const moduleOf = (context: string): string => `Elixir.MyApp.Shop.${context}`
const sources = ['schemas', ...CONTEXTS].map((name) => `../../codegen/inference/corpus/${name.toLowerCase()}.ex`)
const call = recordedApp('corpus', sources)

/** Written for a client from version 0.5.0. */
const RELEASED_PROGRAM = `
  export async function restock(queries: all.QueriesClient, writes: all.WritesClient): Promise<all.Item | undefined> {
    const item: all.Item = await queries.preloadGiven()
    const [other] = await queries.preloadGivenNested([])
    const updated = await writes.update(item, { name: item.maker?.name ?? other?.maker?.coupons?.[0]?.token })
    await writes.update(await writes.blank(), { stock: 1 })
    await writes.delete(await writes.upsert())
    const deleted = await writes.delete(updated.ok ? updated.value : item)
    return deleted.ok ? deleted.value : undefined
  }`

/** A function that returns its argument returns the same form of the struct, and no wider one. */
const PASSED_THROUGH = `
  declare const writes: all.WritesClient
  const same = await writes.same(await writes.named())
  fits<typeof same.id>(null)
  fits<string>(same.name)
  fits<all.Item[]>(await Promise.all([await writes.createWithNilItem()].map(writes.same)))`

/** Types that pick the forms of a struct out of a result. They are the objects that have exactly its keys. */
const FORMS = `
  type Forms<Value, Struct> = Value extends Date | Uint8Array ? never
    : Value extends readonly (infer Item)[] ? Forms<Item, Struct>
    : Value extends { ok: true; value: infer Item } | { entries: infer Item } ? Forms<Item, Struct>
    : [keyof Value, keyof Struct] extends [keyof Struct, keyof Value] ? Value : never
  type Returned<Client, Struct> = {
    [Name in keyof Client]: Client[Name] extends (...args: never) => Promise<infer Value> ? Forms<Value, Struct> : never
  }[keyof Client]
  declare function some<Type>(): Type
  declare function returned<Struct>(): ${CONTEXTS.map((it) => `Returned<all.${it}Client, Struct>`).join(' | ')}`

/** Statements that pass every returned form of a struct to every parameter that takes the struct. */
async function pairs(): Promise<string[]> {
  const apis = await readModules(call, CONTEXTS.map(moduleOf), { infer: true })
  const nameOf = (module: string): string => `all.${module.split('.').at(-1)}`
  return apis.flatMap(({ module, functions }) =>
    [...nameMethods([...functions.keys()])].flatMap(([name, method]) =>
      (functions.get(name)?.at(-1)?.parameters ?? []).flatMap(({ shape }, i, parameters) => {
        if (shape.kind !== 'reference' || shape.target.shape?.kind !== 'struct') return []
        const args = parameters.map(() => 'some<never>()').with(i, `returned<${nameOf(shape.target.module)}>()`)
        return `some<${nameOf(module)}Client>().${method}(${args})`
      }),
    ),
  )
}

/** The TypeScript source of a converted value. */
function literal(value: unknown): string {
  if (value instanceof Date) return 'new Date()'
  if (value instanceof Uint8Array) return 'new Uint8Array()'
  if (value instanceof Map) return `new Map(${literal([...value])})`
  if (Array.isArray(value)) return `[${value.map(literal).join(', ')}]`
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value !== 'object' || value === null) return JSON.stringify(value) ?? 'undefined'
  return `{ ${Object.entries(value).map(([key, item]) => `${JSON.stringify(key)}: ${literal(item)}`)} }`
}

const nodeReturning = (result: Term) =>
  ({ [NODE_INTERNALS]: { selectors: { call: async () => result } } }) as unknown as ClientNode

/** Makes each recorded call through a generated client. Returns statements that compile if the results fit. */
async function replay(context: string, file: string): Promise<string[]> {
  const calls = (await call('Elixir.MyApp.Calls', 'run', [atom(moduleOf(context))])) as unknown as [
    Term,
    Term[],
    Term,
  ][]
  const methods = nameMethods([...new Set(calls.map(([name]) => text(name)))])
  const generated = await import(file)
  const argument = t.union(generated.itemType, t.keyword())
  const create = generated[`create${context}Client`] as (node: ClientNode, target: string) => UntypedClient

  const statements: string[] = []
  for (const [name, args, result] of calls) {
    const method = methods.get(text(name)) as string
    const value = await create(nodeReturning(result), 'my_app@*')[method]?.(
      ...args.map((arg) => fromElixir(arg, argument)),
    )
    statements.push(`fits<Awaited<ReturnType<all.${context}Client['${method}']>>>(${literal(value)})`)
  }
  return statements
}

it('infers no type that a returned value contradicts, and accepts what it returns', { timeout: 240_000 }, async () => {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-corpus-'))
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => {
    warn.mockRestore()
    rmSync(folder, { recursive: true })
  })

  const source = await generate(call, CONTEXTS.map(moduleOf), true)
  const file = join(folder, 'client.mts')
  writeFileSync(file, source.replaceAll('../../../../', top.replaceAll('\\', '/')))
  const statements: string[] = []
  for (const context of CONTEXTS) statements.push(...(await replay(context, file)))
  const { createWritesClient } = await import(file)
  const runs = (await call('Elixir.MyApp.Calls', 'run', [atom(moduleOf('Writes'))])) as Term[][]
  const writes = createWritesClient(nodeReturning(runs.find(([name]) => text(name) === 'named')?.[2]), 'my_app@*')
  await writes.same(await writes.named())

  const accepted = await pairs()
  const lines = [
    "import type * as all from './client.mts'",
    'declare function fits<Type>(value: Type): void',
    ...statements,
    ...accepted,
    '// @ts-expect-error: some forms are wider than the struct',
    'fits<all.Item>(returned<all.Item>())',
    ...(FORMS + RELEASED_PROGRAM + PASSED_THROUGH).split('\n'),
  ]
  writeFileSync(join(folder, 'results.mts'), lines.join('\n'))
  const errors = (await compile(folder, 'es2024')).replace(
    /results\.mts\((\d+),\d+\)/g,
    (_, line) => `${lines[line - 1]}`,
  )
  expect.soft(errors).toBe('')
  expect(accepted.length).toBeGreaterThan(25)
  expect.soft(warn.mock.calls).toEqual([])
  const secret = fromElixir({ __struct__: atom('Elixir.MyApp.Vault.Secret'), id: 1, hash: 'secret' })
  expect(JSON.stringify(secret)).toBe('{"id":1}')
  expect(new Set(statements.map((it) => it.split('>>>')[0])).size).toBeGreaterThan(150)
})

it('infers the committed signatures', { timeout: 240_000 }, async () => {
  const lines: string[] = []
  for (const context of CONTEXTS)
    lines.push(`# ${context}`, ...signaturesIn(await generate(call, [moduleOf(context)], true)))
  await expect(`${lines.join('\n')}\n`).toMatchFileSnapshot('corpus/signatures.txt')
})

it('suggests only specs that help twice', async () => {
  const apis = await readModules(call, [moduleOf('Specified')], { infer: true })

  expect(summarize(apis).filter((line) => line.includes('called by'))).toEqual([
    '  MyApp.Shop.Specified.shared/1 (called by 2 of them)',
  ])
})

it('lists all results that contain unknown only on request', { timeout: 240_000 }, async () => {
  const modules = [moduleOf('Writes')]
  const apis = await readModules(call, modules, { infer: true })
  const signatures = signaturesIn(await generate(call, modules, true))
  const untyped = new Set(signatures.filter((it) => /Promise<.*unknown/.test(it)).map((it) => it.split(/[(<]/)[0])).size

  expect(summarize(apis)).toContain(`  and ${untyped - 5} more (--verbose lists them)`)
  expect(summarize(apis, { verbose: true }).filter((line) => /^ .*\/\d$/.test(line))).toHaveLength(untyped)
})
