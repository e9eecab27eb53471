// Checks inferred types against what the functions in `corpus/` returned when they ran on Ecto and PostgreSQL.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type ClientNode, fromElixir, t, type UntypedClient } from '../../../src/elixir/client/index.ts'
import { text } from '../../../src/elixir/codegen/forms.ts'
import { readModules } from '../../../src/elixir/codegen/module-reader.ts'
import { nameMethods } from '../../../src/elixir/codegen/naming.ts'
import { summarize } from '../../../src/elixir/codegen/summary.ts'
import { atom, type Term } from '../../../src/erlang/term/index.ts'
import { recordedApp } from '../client/recorded-app.ts'
import { generate, signaturesIn } from '../client/support.ts'
import { compile, top } from './compile.ts'

const CONTEXTS = ['Logic', 'Queries', 'Writes', 'Edges']
const moduleOf = (context: string): string => `Elixir.MyApp.Shop.${context}`
const sources = ['schemas', ...CONTEXTS].map((name) => `../../codegen/corpus/${name.toLowerCase()}.ex`)
const call = recordedApp('corpus', sources)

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
    const node = { serviceHost: { selectors: { call: async () => result } } } as unknown as ClientNode
    const method = methods.get(text(name)) as string
    const value = await create(node, 'my_app@*')[method]?.(...args.map((arg) => fromElixir(arg, argument)))
    statements.push(`fits<Awaited<ReturnType<all.${context}Client['${method}']>>>(${literal(value)})`)
  }
  return statements
}

it('infers no type that a returned value contradicts', { timeout: 240_000 }, async () => {
  const folder = mkdtempSync(join(tmpdir(), 'tsunagi-corpus-'))
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => {
    warn.mockRestore()
    rmSync(folder, { recursive: true })
  })

  const source = await generate(call, CONTEXTS.map(moduleOf), true, true)
  const file = join(folder, 'client.mts')
  writeFileSync(file, source.replaceAll('../../../../', top.replaceAll('\\', '/')))
  const statements: string[] = []
  for (const context of CONTEXTS) statements.push(...(await replay(context, file)))

  const lines = [
    "import type * as all from './client.mts'",
    'declare function fits<Type>(value: Type): void',
    ...statements,
  ]
  writeFileSync(join(folder, 'results.mts'), lines.join('\n'))
  const errors = (await compile(folder, 'es2024')).replace(
    /results\.mts\((\d+),\d+\)/g,
    (_, line) => `${lines[line - 1]}`,
  )
  expect(errors).toBe('')
  expect(warn.mock.calls).toEqual([])
  const secret = fromElixir({ __struct__: atom('Elixir.MyApp.Vault.Secret'), id: 1, hash: 'secret' })
  expect(JSON.stringify(secret)).toBe('{"id":1}')
  expect(new Set(statements.map((it) => it.split('>>>')[0])).size).toBeGreaterThan(150)
})

it('infers the committed signatures', { timeout: 240_000 }, async () => {
  const lines: string[] = []
  for (const context of CONTEXTS)
    lines.push(`# ${context}`, ...signaturesIn(await generate(call, [moduleOf(context)], true, true)))
  await expect(`${lines.join('\n')}\n`).toMatchFileSnapshot('corpus/signatures.txt')
})

it('reports the nil of a lookup but not of a field, and suggests only specs that help twice', async () => {
  const apis = await readModules(call, [moduleOf('Specified')], { infer: true, upgrade: true, checkSpecs: true })

  expect(summarize(apis, true).filter((line) => /can return|called by/.test(line))).toEqual([
    '  MyApp.Shop.Specified.find/1 can return nil',
    '  MyApp.Shop.Specified.shared/1 (called by 2 of them)',
  ])
})
