/**
 * Tests docs/calls/data-types.md: the values that it describes reach a real Elixir node as it says.
 *
 * @module-tag slow
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { blocksOf } from './pages.ts'
import { Programs, programOf } from './type-script.ts'

const page = 'docs/calls/data-types.md'

const program = `
import { atom, type Sendable, startNode } from 'tsunagi'
const [, , app = ''] = process.argv
const node = await startNode({ name: \`dates\${process.pid}@127.0.0.1\`, connectTo: app })
await node.ready()
const inspect = async (term: Sendable) => console.log(await node.rpc(app, 'Elixir.Kernel', 'inspect', [term]))
await inspect(new Date('2026-12-24T18:00:00.250Z'))
await inspect({ __struct__: atom('Elixir.Date'), calendar: atom('Elixir.Calendar.ISO'), year: 2026, month: 12, day: 24 })
await inspect([undefined, null])
console.log(await node.rpc(app, 'Elixir.MapSet', 'to_list', [new Set([1, 2])]))
const there = await node.rpc(app, 'Elixir.DateTime', 'from_unix!', [1_798_135_200_250, atom('millisecond')])
console.log(String((there as { __struct__: unknown }).__struct__))
await node.close()`

describeOtp(
  page,
  (release) => {
    it("sends and receives structs and dates in Elixir's format", async () => {
      const folder = mkdtempSync(join(tmpdir(), 'tsunagi-terms-'))
      try {
        await using scene = await Scene.open(release)
        const elixir = await scene.elixir()
        const programs = new Programs(folder)
        const [block] = blocksOf(page).filter(({ hidden }) => !hidden)
        if (block === undefined) throw new Error(`${page} has no code`)
        programs.add('dates', programOf([{ ...block, text: program }]))
        expect(await programs.errors()).toEqual([])
        const env = { ERL_EPMD_PORT: String(scene.epmdPort), TSUNAGI_COOKIE: 'secret' }
        await using child = startNodeProcess([programs.compiled('dates'), elixir.name], { env, cwd: folder })
        await child.exited
        expect(child.output).toEqual([
          '~U[2026-12-24 18:00:00.250Z]',
          '~D[2026-12-24]',
          '[nil, nil]',
          '[ 1, 2 ]',
          'Elixir.DateTime',
        ])
      } finally {
        rmSync(folder, { recursive: true, force: true })
      }
    })
  },
  { elixir: true },
)
