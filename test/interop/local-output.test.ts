/** @module-tag long */
import { beforeAll, expect, it } from 'vitest'
import { createClient } from '../../src/elixir/client/client.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees, type TestNode } from '../support/scene.ts'

interface Shop {
  report(tag: string): Promise<unknown>
}

const SHOP = `
  defmodule Shop do
    require Logger

    def report(tag) do
      IO.puts("printed #{tag}")
      Logger.error("logged #{tag}")
    end

    def start_task do
      {:ok, task} = Task.start(fn ->
        receive do: (:go -> report("later"))
        raise "no paper"
      end)
      Process.register(task, :task)
    end
  end`

describeOtp(
  'by default, an Elixir function',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir', { mesh: false })
      await elixir.eval(`{:ok, _} = Application.ensure_all_started(:logger)\n${SHOP}\n:ok`)
    })

    async function expectReport(tag: string): Promise<void> {
      await elixir.waitForOutput(new RegExp(`printed ${tag}$`))
      expect(await elixir.waitForOutput(new RegExp(`logged ${tag}$`))).toContain('[error]')
    }

    const ways: Record<string, (tag: string) => unknown> = {
      rpc: (tag) => node.rpc(elixir.name, 'Elixir.Shop', 'report', [tag]),
      rpcCast: (tag) => node.rpcCast(elixir.name, 'Elixir.Shop', 'report', [tag]),
      rpcMulticall: (tag) => node.rpcMulticall([elixir.name], 'Elixir.Shop', 'report', [tag]),
      spawnAt: (tag) => node.spawnAt(elixir.name, 'Elixir.Shop', 'report', [tag]),
      proxy: (tag) => node.proxy<Shop>({ nodes: 'ex*@*' }, 'Elixir.Shop').report(tag),
      client: (tag) => createClient<Shop>(node, elixir.name, 'Shop').report(tag),
    }

    it.each(Object.entries(ways))('prints and logs on its own node when it runs through %s', async (tag, run) => {
      await run(tag)
      await expectReport(tag)
      expect(node.log.messages('error')).toEqual([])
    })

    it('prints and logs on its own node when its cast has to open the connection', async () => {
      const other = await scene.node({ mesh: false })
      other.rpcCast(elixir.name, 'Elixir.Shop', 'report', ['first'])
      await expectReport('first')
    })

    it('starts tasks that can print, log and report their crash after the caller has left', async () => {
      const caller = await scene.node({ mesh: false })
      await caller.rpc(elixir.name, 'Elixir.Shop', 'start_task')
      await caller.leave()
      await sees(elixir, `:"${caller.name}" in Node.list(:connected)`, 'false')

      await elixir.eval('send(:task, :go)')
      await expectReport('later')
      await elixir.waitForOutput(/\(RuntimeError\) no paper/)
    })
  },
  { elixir: true },
)
