/** @module-tag long */

import { describe, expect, it } from 'vitest'
import { atom } from '../../src/erlang/term/index.ts'
import { event } from '../support/cluster.ts'
import { describeOtp } from '../support/releases.ts'
import { openProcess, Scene, sees, type TestNode } from '../support/scene.ts'

/** Whether our call reaches a node that was not connected. */
async function callReaches(node: TestNode, name: string): Promise<boolean> {
  const call = node.call({ name: 'net_kernel', node: name }, atom('longnames'), { timeout: 20_000 })
  return await call.then(
    (answer) => answer === true,
    (error) => {
      expect(error).toMatchObject({ code: 'ERR_NOCONNECTION' })
      return false
    },
  )
}

describeOtp('distAutoConnect', (release) => {
  describe('on a Tsunagi node', () => {
    it("'always' connects whenever something is sent", async () => {
      await using scene = await Scene.open(release)
      const erl = await scene.erl()
      const node = await scene.node()
      expect(await callReaches(node, erl.name)).toBe(true)
      const down = event(node, 'nodedown', erl.name)
      await erl.eval(`erlang:disconnect_node('${node.name}')`)
      await down
      expect(await callReaches(node, erl.name)).toBe(true)
    })

    it("'never' connects only on request", async () => {
      await using scene = await Scene.open(release)
      const erl = await scene.erl()
      const node = await scene.node({ distAutoConnect: 'never' })
      expect(await callReaches(node, erl.name)).toBe(false)
      expect(node.nodes('known')).toEqual([])
      await node.connect(erl.name)
      expect(await callReaches(node, erl.name)).toBe(true)
    })

    it("'once' does not reconnect after a lost connection, until one side connects explicitly", async () => {
      await using scene = await Scene.open(release)
      const erl = await scene.erl()
      const node = await scene.node({ distAutoConnect: 'once' })
      expect(await callReaches(node, erl.name)).toBe(true)
      const lose = async () => {
        const down = event(node, 'nodedown', erl.name)
        await erl.eval(`erlang:disconnect_node('${node.name}')`)
        await down
      }
      await lose()
      expect(await callReaches(node, erl.name)).toBe(false)
      const up = event(node, 'nodeup', erl.name)
      expect(await erl.eval(`net_kernel:connect_node('${node.name}')`)).toBe('true')
      await up
      expect(await callReaches(node, erl.name)).toBe(true)
      await lose()
      expect(await callReaches(node, erl.name)).toBe(false)
      expect(await node.ping(erl.name, { timeout: 20_000 })).toBe('pong')
    })
  })

  describe('on a BEAM node', () => {
    const call = (name: string) => `catch gen_server:call({net_kernel, '${name}'}, longnames)`

    it('never', async () => {
      await using scene = await Scene.open(release)
      const erl = await scene.erl({ args: ['-kernel', 'dist_auto_connect', 'never'] })
      const node = await scene.node()
      expect(await erl.eval(call(node.name))).toMatch(/nodedown/)
      expect(await erl.eval(`net_kernel:connect_node('${node.name}')`)).toBe('true')
      expect(await erl.eval(call(node.name))).toBe('true')
    })

    it('once', async () => {
      await using scene = await Scene.open(release)
      const erl = await scene.erl({ args: ['-kernel', 'dist_auto_connect', 'once'] })
      const node = await scene.node()
      expect(await erl.eval(call(node.name))).toBe('true')
      await node.disconnect(erl.name)
      await sees(erl, 'nodes(connected)', '[]')
      expect(await erl.eval(call(node.name))).toMatch(/nodedown/)
      // A barred node may still open the connection from its side.
      await node.connect(erl.name)
      expect(await erl.eval(call(node.name))).toBe('true')
    })
  })
})

describeOtp('connectAll: false', (release) => {
  it.each([true, false])('connects only to the nodes that it was given, visible: %s', async (visible) => {
    await using scene = await Scene.open(release)
    const [one, two] = [await scene.erl(), await scene.erl()]
    expect(await one.eval(`net_kernel:connect_node('${two.name}')`)).toBe('true')
    const node = await scene.node({ visible, connectAll: false, meshRefresh: 100, connectTo: one.name })
    await node.ready({ timeout: 20_000 })
    const name = `zz${scene.name('other')}`
    const other = await scene.node({ name, meshRefresh: 100, connectTo: one.name })
    // This node discovers every node, which shows that discovery had enough time.
    await other.ready({ nodes: 3, timeout: 20_000 })
    expect(node.nodes().sort()).toEqual([one.name, other.name].sort())
    await sees(two, `lists:member('${node.name}', nodes(connected))`, 'false')
  })
})

describeOtp('allow lists', (release) => {
  it('on a BEAM node are reported as the reason', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const node = await scene.node()
    expect(await erl.eval(`net_kernel:allow(['${scene.name('other')}'])`)).toBe('ok')
    await expect(node.connect(erl.name)).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED', permanent: true })
    expect(await erl.eval(`net_kernel:allow(['${node.name}'])`)).toBe('ok')
    await node.connect(erl.name)
  })

  it('on a Tsunagi node can be set at runtime, and existing connections stay up', async () => {
    await using scene = await Scene.open(release)
    const [one, two] = [await scene.erl(), await scene.erl()]
    const node = await scene.node({ mesh: false })
    await node.connect(one.name)
    node.allow([])
    expect(await two.eval(`net_kernel:connect_node('${node.name}')`)).toBe('false')
    await expect(node.connect(two.name)).rejects.toMatchObject({ code: 'ERR_CONNECT_NOT_ALLOWED' })
    expect(node.nodes()).toEqual([one.name])
    await node.disconnect(two.name)
    node.allow([two.name])
    expect(await two.eval(`net_kernel:connect_node('${node.name}')`)).toBe('true')
    expect(await one.eval(`net_adm:ping('${node.name}')`)).toBe('pong')
  })
})

describeOtp('cookies set while the node runs', (release) => {
  it('apply to one peer, as with erlang:set_cookie/2, or to the node itself', async () => {
    await using scene = await Scene.open(release)
    const [one, two] = [await scene.erl({ cookie: 'one' }), await scene.erl({ cookie: 'two' })]
    const node = await scene.node({ mesh: false })
    expect(await node.ping(one.name, { timeout: 20_000 })).toBe('pang')
    node.setCookie(one.name, 'one')
    expect(await node.ping(one.name, { timeout: 20_000 })).toBe('pong')
    node.setCookie(node.name, 'two')
    expect(await two.eval(`net_adm:ping('${node.name}')`)).toBe('pong')
    expect(node.cookie).toBe('two')
    expect(node.nodes().sort()).toEqual([one.name, two.name].sort())
  })
})

describeOtp('net_kernel', (release) => {
  it('replies to every request', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const node = await scene.node()
    const ask = (request: string) => erl.eval(`gen_server:call({net_kernel, '${node.name}'}, ${request}, infinity)`)
    expect(await ask(`{is_auth, node()}`)).toBe('yes')
    expect(await ask('longnames')).toBe('true')
    expect(await ask('ticktime')).toBe('60000')
    expect(await ask('{spawn, erlang, node, [], self()}')).toBe(`{'EXIT',{notsup,[]}}`)
    expect(await ask('{spawn_link, erlang, node, [], self()}')).toBe(`{'EXIT',{notsup,[]}}`)
    for (const request of ['{disconnect, node()}', '{allow, []}', 'allowed', '{monitor_nodes, true, []}']) {
      expect(await ask(request)).toBe('{error,not_supported}')
    }
    // Messages that are not requests have no effect.
    const inbox = await openProcess(node, { name: 'inbox' })
    for (const message of ['tick', 'aux_tick', `{auto_connect, node(), 1}`, `{'EXIT', self(), kill}`]) {
      await erl.eval(`{net_kernel, '${node.name}'} ! ${message}`)
    }
    await erl.eval(`gen_server:cast({net_kernel, '${node.name}'}, stop), {inbox, '${node.name}'} ! done`)
    expect(await inbox.receive()).toBe(atom('done'))
    expect(await erl.eval(`net_adm:ping('${node.name}')`)).toBe('pong')
  })
})
