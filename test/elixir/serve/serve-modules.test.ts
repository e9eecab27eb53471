/** @module-tag long */
import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { build, transformWithOxc } from 'vite'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { atom, type Term, type Tuple, tuple } from '../../../src/erlang/term/index.ts'
import { programs, ServedProcess } from './served-process.ts'

const OK = atom('ok')
const ERROR = atom('error')
/** The result of `call` for a reply that is not a tuple. */
const RESTART = [atom('restart')]
const top = fileURLToPath(new URL('../../../', import.meta.url))
const home = mkdtempSync(join(tmpdir(), 'tsunagi-serve-'))
const folder = join(home, 'js')

/** Writes a file in the served folder. Each write gets a later modification time, however fast the test runs. */
let time = 1_800_000_000
function write(file: string, text: string): void {
  const path = join(folder, file)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
  utimesSync(path, ++time, time)
}

beforeAll(() => {
  write('math.mjs', 'export const add = (a, b) => a + b\nexport default (x) => x * 2')
  write('common.js', 'exports.deep = { get: function () { return this.value }, value: 7 }\nexports.secret = class {}')
  write('function.js', 'module.exports = (x) => [x]')
  write('inner/index.js', 'exports.one = () => 1')
  write('top-level-await.mjs', 'const seven = await 7\nexport const get = () => seven')
  write('echo.mjs', 'export const echo = (x) => x\nexport const type = (x) => Object(x).constructor.name')
  write('node_modules/cowsay/package.json', '{ "name": "cowsay", "exports": "./main.js" }')
  write('node_modules/cowsay/main.js', "exports.say = (text) => text + '!'")
  write('../outside.js', 'exports.run = () => 1')
  write('../node_modules/above/index.js', 'exports.run = () => 1')
})
afterAll(() => rmSync(home, { recursive: true }))

describe.each(Object.entries(programs))('the %s', (_name, program) => {
  it('calls functions of ES modules, CommonJS modules and packages', async () => {
    await using served = new ServedProcess([...program, folder])
    expect(await served.call(['math.mjs', 'add'], [1, 2])).toEqual([OK, 3])
    expect(await served.call(['./math.mjs'], [4])).toEqual([OK, 8])
    expect(await served.call(['common', 'deep', 'get'])).toEqual([OK, 7])
    expect(await served.call(['function'], ['x'])).toEqual([OK, ['x']])
    expect(await served.call(['top-level-await.mjs', 'get'])).toEqual([OK, 7])
    expect(await served.call(['inner', 'one'])).toEqual([OK, 1])
    expect(await served.call(['cowsay', 'say'], ['moo'])).toEqual([OK, 'moo!'])
  })

  it('exits when the pipe closes', async () => {
    await using served = new ServedProcess([...program, folder])
    await served.call(['math.mjs', 'add'], [1, 2])
    expect(await served.close()).toBe(0)
  })

  it('reports that it needs pipes when started manually', () => {
    const { status, stderr } = spawnSync(process.execPath, [...program, folder], { encoding: 'utf8' })
    expect(status).toBe(1)
    expect(stderr).toContain('there are no pipes to serve')
  })
})

describe('a served folder', () => {
  it('serves nothing outside the folder, and no inherited built-ins', async () => {
    await using served = new ServedProcess([...programs.worker, folder])
    const missing = ['../outside', join(home, 'outside.js'), 'above', 'fs', 'node:fs', 'inner/../../outside', '..', '']
    for (const name of missing) {
      const [status, , message] = await served.call([name, 'run'])
      expect([name, status, message]).toEqual([name, ERROR, expect.stringContaining(`Cannot find module '${name}'`)])
    }
    for (const path of [['constructor'], ['deep', 'get', 'call'], ['secret', 'constructor'], ['deep', '__proto__']]) {
      const message = `Could not find function '${path.join('.')}' in module 'common'`
      expect(await served.call(['common', ...path], ['return 1'])).toEqual([
        ERROR,
        'Error',
        message,
        `Error: ${message}`,
        tuple(null, null),
      ])
    }
  })

  it('can be reached by a symbolic link, as the `priv` folder of an Elixir project is', async () => {
    symlinkSync(folder, join(home, 'link'))
    await using served = new ServedProcess([...programs.worker, join(home, 'link')])
    expect(await served.call(['math.mjs', 'add'], [1, 2])).toEqual([OK, 3])
  })

  it('explains what is wrong with a module or its name', async () => {
    write('broken.mjs', 'export const x = (;')
    await using served = new ServedProcess([...programs.worker, folder])
    const [, , extension] = await served.call(['math', 'add'])
    expect(extension).toBe(`Cannot find module 'math' in ${folder}. Did you mean 'math.mjs'?`)
    const [, , syntax] = await served.call(['broken.mjs'])
    expect(syntax).toBe(`Unexpected token ';', in ${join(folder, 'broken.mjs')} or a module that it imports`)
    const [, , missing] = await served.call(['echo.mjs'])
    expect(missing).toBe("Could not find a default function in module 'echo.mjs'")
  })

  it('runs TypeScript if Node.js supports it, and otherwise explains what to do', async () => {
    write('types.ts', 'export const double = (x: number): number => x * 2')
    write('view.tsx', 'export const view = (text: string) => <p>{text}</p>')
    await using served = new ServedProcess([...programs.worker, folder])
    const answer = await served.call(['types.ts', 'double'], [2])
    if ((process.features as { typescript?: unknown }).typescript) expect(answer).toEqual([OK, 4])
    else
      expect(answer[2]).toContain(
        `${process.version} cannot run TypeScript: use version 22.18 or newer, or compile the file`,
      )
    expect((await served.call(['types', 'double']))[2]).toContain("Did you mean 'types.ts'?")
    expect((await served.call(['view.tsx', 'view']))[2]).toContain('Node.js cannot run JSX: compile or bundle the file')
  })

  it('requests a restart when a loaded file changes, except in production', async () => {
    write('page.mjs', "import { text } from './text.mjs'\nexport default () => text")
    write('common-page.js', "const { text } = require('./common-text')\nmodule.exports = () => text")
    for (const [page, text] of [
      ['page.mjs', 'text.mjs'],
      ['common-page', 'common-text.js'],
    ] as const) {
      const content = (value: number) => `${text === 'text.mjs' ? 'export const text' : 'exports.text'} = ${value}`
      write(text, content(1))
      await using served = new ServedProcess([...programs.worker, folder])
      await using production = new ServedProcess([...programs.worker, folder], { NODE_ENV: 'production' })
      expect([await served.call([page]), await production.call([page])]).toEqual([OK, OK].map((ok) => [ok, 1]))
      write('unused.mjs', '')
      expect(await served.call([page])).toEqual([OK, 1])
      write(text, content(2))
      expect([await served.call([page]), await served.call([page])]).toEqual([RESTART, RESTART])
      expect(await production.call([page])).toEqual([OK, 1])
    }
  })
})

describe('a served function', () => {
  let served: ServedProcess
  beforeAll(() => {
    served = new ServedProcess([...programs.worker, folder])
  })
  afterAll(() => served[Symbol.asyncDispose]())

  it('is answered as soon as it finishes, regardless of other calls in flight', async () => {
    write(
      'gate.mjs',
      `const open = []
       export const pass = () => new Promise((resolve) => open.push(resolve))
       export const opened = (x) => open.pop()(x)`,
    )
    const waiting = [served.call(['gate.mjs', 'pass']), served.call(['gate.mjs', 'pass'])]
    expect(await served.call(['gate.mjs', 'opened'], ['second'])).toEqual([OK, null])
    expect(await waiting[1]).toEqual([OK, 'second'])
    await served.call(['gate.mjs', 'opened'], ['first'])
    expect(await waiting[0]).toEqual([OK, 'first'])
  })

  it('is not called if the caller has already given up', async () => {
    write(
      'count.mjs',
      `let count = 0
       export const add = (ms) => {
         for (const end = Date.now() + ms; Date.now() < end; );
         return ++count
       }`,
    )
    const first = served.call(['count.mjs', 'add'], [100])
    const second = served.call(['count.mjs', 'add'], [0])
    served.giveUp()
    expect([await first, await second]).toEqual([[OK, 1], [null]])
    expect(await served.call(['count.mjs', 'add'], [0])).toEqual([OK, 2])
    served.giveUp()
    await served.ping()
  })

  it('accepts and returns strings, bytes, numbers of any size, lists and maps', async () => {
    const values = ['é', new Uint8Array([255, 0]), 2n ** 80n, -1.5, null, true, [], { a: [{ b: 1 }] }]
    for (const value of values) {
      const [status, result] = await served.call(['echo.mjs', 'echo'], [value])
      expect(status).toBe(OK)
      expect(result instanceof Map ? Object.fromEntries(result) : result).toEqual(
        value !== null && typeof value === 'object' && 'a' in value ? { a: [new Map([['b', 1]])] } : value,
      )
    }
    const long = 'x'.repeat(5_000_000)
    expect(await served.call(['echo.mjs', 'echo'], [long])).toEqual([OK, long])
  })

  it('converts a Map to a map and a Set to a list', async () => {
    write(
      'collections.mjs',
      `export const nested = () => [new Map([['a', new Set([new Date(0)])], [1, 2]])]
       export const ambiguous = () => new Map([[NaN, 1], [null, 2]])`,
    )
    const expected = new Map<Term, Term>().set('a', ['1970-01-01T00:00:00.000Z']).set(1, 2)
    expect(await served.call(['collections.mjs', 'nested'])).toEqual([OK, [expected]])
    expect(await served.call(['collections.mjs', 'ambiguous'])).toContain('EncodeError')
  })

  it('converts any other result as JSON would', async () => {
    write(
      'values.mjs',
      `export const all = () => [new Date(0), undefined, { a: undefined, b: Buffer.from([255]) }]
       export const nothing = () => {}
       export const circle = () => { const a = {}; return (a.a = a) }`,
    )
    const date = '1970-01-01T00:00:00.000Z'
    const bytes = new Map([['b', new Uint8Array([255])]])
    expect(await served.call(['values.mjs', 'all'])).toEqual([OK, [date, null, bytes]])
    expect(await served.call(['values.mjs', 'nothing'])).toEqual([OK, null])
    expect(await served.call(['values.mjs', 'circle'])).toEqual([
      ERROR,
      'EncodeError',
      expect.stringContaining('contains itself'),
      expect.any(String),
      tuple('ERR_ENCODE', null),
    ])
    const json = new Map([
      [
        'b',
        new Map<string, Term>([
          ['type', 'Buffer'],
          ['data', [255]],
        ]),
      ],
    ])
    expect(await served.call(['values.mjs', 'all'], [], 'json')).toEqual([OK, [date, null, json]])
  })

  it('fails with the name, message and stack of its error, without Tsunagi or Node.js frames', async () => {
    write(
      'errors.mjs',
      `export const inner = () => { throw new TypeError('oops') }
       export const outer = async () => { await null; inner() }
       export const file = () => process.getBuiltinModule('fs').readFileSync('/nowhere')
       export const text = () => { throw 'just text' }; export const object = () => { throw { message: 'plain' } }
       export const caused = () => { throw new Error('outer', { cause: new RangeError('inner') }) }`,
    )
    const url = pathToFileURL(join(folder, 'errors.mjs'))
    const [, name, message, stack] = await served.call(['errors.mjs', 'outer'])
    expect([name, message]).toEqual(['TypeError', 'oops'])
    expect(stack).toBe(`TypeError: oops\n    at inner (${url}:1:36)\n    at Module.outer (${url}:2:55)`)
    expect((await served.call(['errors.mjs', 'object']))[2]).toBe('plain')
    const [, , , fileStack] = await served.call(['errors.mjs', 'file'])
    expect((fileStack as string).split('\n')[1]).toContain(`${url}:3`)
    expect((await served.call(['errors.mjs', 'caused']))[3]).toMatch(
      /^Error: outer\n.+\n\[cause\]: RangeError: inner\n/,
    )
    expect(await served.call(['errors.mjs', 'text'])).toEqual([ERROR, 'Error', 'just text', '', tuple(null, null)])
  })
})

describe('an error', () => {
  const fail = (served: ServedProcess, path: string[]) => {
    served.tell('handlers', [])
    return served.call(path)
  }

  it('includes its code and cause for pools that support them', async () => {
    write(
      'details.mjs',
      `export const file = () => process.getBuiltinModule('fs').readFileSync('/nowhere')
       export const caused = () => {
         throw new Error('outer', { cause: Object.assign(new RangeError('inner', { cause: { a: [1n] } }), { code: 7 }) })
       }
       export const circle = () => {
         const error = new Error('round')
         throw Object.assign(error, { cause: error, code: {} })
       }`,
    )
    await using served = new ServedProcess([...programs.worker, folder])
    const [, , , , details] = await fail(served, ['details.mjs', 'file'])
    expect([...(details as Tuple)]).toEqual(['ENOENT', null])
    const [code, inner] = [...((await fail(served, ['details.mjs', 'caused']))[4] as Tuple)]
    expect([code, ...(inner as Tuple)]).toEqual([
      null,
      ERROR,
      'RangeError',
      'inner',
      expect.any(String),
      expect.anything(),
    ])
    expect([...((inner as Tuple)[4] as Tuple)]).toEqual([7, tuple(atom('value'), new Map([['a', [1]]]))])
    expect((await fail(served, ['details.mjs', 'circle'])).slice(0, 3)).toEqual([ERROR, 'Error', 'round'])
  })

  it('has source-mapped locations', async () => {
    const source = 'interface Page {\n  title: string\n}\n\nexport const render = (page: Page) => page.title.trim()\n'
    const { code, map } = await transformWithOxc(source, join(folder, 'src/page.ts'))
    write('src/page.ts', source)
    write('dist/page.mjs.map', JSON.stringify({ ...map, sources: ['../src/page.ts'] }))
    write('dist/page.mjs', `${code}\n//# sourceMappingURL=page.mjs.map`)
    const inline = Buffer.from(JSON.stringify({ ...map, sources: ['../src/page.ts'] })).toString('base64')
    write('dist/inline.mjs', `${code}\n//# sourceMappingURL=data:application/json;charset=utf-8;base64,${inline}`)
    write('dist/missing.mjs', `${code}\n//# sourceMappingURL=nowhere.map`)
    await using served = new ServedProcess([...programs.worker, folder])
    for (const file of ['page', 'inline']) {
      const [, , , stack] = await served.call([`dist/${file}.mjs`, 'render'], [{}])
      expect((stack as string).split('\n')[1]).toMatch(`(${join(folder, 'src/page.ts')}:5:`)
    }
    expect((await served.call(['dist/missing.mjs', 'render'], [{}]))[3]).toContain('dist/missing.mjs:1:')
  })

  it('has locations even if the modules are bundled with Tsunagi', async () => {
    write(
      'ssr/page.ts',
      'type Page = { title: string }\n\nexport const render = async (page: Page) => page.title.trim()\n',
    )
    write(
      'ssr/worker.ts',
      `import { serveModules } from '${join(top, 'dist/elixir/serve/index.js')}'
       import * as page from './page.ts'
       serveModules({ page }).then(() => process.exit())`,
    )
    await build({
      root: folder,
      configFile: false,
      logLevel: 'error',
      build: { ssr: join(folder, 'ssr/worker.ts'), sourcemap: true, outDir: join(folder, 'bundle') },
      ssr: { noExternal: true },
    })
    await using served = new ServedProcess([join(folder, 'bundle/worker.mjs')])
    const [, , , stack] = await served.call(['page', 'render'], [{}])
    expect(stack).toMatch(/^TypeError: .*\n +at .*\(.*\/ssr\/page.ts:3:\d+\)$/)
  })
})

describe('a served stream', () => {
  beforeAll(() => {
    write(
      'stream.mjs',
      `import { PassThrough } from 'node:stream'
       let count = 0, aborted = false
       export async function* numbers(to) { while (count < to) yield ++count }
       export const counted = () => count
       export const render = () => ({
         pipe: (to) => { to.write('<p>'); to.on('close', () => { aborted = true }) },
         abort() {},
       })
       export const wasAborted = () => aborted
       export const endless = () => new PassThrough()`,
    )
  })

  it('sends two parts ahead, and batches further items until the reader has taken one', async () => {
    await using served = new ServedProcess([...programs.worker, folder])
    const parts: Term[][] = []
    let arrived = (): void => {}
    const end = served.stream(['stream.mjs', 'numbers'], [100_000], (items) => {
      parts.push(items)
      arrived()
    })
    await new Promise<void>((resolve) => {
      arrived = () => parts.length === 2 && resolve()
    })
    await served.ping()
    expect(parts).toEqual([[1], [2]])
    arrived = () => served.taken()
    served.taken()
    expect(await end).toBe(atom('done'))
    expect(parts.flat()).toEqual(Array.from({ length: 100_000 }, (_, i) => i + 1))
    expect(parts.length).toBeLessThan(1000)
  })

  it("accepts the result of React's renderToPipeableStream, and can stop it early", async () => {
    await using served = new ServedProcess([...programs.worker, folder])
    const end = await new Promise<Promise<Term>>((resolve) => {
      const answer = served.stream(['stream.mjs', 'render'], [], (items) => {
        expect(items).toEqual(['<p>'])
        served.giveUp()
        resolve(answer)
      })
    })
    expect(end).toBe(atom('done'))
    expect(await served.call(['stream.mjs', 'wasAborted'])).toEqual([OK, true])
  })

  it('is closed and reported as an error by a plain call', async () => {
    await using served = new ServedProcess([...programs.worker, folder])
    for (const name of ['numbers', 'render', 'endless']) {
      const [status, , message] = await served.call(['stream.mjs', name], [5])
      expect([status, message]).toEqual([ERROR, `${name} returned a stream: call it with Tsunagi.JS.stream!`])
    }
    expect(await served.call(['stream.mjs', 'counted'])).toEqual([OK, 0])
  })
})

it('a function calls Elixir handlers in the context of its call, even after an await', async () => {
  write(
    'shop.mjs',
    `export const price = async (name) => { await null; return (await elixir.price(name)) + 1 }
     export const fails = () => elixir.fails()`,
  )
  await using served = new ServedProcess([...programs.worker, folder])
  expect((await served.call(['shop.mjs', 'price'], ['tea']))[2]).toBe('elixir is not defined')
  served.tell('handlers', ['price', 'fails'])
  served.handler = (call, name, args) =>
    name === 'price'
      ? [true, call * 10 + args.length]
      : [false, 'KeyError', 'no tea\nat all', '    lib/shop.ex:1: Shop.price/1\n']
  const prices = Promise.all([served.call(['shop.mjs', 'price'], ['a']), served.call(['shop.mjs', 'price'], ['b'])])
  expect(await prices).toEqual([
    [OK, 22],
    [OK, 32],
  ])
  const [, name, message, stack] = await served.call(['shop.mjs', 'fails'])
  expect([name, message]).toEqual(['KeyError', 'no tea\nat all'])
  expect(stack).toBe('KeyError: no tea\nat all\n    lib/shop.ex:1: Shop.price/1')
})

it('a function reads an Elixir stream on demand', async () => {
  write(
    'input.mjs',
    `export const sum = async (items, to) => {
       let sum = 0
       for await (const item of items) if ((sum += item) >= to) break
       return sum
     }`,
  )
  await using served = new ServedProcess([...programs.worker, folder])
  const pulls: number[] = []
  let next = 0
  served.onPull = (call, index, count) => {
    pulls.push(count)
    for (let i = 0; i < count; i++) {
      if (next < 100) served.tell('item', call, index, ++next)
      else served.tell('last', call, index)
    }
  }
  const stream = tuple(atom('stream'), 0)
  expect(await served.call(['input.mjs', 'sum'], [stream, 10])).toEqual([OK, 10])
  expect(pulls).toEqual([32, 0])
  next = 0
  expect(await served.call(['input.mjs', 'sum'], [stream, 1e9])).toEqual([OK, 5050])
  expect(pulls.at(-1)).toBeGreaterThan(0)
})

it('modules that are given by name are served without a folder', async () => {
  const program = join(home, 'own-worker.mjs')
  writeFileSync(
    program,
    `import { serveModules } from '${pathToFileURL(join(top, 'dist/elixir/serve/index.mjs'))}'
     await serveModules({ math: { add: (a, b) => a + b } })
     process.exit()`,
  )
  await using served = new ServedProcess([program])
  expect(await served.call(['math', 'add'], [1, 2])).toEqual([OK, 3])
  expect((await served.call(['toString', 'call']))[0]).toBe(ERROR)
  expect(await served.close()).toBe(0)
})
