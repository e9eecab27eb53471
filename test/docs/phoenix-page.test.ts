/** Tests docs/beam/phoenix.md: runs the service against an Elixir node, and follows the page's steps in order. */
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { CLUSTER_FILES, compileElixir } from '../interop/support/elixir-package.ts'
import { loadPhoenix, startPubSub } from '../interop/support/phoenix.ts'
import { startNodeProcess } from '../support/child.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'
import { blocksOf, top } from './pages.ts'
import { Programs, programOf } from './type-script.ts'

const page = 'docs/beam/phoenix.md'
const blocks = blocksOf(page)
const elixirBlock = (start: string): string => {
  const block = blocks.find(({ language, text }) => language === 'elixir' && text.startsWith(start))
  expect(block, start).toBeDefined()
  return block?.text ?? ''
}

describeOtp(
  page,
  (release) => {
    it('works as documented', async () => {
      const folder = mkdtempSync(join(tmpdir(), 'tsunagi-phoenix-'))
      try {
        await using scene = await Scene.open(release)
        const elixir = await scene.elixir()
        await loadPhoenix(elixir)
        await startPubSub(elixir, 'MyApp.PubSub')
        const env = { ERL_EPMD_PORT: String(scene.epmdPort), TSUNAGI_COOKIE: 'secret' }

        // The service, with the LiveDashboard example added.
        mkdirSync(join(folder, 'node_modules'))
        symlinkSync(top, join(folder, 'node_modules/tsunagi'))
        copyFileSync(join(top, 'examples/live-dashboard.mjs'), join(folder, 'live-dashboard.mjs'))
        const source = [
          "import { exposeLiveDashboard } from './live-dashboard.mjs'",
          blocks.find(({ file }) => file === 'invoices.mjs')?.text,
          'exposeLiveDashboard(node)',
        ]
        writeFileSync(join(folder, 'invoices.mjs'), source.join('\n'))
        const NAME = scene.name('service')
        await using service = startNodeProcess(['invoices.mjs'], {
          cwd: folder,
          env: { ...env, APP: elixir.name, NAME },
        })
        await service.waitForOutput(new RegExp(`^${elixir.name} is connected$`))
        await sees(elixir, `:pg.get_members(Phoenix.PubSub, MyApp.PubSub.Adapter) |> length()`, '2')
        await elixir.eval(elixirBlock('renderer =').replaceAll('invoices@127.0.0.1', NAME))
        await elixir.waitForOutput(/^<h1>Invoice 42<\/h1>$/)
        await service.waitForOutput(/^received \{order_paid,42\}$/)

        // Calls in both directions.
        await elixir.eval(`${elixirBlock('defmodule MyApp.Stock').replace('{:ok, _} =', '{:ok, supervisor} =')}
          Process.unlink(supervisor)`)
        const programs = new Programs(join(folder, 'programs'))
        const run = blocks.filter((block) => ['ts', 'js'].includes(block.language) && block.run)
        programs.add('run', programOf(run))
        expect(await programs.errors()).toEqual([])
        await using calls = startNodeProcess([programs.compiled('run'), elixir.name], { env, cwd: programs.folder })
        await calls.waitForOutput(/^3$/)
        await calls.waitForOutput(/^\[ 'tea', 'toast' \]$/)
        const other = await elixir.eval(
          'hd(for n <- Node.list(:hidden), String.starts_with?(to_string(n), "calls"), do: n)',
        )

        // The Elixir package's client for any instance.
        await compileElixir(elixir, ...CLUSTER_FILES)
        await elixir.eval(
          '{:ok, pid} = Supervisor.start_link([Tsunagi.RPC], strategy: :one_for_one); Process.unlink(pid)',
        )
        await sees(elixir, 'length(Tsunagi.RPC.instances(:pricing))', '1')
        expect(await elixir.eval(elixirBlock(':erpc.call').replace(':"invoices@127.0.0.1"', other))).toBe('4.5')
        expect(await elixir.eval(elixirBlock('Tsunagi.RPC.call'))).toBe('{:ok, 4.5}')

        // The calls that LiveDashboard makes for its Home page, and the fields that it reads from the replies.
        const home = `
          node = :"${NAME}"
          info = Phoenix.LiveDashboard.SystemInfo
          {:file, _} = :erpc.call(node, :code, :is_loaded, [info])
          %{dashboard_running?: true, system_info: _, applications: [], modules: [], processes: []} =
            :erpc.call(node, info, :capabilities_callback, [[{:process, Logger}]])
          %{system_info: system, system_limits: limits, system_usage: usage, environment: []} =
            :erpc.call(node, info, :info_callback, [[], :my_app])
          for usage <- [usage, :erpc.call(node, info, :usage_callback, [])] do
            {_, _} = usage.io
            0 = usage.total_run_queue - usage.cpu_run_queue
            true = usage.uptime > 0
            for key <- [:atoms, :ports, :processes], do: true = usage[key] / limits[key] <= 1
            for key <- [:atom, :binary, :code, :ets, :process, :other], do: true = usage.memory[key] <= usage.memory.total
          end
          Enum.join([system.banner, system.system_architecture, system.elixir_version, system.phoenix_version, system.app_version], " ")`
        expect(await elixir.eval(home)).toMatch(/^"Node\.js v[\d.]+ \w+ None None None"$/)
      } finally {
        rmSync(folder, { recursive: true, force: true })
      }
    })
  },
  { library: 'phoenix_pubsub' },
)
