/** @module-tag long */
/** Follows docs/beam/from-beam-libraries.md: runs each program with the commands and sessions that the page shows. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { loadPhoenix, startPubSub } from '../interop/support/phoenix.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'
import { blocksOf, read, top } from './pages.ts'

const page = 'docs/beam/from-beam-libraries.md'
const folder = 'examples/beam-libraries'

function blocksIn(library: string, ...languages: string[]): string[] {
  const section = read(page)
    .split(/^## /m)
    .find((text) => text.startsWith(`${library}\n`))
  return blocksOf(page, section ?? '').flatMap(({ language, text }) => (languages.includes(language) ? [text] : []))
}

/** Runs a section's `node` command. */
function run(scene: Scene, library: string, index = 0): OsProcess {
  const commands = Array.from(
    blocksIn(library, 'sh')
      .join('\n')
      .matchAll(/^node (.*?) +#/gm),
    ([, args]) => args!,
  )
  const env = { ERL_EPMD_PORT: String(scene.epmdPort) }
  return scene.own(startNodeProcess(commands[index]!.split(' '), { cwd: join(top, folder), env }))
}

/** Starts a section's `iex` or `erl`. */
async function startShell(scene: Scene, library: string): Promise<OtpNode> {
  const [, shell, name, cookie] = /^(iex|erl) -+name (\S+) -+\w*cookie (\S+)$/m.exec(
    blocksIn(library, 'sh').join('\n'),
  )!
  return await scene[shell === 'iex' ? 'elixir' : 'erl']({ name: name!, cookie: cookie! })
}

/** Evaluates each line of a section's session, and expects the result that follows it. */
async function followSession(shell: OtpNode, library: string): Promise<void> {
  const steps = [
    ...blocksIn(library, 'elixir', 'erlang')
      .join('\n')
      .matchAll(/^(.*?)\.?\n[#%]=> (.*)$/gm),
  ]
  expect(steps).not.toEqual([])
  for (const [, code, result] of steps) await sees(shell, code!, result!)
}

async function expectCleanExit(program: OsProcess): Promise<void> {
  program.kill('SIGINT')
  expect(await program.exited, program.output.join('\n')).toEqual({ code: 0, signal: null })
}

it.each(readdirSync(join(top, folder)))(`${page} shows %s as it is`, (file) => {
  expect(read(page)).toContain(`\n${read(`${folder}/${file}`)}\`\`\``)
})

it('clustorage.mjs computes its value once, and keeps it when the loader restarts', async () => {
  await using scene = await Scene.open()
  const start = async (index: number) => {
    const program = run(scene, 'Clustorage', index)
    await program.waitForOutput(/^5$/)
    return program
  }
  const loader = await start(0)
  const other = await start(1)
  await expectCleanExit(loader)
  // After this long, a node that only redials the loader does so too rarely to reach it before it starts.
  await sleep(3000)
  const restarted = await start(0)

  for (const { output } of [loader, other, restarted]) expect(output).toContain(`world, from process ${loader.pid}`)
  for (const program of [other, restarted]) await expectCleanExit(program)
})

describeOtp(
  page,
  (release) => {
    it.each([
      ['KantanCluster', /^node1@127\.0\.0\.1 measured 21\.5 °C$/, /^node2@127\.0\.0\.1 is connected$/],
      ['gen_cluster', /a@127\.0\.0\.1/, /^connected to a@127\.0\.0\.1$/],
      ['interconnect_nodes', /is ready$/, /^nodeup: b@127\.0\.0\.1$/],
      ['Barnacle', /is ready$/, /^found my_app@127\.0\.0\.1$/],
    ])('has a program for %s that works with its session', async (library, started, connected) => {
      await using scene = await Scene.open(release)
      const program = run(scene, library)
      await program.waitForOutput(started)

      await followSession(await startShell(scene, library), library)
      await program.waitForOutput(connected)
      await expectCleanExit(program)
    })
  },
  { elixir: true },
)

describeOtp(
  page,
  (release) => {
    it('has a program for KantanCluster that receives what Elixir publishes', async () => {
      await using scene = await Scene.open(release)
      const program = run(scene, 'KantanCluster')
      const shell = await startShell(scene, 'KantanCluster')
      await loadPhoenix(shell)
      await startPubSub(shell, 'KantanCluster.PubSub')
      await sees(shell, ':pg.get_members(Phoenix.PubSub, KantanCluster.PubSub.Adapter) |> length()', '2')

      await shell.eval(blocksIn('KantanCluster', 'elixir').at(-1)!)
      await program.waitForOutput(/^node2@127\.0\.0\.1 measured 30\.1 °C$/)
      await expectCleanExit(program)
    })
  },
  { library: 'phoenix_pubsub' },
)
