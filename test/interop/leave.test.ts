/** @module-tag slow */
import { setTimeout as pause } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { atom, type From, noReply } from '../../src/index.ts'
import { event } from '../support/cluster.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees, type TestNode } from '../support/scene.ts'

describeOtp('a node that leaves', (release) => {
  it('finishes the calls of a BEAM node before disconnecting, and is unregistered while it does', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const node = await scene.node()
    let asked: From | undefined
    const handleCall = (_request: unknown, from: From): typeof noReply => {
      asked = from
      return noReply
    }
    await node.start({ handleCall }, { name: 'server' })
    await node.connect(erl.name, { timeout: 60_000 })
    const call = erl.eval(`gen_server:call({server, '${node.name}'}, question, 60000)`, {
      apart: true,
      timeout: 60_000,
    })
    await expect.poll(() => asked, { timeout: 60_000 }).toBeDefined()
    const down = event(node, 'nodedown', erl.name)
    const left = node.leave({ deadline: Number.POSITIVE_INFINITY })
    const [alive] = node.name.split('@')
    await sees(erl, `erl_epmd:port_please("${alive}", {127,0,0,1})`, 'noport')
    expect(await erl.eval(`lists:member('${node.name}', nodes(connected))`)).toBe('true')
    asked?.reply('answer')
    expect(await call).toBe('<<"answer">>')
    await left
    await down
    await sees(erl, `lists:member('${node.name}', nodes(connected))`, 'false')
  })

  it('fails no call from a BEAM node that reaches its servers through their group', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    await erl.eval('element(1, pg:start(pg))')
    const serve = async (): Promise<TestNode> => {
      const node = await scene.node()
      node.pg().join(atom('servers'), await node.start({ handleCall: (request) => pause(1, request) }))
      await node.connect(erl.name, { timeout: 60_000 })
      return node
    }
    const [leaves] = [await serve(), await serve()]
    await sees(erl, 'length(pg:get_members(servers))', '2')
    const asking = erl.eval(
      `Ask = fun Ask(Left) ->
         Pids = pg:get_members(servers),
         [ok = gen_server:call(Pid, ok) || Pid <- Pids],
         case Pids of [_] when Left =:= 0 -> done; [_] -> Ask(Left - 1); _ -> Ask(Left) end
       end, Ask(100)`,
      { apart: true, timeout: 60_000 },
    )
    await leaves.leave({ deadline: Number.POSITIVE_INFINITY })
    expect(await asking).toBe('done')
  })
})
