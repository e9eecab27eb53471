/** Tests docs/data-types.md: the page's functions exchange structs and dates with a real Elixir node. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { blocksOf } from './pages.ts'
import { Programs, programOf } from './type-script.ts'

const page = 'docs/data-types.md'

/** Code to append after the page's date functions. */
const asking = `
import { atom, startNode, type Term, tuple } from 'tsunagi'
const [, , app = ''] = process.argv
const node = await startNode({ name: \`dates\${process.pid}@127.0.0.1\`, connectTo: app })
await node.ready()
const inspect = async (term: Term) => console.log(await node.rpc(app, 'Elixir.Kernel', 'inspect', [term]))
await inspect(toDateTime(new Date('2026-12-24T18:00:00.250Z')))
await inspect({ __struct__: atom('Elixir.Date'), calendar: atom('Elixir.Calendar.ISO'), year: 2026, month: 12, day: 24 })
await inspect([undefined, null])
const set = { __struct__: atom('Elixir.MapSet'), map: new Map([[1, []], [2, []]]) }
console.log(await node.rpc(app, 'Elixir.MapSet', 'to_list', [set]))
const there = (await node.rpc(app, 'Elixir.DateTime', 'from_unix!', [1_798_135_200_250, atom('millisecond')])) as ReturnType<typeof toDateTime>
console.log(fromDateTime(there).toISOString())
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
        const dates = blocksOf(page).filter(({ hidden, text }) => !hidden && text.includes('function toDateTime'))
        const [first] = dates
        if (first === undefined) throw new Error(`${page} has no functions for dates`)
        programs.add('dates', programOf([...dates, { ...first, text: asking }]))
        expect(await programs.errors()).toEqual([])
        const env = { ERL_EPMD_PORT: String(scene.epmdPort), TSUNAGI_COOKIE: 'secret' }
        await using program = startNodeProcess([programs.compiled('dates'), elixir.name], { env, cwd: folder })
        await program.exited
        expect(program.output).toEqual([
          '~U[2026-12-24 18:00:00.250000Z]',
          '~D[2026-12-24]',
          '[:undefined, nil]',
          '[ 1, 2 ]',
          '2026-12-24T18:00:00.250Z',
        ])
      } finally {
        rmSync(folder, { recursive: true, force: true })
      }
    })
  },
  { elixir: true },
)
