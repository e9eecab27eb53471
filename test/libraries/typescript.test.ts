/** @module-tag long */
// Compiles an application against the packed package, with the oldest supported and the newest published TypeScript.
import { execFile } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { Folder } from '../config/folder.ts'

const top = fileURLToPath(new URL('../../', import.meta.url))

const APPLICATION = `
import { guardCall, type Interceptor, startNode, type UploadedFile, withOptions } from 'tsunagi'

declare module 'tsunagi' {
  interface Register {
    instances: 'json'
  }
}

class Order {
  id = 1
  total() {
    return 2
  }
}

class Orders {
  constructor(private readonly prefix: string) {}
  async find(id: number) {
    return Object.assign(new Order(), { id })
  }
  async *watch() {
    yield this.prefix
  }
  async attach(file: UploadedFile) {
    return file.size
  }
}

// This is how NestJS declares it.
declare const app: { get<Input = any, Result = Input>(token: (new (...args: any[]) => Input) | Function | string): Result }

const intercept: Interceptor = (_, next) => guardCall(next, { cleanup() {} })
const node = await startNode({ instances: 'json' })
node.expose({ orders: app.get(Orders) }, { intercept: [intercept] })
node.expose({ inline: { arrow: () => ({ a: 1 }), async method(id: string) { return { id } } } })

const orders = node.proxy<Orders>('orders')
const order = await withOptions(orders, { timeout: 100 }).find(1)
order.id satisfies number
// @ts-expect-error an instance arrives without its methods
order.total()
for await (const item of orders.watch()) item satisfies string
;(await orders.attach(new Blob(['a']))) satisfies number
// @ts-expect-error a callback cannot be sent
node.expose({ bad: { each: (_then: () => void) => 1 } })
`

const TYPO = `
import { startNode } from 'tsunagi'

const node = await startNode()
node.expose({ orders: { count: () => 1 } }, { concurency: 1 })
`

const compilerOptions = {
  target: 'es2022',
  module: 'nodenext',
  types: ['node'],
  strict: true,
  skipLibCheck: true,
  noEmit: true,
}

it.each(['5.4', 'latest'])(
  'TypeScript %s compiles natural code, and names a misspelled option',
  { timeout: 600_000 },
  async (typescript) => {
    using folder = new Folder({
      'package.json': JSON.stringify({ private: true, dependencies: { typescript, '@types/node': '20' } }),
      'application.mts': APPLICATION,
      'typo.mts': TYPO,
      'tsconfig.json': JSON.stringify({ compilerOptions }),
    })
    const run = (file: string, args: string[], cwd = folder.path) => promisify(execFile)(file, args, { cwd })
    await run('npm', ['pack', '--ignore-scripts', '--silent', '--pack-destination', folder.path], top)
    const packed = readdirSync(folder.path).find((name) => name.endsWith('.tgz'))
    await run('npm', ['install', '--ignore-scripts', '--no-audit', '--no-fund', `./${packed}`])

    const { stdout } = await run('node_modules/.bin/tsc', []).catch((failure: { stdout: string }) => failure)
    expect(stdout.match(/^\S.*/gm), stdout).toEqual([expect.stringMatching(/^typo\.mts/)])
    expect(stdout).toContain("'concurency'")
  },
)
