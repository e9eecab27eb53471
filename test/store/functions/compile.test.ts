import { expect, it } from 'vitest'
import { compile, stackFileName } from '../../../src/store/functions/compile.ts'
import { SourceChecker } from '../../../src/store/functions/source-checker.ts'
import { errorOf } from './support.ts'

const checker = new SourceChecker({ functionBytes: 10_000, globals: [], imports: new Set(['m', 'absent']) })
const modules = new Map([['m', 'data:text/javascript,export const x = 7']])

const made = (source: string, name = 'sum') => {
  const checked = checker.check(source, name)
  return { fn: compile({ ...checked, name, modules }), file: stackFileName({ ...checked, name }) }
}

it('stack traces show the function, its version, and its own lines and columns', async () => {
  const { fn, file } = made(
    '(a, b) => {\n  const inner = () => {\n    throw new Error("oops")\n  }\n  return inner()\n}',
  )
  expect(file).toMatch(/^tsunagi:function\/sum@[0-9a-f]{8}\.js$/)
  const { stack } = await errorOf(() => fn(1, 2))
  expect(stack?.split('\n').slice(0, 3)).toEqual(['Error: oops', `    at inner (${file}:3:11)`, `    at ${file}:5:10`])
})

it('columns are correct after an import', async () => {
  const { fn, file } = made('async ($____0) => { await import("m"); throw new Error("oops") }')
  const { stack } = await errorOf(() => fn())
  expect(stack).toContain(`${file}:1:46`)
})

it('file names are valid paths', () => {
  expect(stackFileName({ name: 'a/b c?#"', hash: '0123456789' })).toBe(
    'tsunagi:function/a%2Fb%20c%3F%23%22@01234567.js',
  )
})

it('only allowed modules are loaded, from the location that the node configures', async () => {
  expect(await made('async () => (await import("m")).x').fn()).toBe(7)
  expect(await errorOf(() => made('() => import("absent")').fn())).toMatchObject({ code: 'ERR_FUNCTION_REFUSED' })
})

it('functions run in strict mode, without a `this`', async () => {
  expect(made('function () { return (function () { return this })() }').fn()).toBe(undefined)
  await expect(made('async (o) => { o.x = 1 }').fn(Object.freeze({}))).rejects.toThrow(TypeError)
})

it('functions create values in the realm of the caller', () => {
  expect(made('() => []').fn()).toBeInstanceOf(Array)
  expect(made('() => new TypeError("x")').fn()).toBeInstanceOf(TypeError)
})

it('the error says if this version of Node.js does not support the syntax', async () => {
  const source = '() => %x'
  const error = await errorOf(() => compile({ source, hash: '0123456789', imports: [], name: 'f', modules }))
  expect(error).toMatchObject({ code: 'ERR_FUNCTION_SOURCE', function: 'f', problems: [{ line: 1 }] })
  expect(error.cause).toBeInstanceOf(SyntaxError)
})
