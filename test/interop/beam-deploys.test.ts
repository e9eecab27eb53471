/** @module-tag slow */

import { dirname } from 'node:path'
import { expect, it } from 'vitest'
import { createClient } from '../../src/elixir/client/index.ts'
import { atom } from '../../src/erlang/term/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { Folder } from '../config/folder.ts'
import { OsProcess } from '../support/os-process.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'
import { describeTools } from '../support/tools.ts'
import { compileElixir, packageFile } from './support/elixir-package.ts'

/** `Shop.Repo` stands for Ecto's. On the given node, `held/1` waits for a message or for the repo to stop. */
const SHOP = `
  defmodule Shop do
    def start(_, _) do
      pause(:slow_start)
      repo = %{id: :repo, start: {Agent, :start_link, [fn -> 0 end, [name: Shop.Repo]]}}
      Supervisor.start_link([repo | Application.get_env(:shop, :children, [])], strategy: :one_for_one)
    end
    def stop(_), do: pause(:slow_stop)
    defp pause(name) do
      if Application.get_env(:shop, name) do
        Process.register(self(), name)
        receive do: (:continue -> :ok)
      end
    end
    def where, do: Agent.get(Shop.Repo, fn _ -> node() end)
    def fail, do: raise("attempt #{Agent.get_and_update(Shop.Repo, &{&1 + 1, &1 + 1})}")
    def held(on) do
      if on == to_string(node()) do
        Process.monitor(Shop.Repo)
        Process.register(self(), :held)
        receive do: (_ -> :ok)
      end
      where()
    end
  end
  :application.load({:application, :shop, modules: [Shop], mod: {Shop, []}})`

interface Shop {
  where(): Promise<string>
  fail(): Promise<never>
  held(on: string): Promise<string>
}

const DRAIN = atom('Elixir.Tsunagi.Drain')
const start = (beam: OtpNode) => beam.eval(':ok = Application.start(:shop)')
const holds = (beam: OtpNode) => sees(beam, 'is_pid(Process.whereis(:held))', 'true')

describeOtp(
  'calls to a BEAM application',
  (release) => {
    const scene = Scene.forEach(release)

    async function deploy(idempotent: (keyof Shop)[] = []) {
      const [old, node] = await scene.connected('elixir', { mesh: false })
      const next = await scene.elixir()
      await node.connect(next.name)
      for (const beam of [old, next]) await beam.eval(SHOP)
      return { old, next, node, shop: createClient<Shop>(node, '*@*', 'Shop', { timeout: 30_000, idempotent }) }
    }

    it('wait for it to start, and are retried only if its shutdown interrupted them', async () => {
      const { old, next, shop } = await deploy(['held', 'fail'])
      const early = Promise.all([shop.where(), shop.where()])
      await start(old)
      expect(await early).toEqual([old.name, old.name])
      await expect(shop.fail()).rejects.toThrow('attempt 1')

      const interrupted = shop.held(old.name)
      await holds(old)
      await start(next)
      await old.eval('Application.stop(:shop)')
      expect(await interrupted).toBe(next.name)
      expect(await Promise.all([shop.where(), shop.where()])).toEqual([next.name, next.name])
    })

    it('wait while it starts or restarts, and do not disturb it', async () => {
      const { old, node, shop } = await deploy()
      const impatient = node.proxy<Shop>({ nodes: old.name }, 'Elixir.Shop', { timeout: 50 })
      await old.eval('Application.put_env(:shop, :slow_start, true)')

      for (let round = 0; round < 2; round++) {
        await old.eval('spawn(Application, :start, [:shop])')
        await sees(old, 'is_pid(Process.whereis(:slow_start))', 'true')
        await expect
          .poll(() => impatient.where().catch(String), { timeout: 20_000 })
          .toContain(`application is not running on ${old.name}`)
        const early = shop.where()
        await old.eval('send(:slow_start, :continue)')
        expect(await early).toBe(old.name)
        await old.eval(':ok = Application.stop(:shop)')
      }
    })

    it('avoid a node that has yet to load it', { tags: ['long'] }, async () => {
      const { old, next, shop } = await deploy()
      await next.eval('Application.unload(:shop)')
      await start(old)
      await expect.poll(() => shop.where(), { timeout: 20_000 }).toBe(old.name)

      expect(await Promise.all([shop.where(), shop.where()])).toEqual([old.name, old.name])
    })

    it('go elsewhere while it is still stopping', { tags: ['long'] }, async () => {
      const { old, next, shop } = await deploy(['held'])
      await old.eval('Application.put_env(:shop, :slow_stop, true)')
      await start(old)
      const interrupted = shop.held(old.name).catch(String)
      await holds(old)
      await start(next)

      await old.eval('spawn(Application, :stop, [:shop])')
      expect(await interrupted).toBe(next.name)
      expect(await Promise.all([shop.where(), shop.where()])).toEqual([next.name, next.name])
      await old.eval('send(:slow_stop, :continue)')
    })

    it('are not repeated unless idempotent, and say why no node is available', { tags: ['long'] }, async () => {
      const { old, node, shop } = await deploy()
      await start(old)
      const interrupted = shop.held(old.name).catch((error: unknown) => error)
      await holds(old)
      await old.eval('Application.stop(:shop)')
      expect(await interrupted).toMatchObject({ code: 'ERR_RPC_EXCEPTION', class: 'exit' })

      const impatient = node.proxy<Shop>({ nodes: old.name }, 'Elixir.Shop', { timeout: 50 })
      await expect
        .poll(() => impatient.where().catch(String), { timeout: 20_000 })
        .toContain(`application is not running on ${old.name}`)
    })

    it('reach libraries and included applications, which need not be started', { tags: ['long'] }, async () => {
      const { old, node, shop } = await deploy()
      await old.eval(`
        defmodule Tax, do: def(rate, do: 19)
        :application.load({:application, :tax, modules: [Tax], included_applications: [:shop]})
        Shop.start(:normal, [])`)

      expect(await shop.where()).toBe(old.name)
      expect(await createClient(node, old.name, 'Tax', { timeout: 30_000 }).rate?.()).toBe(19)
    })

    it('finish before a node with Tsunagi.Drain stops, while new ones go elsewhere', { tags: ['long'] }, async () => {
      const { old, next, node, shop } = await deploy()
      await compileElixir(old, packageFile('trace.ex'), packageFile('drain.ex'))
      await old.eval('Application.put_env(:shop, :children, [{Tsunagi.Drain, timeout: 60_000}])')
      await start(old)
      const running = shop.held(old.name)
      await holds(old)
      await start(next)

      await old.eval('System.stop()')
      await sees(old, 'Process.info(Process.whereis(:held), :monitored_by) |> elem(1) |> length()', '2')
      expect(await Promise.all([shop.where(), shop.where()])).toEqual([next.name, next.name])
      const late = internalsOf(node).selectors.rpc.call(old.name, 'Elixir.Shop', 'where', [], {}, DRAIN)
      await expect(late).rejects.toMatchObject({ code: 'ERR_RPC_REFUSED', reason: atom('unavailable') })
      await old.eval('send(:held, :continue)')
      expect(await running).toBe(old.name)
    })
  },
  { elixir: true },
)

describeTools('calls to a node that runs Mix', ['elixir'], () => {
  it('wait while it compiles and starts the application', { tags: ['long'], timeout: 120_000 }, async () => {
    using folder = new Folder()
    await using scene = await Scene.open()
    const [node, name] = [await scene.node({ mesh: false }), scene.name('mix')]
    folder.write('shop.ex', SHOP.replace(/:application\.load.*/, 'Process.sleep(500)'))
    const cwd = dirname(
      folder.write(
        'mix.exs',
        `true = Node.connect(:"${node.name}")
         defmodule Shop.MixProject do
           use Mix.Project
           def project, do: [app: :shop, version: "1.0.0", elixirc_paths: ["."]]
           def application, do: [mod: {Shop, []}]
         end`,
      ),
    )
    const env = { ...process.env, ERL_EPMD_PORT: String(scene.epmdPort), ERL_FLAGS: '-start_epmd false' }
    scene.own(
      new OsProcess('elixir', ['--name', name, '--cookie', scene.cookie, '-S', 'mix', 'run', '--no-halt'], {
        cwd,
        env,
      }),
    )

    const where = (module: string) => createClient<Shop>(node, name, module, { timeout: 90_000 }).where()
    expect(await where('Shop')).toBe(name)
    await expect(where('Shpo')).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
  })
})
