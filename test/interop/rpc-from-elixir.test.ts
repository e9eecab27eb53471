/** What Elixir code can rely on when it calls into a Tsunagi node. */
import { readFile } from 'node:fs/promises'
import { beforeAll, expect, it } from 'vitest'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, type TestNode } from '../support/scene.ts'

describeOtp(
  'an Elixir caller',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir')
    })

    const run = (code: string) => elixir.eval(`service = :"${node.name}"\n${code}`)

    it("gets a JavaScript error's code in the top stack frame, next to the usual reason", async () => {
      const fail = (code: unknown): never => {
        throw Object.assign(new RangeError('sold out'), { code })
      }
      node.expose('stock', { fail })
      const call = (code: string) =>
        run(`try do :erpc.call(service, :stock, :fail, [${code}]) catch :error, {:exception, reason, stack} ->
          true = Exception.format(:error, reason, stack) =~ "sold out"
          [{:stock, :fail, 1, location}] = stack
          {reason, location}
        end`)
      expect(await call('"SOLD_OUT"')).toBe('{{:RangeError, "sold out"}, [code: "SOLD_OUT"]}')
      expect(await call('409')).toBe('{{:RangeError, "sold out"}, [code: 409]}')
      expect(await call('%{secret: 1}')).toBe('{{:RangeError, "sold out"}, []}')
    })

    it('gets the code when a GenServer crashes, even if the error has no stack frames', async () => {
      const handleCall = async () => {
        const error = await readFile('/no/such/file').catch((thrown: Error) => thrown)
        throw Object.assign(error, { stack: '' })
      }
      await node.start({ handleCall }, { name: 'files' })
      const call = `try do GenServer.call({:files, service}, :read) catch
        :exit, {{{name, _message}, [{_, _, _, location} | _]}, _call} -> {name, location[:code]} end`
      expect(await run(call)).toBe('{:Error, "ENOENT"}')
    })

    it('can look up a process, and check whether it is alive', async () => {
      const server = await node.start({ handleCall: () => 1 }, { name: 'Elixir.Renderer' })
      const whereis = (name: string) =>
        `for module <- [Process, GenServer, :erlang], do: :erpc.call(service, module, :whereis, [${name}])`
      const alive = `[:erpc.call(service, Process, :alive?, [pid]), :erpc.call(service, :erlang, :is_process_alive, [pid])]`
      const found = `[pid, pid, pid] = ${whereis('Renderer')}; Process.put(:renderer, pid); {node(pid) == service, ${alive}}`
      expect(await run(found)).toBe('{true, [true, true]}')

      await server.close()
      expect(await run(`pid = Process.get(:renderer); ${alive}`)).toBe('[false, false]')
      expect(await run(whereis('Renderer'))).toBe('[nil, nil, :undefined]')
      const foreign =
        'try do :erpc.call(service, Process, :alive?, [self()]) catch :error, {_, reason, _} -> reason end'
      expect(await run(foreign)).toBe(':badarg')
    })

    it("reaches the application's own version of a lookup function, while it is exposed", async () => {
      const call = ':erpc.call(service, Process, :whereis, [:nobody])'
      const exposure = node.expose('Elixir.Process', { whereis: (_name) => 'custom' })
      expect(await run(call)).toBe('"custom"')
      await exposure.close()
      expect(await run(call)).toBe('nil')
    })

    it('causes one warning for each module that is not exposed', async () => {
      node.expose('known', { one: () => 1 })
      await run(`
        for module <- [Cachex.Actions.Put, Cachex.Actions.Put, :known, :code] do
          {:badrpc, _} = :rpc.call(service, module, :execute, [1, 2])
        end
        {:badrpc, _} = :rpc.block_call(service, Swarm.Tracker, :track, [])`)
      expect(node.log.messages('warn').filter((message) => message.includes('not exposed'))).toEqual([
        expect.stringContaining(`${elixir.name} called 'Elixir.Cachex.Actions.Put':execute/2`),
        expect.stringContaining("'Elixir.Swarm.Tracker':track/0"),
      ])
    })
  },
  { elixir: true },
)
