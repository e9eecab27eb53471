/** @module-tag long */

import { expect, it } from 'vitest'
import type { NodeEvent } from '../../src/erlang/peers/node-reports.ts'
import { event } from '../support/cluster.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { openProcess, Scene, sees } from '../support/scene.ts'
import { nodeProcess } from './support/node-process.ts'

/** Subscribes the node's evaluator, and collects the events. */
const watch = (erl: OtpNode, options: string) => erl.eval(`net_kernel:monitor_nodes(true, ${options})`)

/** The evaluator's next event, with its info list sorted. */
const next = (erl: OtpNode) =>
  erl.eval(`receive {Event, N, Info} when Event =:= nodeup; Event =:= nodedown -> {Event, N, lists:sort(Info)} end`)

/** Checks that no other event arrived. */
const nothingElse = async (erl: OtpNode) =>
  expect(
    await erl.eval(
      'receive Other when element(1, Other) =:= nodeup; element(1, Other) =:= nodedown -> Other after 0 -> none end',
    ),
  ).toBe('none')

describeOtp('net_kernel:monitor_nodes on Tsunagi nodes', (release) => {
  it('reports once when a hidden node goes up or down, with the reason', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    await watch(erl, '[{node_type, all}, nodedown_reason]')
    const name = scene.name('ts')
    const up = `{nodeup,'${name}',[{node_type,hidden}]}`
    const down = (reason: string) => `{nodedown,'${name}',[{node_type,hidden},{nodedown_reason,${reason}}]}`

    const first = await scene.node({ name, connectTo: erl.name })
    expect(await next(erl)).toBe(up)
    await first.close()
    expect(await next(erl)).toBe(down('connection_closed'))

    const second = await scene.node({ name })
    await second.connect(erl.name)
    expect(await next(erl)).toBe(up)
    await second.disconnect(erl.name)
    expect(await next(erl)).toBe(down('connection_closed'))

    await second.connect(erl.name)
    expect(await next(erl)).toBe(up)
    await erl.eval(`erlang:disconnect_node('${name}')`)
    // `connect` made the connection persistent, so it is soon restored.
    expect(await next(erl)).toBe(down('disconnect'))
    expect(await next(erl)).toBe(up)
    await second.close()
    expect(await next(erl)).toBe(down('connection_closed'))
    await nothingElse(erl)
  })

  it('reports visible nodes by default, and hidden nodes only on request', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    await watch(erl, '[nodedown_reason]')
    const hidden = await scene.node({ connectTo: erl.name, mesh: false })
    await hidden.ready({ timeout: 20_000 })
    const visible = await scene.node({ visible: true, connectTo: erl.name })
    expect(await next(erl)).toBe(`{nodeup,'${visible.name}',[]}`)
    await hidden.close()
    await sees(erl, 'nodes(hidden)', '[]')
    await visible.close()
    expect(await next(erl)).toBe(`{nodedown,'${visible.name}',[{nodedown_reason,connection_closed}]}`)
    await nothingElse(erl)
  })

  it('reports a killed node as down, and as up again under the same name', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    await watch(erl, '[{node_type, hidden}, nodedown_reason]')
    const name = scene.name('ts')
    const up = `{nodeup,'${name}',[{node_type,hidden}]}`
    const child = await nodeProcess(scene, name, { connectTo: erl.name })
    expect(await next(erl)).toBe(up)
    child.kill()
    expect(await next(erl)).toBe(`{nodedown,'${name}',[{node_type,hidden},{nodedown_reason,connection_closed}]}`)
    await child.exited
    await nodeProcess(scene, name, { connectTo: erl.name })
    expect(await next(erl)).toBe(up)
    await nothingElse(erl)
  })
})

describeOtp('monitorNodes on BEAM nodes', (release) => {
  it('reports once when a node goes up or down, with the reason and its kind', async () => {
    await using scene = await Scene.open(release)
    const [visible, hidden] = [await scene.erl(), await scene.erl({ hidden: true })]
    const node = await scene.node({ mesh: false })
    const all = node.monitorNodes()
    const some = node.monitorNodes({ nodeType: 'hidden' })
    const take = async (events = all): Promise<NodeEvent> => (await events.next()).value as NodeEvent

    await node.connect(visible.name)
    expect(await take()).toEqual({
      type: 'nodeup',
      node: visible.name,
      info: { nodeType: 'visible', connectionId: 1 },
    })
    await hidden.eval(`net_kernel:connect_node('${node.name}')`)
    const up = { type: 'nodeup', node: hidden.name, info: { nodeType: 'hidden', connectionId: 2 } }
    expect([await take(), await take(some)]).toEqual([up, up])

    await node.disconnect(visible.name)
    expect(await take()).toMatchObject({ type: 'nodedown', node: visible.name, info: { reason: 'disconnect' } })
    await hidden.eval(`erlang:disconnect_node('${node.name}')`)
    const down = {
      type: 'nodedown',
      node: hidden.name,
      info: { nodeType: 'hidden', connectionId: 2, reason: 'connection_closed' },
    }
    expect([await take(), await take(some)]).toEqual([down, down])

    await node.connect(visible.name)
    expect(await take()).toMatchObject({ type: 'nodeup', node: visible.name, info: { connectionId: 3 } })
    // The node shuts down gracefully, as with init:stop().
    visible.kill('SIGTERM')
    expect(await take()).toMatchObject({ type: 'nodedown', node: visible.name, info: { reason: 'connection_closed' } })
    // No more events arrived: the iterator yields any buffered events before it finishes.
    await node.close()
    expect([await all.next(), await some.next()]).toEqual([
      { value: undefined, done: true },
      { value: undefined, done: true },
    ])
  })

  it('emits its events before any message from the next incarnation of the node', async () => {
    await using scene = await Scene.open(release)
    const name = scene.name('erl')
    const node = await scene.node({ mesh: false })
    const order: string[] = []
    node.on('nodeup', (peer) => void order.push(`up ${peer}`))
    node.on('nodedown', (peer) => void order.push(`down ${peer}`))
    const inbox = await openProcess(node, { name: 'inbox' })
    const say = async (erl: OtpNode, word: string) => {
      await erl.eval(`{inbox, '${node.name}'} ! ${word}`)
      order.push(String(await inbox.receive()))
    }
    const first = await scene.erl({ name })
    await say(first, 'first')
    const down = event(node, 'nodedown', name)
    first.kill()
    await first.process.exited
    await down
    await say(await scene.erl({ name }), 'second')
    expect(order).toEqual([`up ${name}`, 'first', `down ${name}`, `up ${name}`, 'second'])
  })
})
