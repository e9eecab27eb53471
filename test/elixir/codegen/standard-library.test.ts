import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it, onTestFinished } from 'vitest'
import { printClientFile } from '../../../src/elixir/codegen/client-file.ts'
import { readModules } from '../../../src/elixir/codegen/module-reader.ts'
import { describeOtp } from '../../support/releases.ts'
import { Scene } from '../../support/scene.ts'
import { remoteCall } from '../client/support.ts'
import { compile, top } from './compile.ts'

const ELIXIR_MODULES =
  `Access Agent Application Base Calendar Code Date DateTime DynamicSupervisor Enum File Float GenServer
  IO Integer Kernel Keyword List Macro Map MapSet NaiveDateTime Path Process Range Regex Registry String Supervisor
  System Task Time URI Version`.split(/\s+/)
const MODULES = [...ELIXIR_MODULES.map((name) => `Elixir.${name}`), 'calendar', 'lists', 'maps', 'queue']

describeOtp(
  'clients for the standard library',
  (release) => {
    it('compile under --strict and work', { tags: ['long'], timeout: 240_000 }, async () => {
      const folder = mkdtempSync(join(tmpdir(), 'tsunagi-types-'))
      onTestFinished(() => rmSync(folder, { recursive: true }))
      mkdirSync(join(folder, 'node_modules'))
      symlinkSync(top, join(folder, 'node_modules/tsunagi'), 'junction')

      await using scene = await Scene.open(release)
      const [elixir, node] = await scene.connected('elixir')
      const apis = await readModules(remoteCall(node, elixir), MODULES, { infer: true })
      for (const api of apis) writeFileSync(join(folder, `${api.module}.mts`), printClientFile([api]))
      writeFileSync(join(folder, 'all.mts'), printClientFile(apis))
      writeFileSync(join(folder, 'program.mts'), PROGRAM)

      expect(await compile(folder)).toBe('')
      const env = { ERL_EPMD_PORT: String(scene.epmdPort), TSUNAGI_COOKIE: scene.cookie, PEER: elixir.name }
      const tsx = join(top, 'node_modules/tsx/dist/cli.mjs')
      const { stdout } = await promisify(execFile)(process.execPath, [tsx, join(folder, 'program.mts')], { env })
      expect(JSON.parse(stdout)).toEqual([
        '2024-03-01',
        { ok: false, error: 'invalid_date' },
        ['a', 'b'],
        '1970-01-01T00:01:00.000Z',
        'https://example.com/b',
        [2, '.5'],
        [3, 2, 1],
        ['x'],
      ])
    })
  },
  { elixir: true },
)

const PROGRAM = `
import { startNode } from 'tsunagi'
import * as all from './all.mts'

const peer = process.env.PEER ?? ''
const node = await startNode({ name: 'program@127.0.0.1', listen: false })
const options = { timeout: 30_000 }
const dates = all.createDateClient(node, peer, options)
const queue = all.createQueueClient(node, peer, options)

console.log(JSON.stringify([
  await dates.add('2024-02-28', 2),
  await dates.new(2026, 2, 30),
  await all.createStringClient(node, peer, options).split(',a,b', ',', { trim: true }),
  await all.createDateTimeClient(node, peer, options).add(new Date(0), 60),
  await all.createURIClient(node, peer, options).merge('https://example.com/a', '/b'),
  await all.createIntegerClient(node, peer, options).parse('2.5'),
  await all.createListsClient(node, peer, options).reverse([1, 2, 3]),
  await queue.toList(await queue.in('x', await queue.new())),
]))
await node.close()
`
