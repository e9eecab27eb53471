/** @module-tag long */
/** For each correction, a program that is wrong on 0.9.0, and one that uses the old behavior and works on both. */
import { describe, expect, it } from 'vitest'
import * as today from '../../src/index.ts'
import { event } from '../support/cluster.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { type Build, describeRelease } from './build.ts'

describeRelease('0.9.0', 'a node beside the BEAM', (released) => {
  describeOtp('whose behavior was corrected', (release) => {
    const scene = Scene.forEach(release)
    const builds = [
      ['0.9.0', released],
      ['this version', today],
    ] as const

    async function start(build: Build, options: today.StartOptions = {}): Promise<today.TsunagiNode> {
      const epmd = { port: scene.epmdPort, serve: false }
      const common = { name: scene.name('ts'), cookie: scene.cookie, epmd, mesh: false, logger: build.silentLogger }
      return scene.own(await build.startNode({ ...common, ...options }))
    }

    describe('when asked for its name and its peers', () => {
      async function ask({ name }: today.TsunagiNode): Promise<string> {
        const erl = await scene.erl()
        return await erl.eval(`
          Ask = fun(M, F) -> try erpc:call('${name}', M, F, []) catch error:{exception, Why, _} -> Why end end,
          [Ask(erlang, node), Ask('Elixir.Node', self), Ask('Elixir.Node', list)]`)
      }

      it('answers, where 0.9.0 fails with undef', async () => {
        expect(await ask(await start(released))).toBe('[undef,undef,undef]')
        const node = await start(today)
        expect(await ask(node)).toMatch(new RegExp(`^\\['${node.name}','${node.name}',\\['erl\\w+@127.0.0.1'\\]\\]$`))
      })

      it.each(builds)("runs the program's own functions on %s", async (_, build) => {
        const node = await start(build)
        node.expose('erlang', { node: () => 1 })
        node.expose('Elixir.Node', { self: () => 2, list: () => 3 })
        expect(await ask(node)).toBe('[1,2,3]')
      })
    })

    describe('with a peer that has a short tick time', () => {
      const startPeer = () => scene.erl({ args: ['-kernel', 'net_ticktime', '2'] })

      /** Leaves the link idle for up to `ms`, and returns what the peer has seen. */
      async function idle(build: Build, ms: number): Promise<string> {
        const [erl, node] = [await startPeer(), await start(build)]
        return await erl.eval(`
          net_kernel:monitor_nodes(true, [nodedown_reason, {node_type, all}]),
          pong = net_adm:ping('${node.name}'),
          receive {nodedown, _, Info} -> proplists:get_value(nodedown_reason, Info)
          after ${ms} -> connected end`)
      }

      it('stays connected while idle, where 0.9.0 is dropped', async () => {
        expect(await idle(released, 15_000)).toBe('net_tick_timeout')
        expect(await idle(today, 5000)).toBe('connected')
      })

      it.each(builds)('still detects through an equal tick time that the peer is frozen, on %s', async (_, build) => {
        const [erl, node] = [await startPeer(), await start(build, { netTickTime: 2000 })]
        await node.connect(erl.name)
        const down = event(node, 'nodedown', erl.name)
        erl.kill('SIGSTOP')
        expect((await down)[1].reason).toBe('net_tick_timeout')
      })
    })
  })
})
