/** @module-tag long */
/** The rows of `docs/beam/what-works.md` that need no third-party library. */
import { beforeAll, expect, it, vi } from 'vitest'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees, type TestNode } from '../support/scene.ts'
import { nodeProcess } from './support/node-process.ts'

describeOtp(
  'an Elixir node that uses a Tsunagi node',
  (release) => {
    const scene = Scene.forAll(release)
    let elixir: OtpNode
    let node: TestNode

    beforeAll(async () => {
      ;[elixir, node] = await scene.connected('elixir', { mesh: false })
      node.expose({ pricing: { quote: () => 4.5 } })
      await node.start({ handleCall: (request) => request }, { name: 'echo' })
    })

    const run = (code: string) =>
      elixir.eval(`
        node = :"${node.name}"
        ask = fn m, f, a -> try do :erpc.call(node, m, f, a) catch :error, {:exception, why, _} -> why end end
        ${code}`)

    it.each([
      ['Node.ping(node)', ':pong'],
      ['ask.(:erlang, :node, []) == node and ask.(Node, :self, []) == node', 'true'],
      ['ask.(Node, :list, []) == [node()] and ask.(Node, :list, [:connected]) == [node()]', 'true'],
      ['ask.(Node, :list, [[:visible, :this]]) == [node(), node]', 'true'],
      ['{ask.(Node, :list, [:hidden]), ask.(Node, :list, [:other])}', '{[], :badarg}'],
      ['ask.(Process, :alive?, [ask.(Process, :whereis, [:echo])])', 'true'],
      ['ask.(Process, :info, [ask.(Process, :whereis, [:echo])])', ':undef'],
      ['ask.(:erlang, :process_info, [ask.(Process, :whereis, [:echo])])', ':undef'],
      ['elem(:sys.get_status({:echo, node}), 0)', ':status'],
      // What Livebook's attached runtime and Observer ask for.
      ['ask.(System, :version, [])', ':undef'],
      ['ask.(:observer_backend, :sys_info, [])', ':undef'],
    ])('evaluates %s to %s', async (code, value) => {
      expect(await run(code)).toBe(value)
    })

    it('supervises a task locally, because there is no remote Task.Supervisor', async () => {
      const remote = 'Task.Supervisor.async({MyApp.Tasks, node}, :pricing, :quote, ["tea"])'
      expect(await run(`try do ${remote} catch :exit, {why, _} -> why end`)).toBe(':noproc')

      const local = 'Task.Supervisor.async(sup, :erpc, :call, [node, :pricing, :quote, ["tea"]])'
      expect(await run(`{:ok, sup} = Task.Supervisor.start_link(); Task.await(${local}, 15_000)`)).toBe('4.5')
    })

    it('gets no answer from :dbg.n', async () => {
      await run(':dbg.tracer(); Process.register(spawn(fn -> :dbg.n(node) end), :tracing)')
      await vi.waitFor(() => expect(node.log.messages('warn').join()).toContain('dbg:do_relay'), { timeout: 20_000 })
      const wait =
        'ref = Process.monitor(:tracing); receive do {:DOWN, ^ref, _, _, _} -> :returned after 300 -> :waiting end'
      expect(await run(wait)).toBe(':waiting')
    })
  },
  { elixir: true },
)

describeOtp('a Tsunagi node that is not running its event loop', (release) => {
  const register = 'Self = self(), spawn(fun() -> Self ! global:register_name(job, Self) end)'

  it('stalls global registrations until it resumes, if it is visible', async () => {
    await using scene = await Scene.open(release)
    const [erl, name] = [await scene.erl(), scene.name('ts')]
    const child = await nodeProcess(scene, name, { visible: true, connectTo: erl.name })
    await sees(erl, 'nodes()', `['${name}']`)
    await erl.eval('global:sync()')

    child.kill('SIGSTOP')
    expect(await erl.eval(`${register}, receive yes -> yes after 1000 -> stalled end`)).toBe('stalled')
    child.kill('SIGCONT')
    expect(await erl.eval('receive yes -> yes end')).toBe('yes')
  })

  it('does not stall them if it is hidden', async () => {
    await using scene = await Scene.open(release)
    const [erl, name] = [await scene.erl(), scene.name('ts')]
    const child = await nodeProcess(scene, name, { connectTo: erl.name })
    await sees(erl, 'nodes(hidden)', `['${name}']`)

    child.kill('SIGSTOP')
    expect(await erl.eval(`${register}, receive yes -> yes end`)).toBe('yes')
  })
})

describeOtp('a hidden node with a longer tick time than its peer', (release) => {
  it('stays connected while it only receives messages', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl({ args: ['-kernel', 'net_ticktime', '2'] })
    const node = await scene.node({ mesh: false })
    const outcome = await erl.eval(`
      pong = net_adm:ping('${node.name}'),
      monitor_node('${node.name}', true),
      timer:apply_interval(50, erlang, send, [{sink, '${node.name}'}, reading]),
      receive {nodedown, _} -> dropped after 5000 -> connected end`)
    expect(outcome).toBe('connected')
  })
})
