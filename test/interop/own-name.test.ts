/** @module-tag slow */
import { expect, it } from 'vitest'
import { silentLogger, startNode } from '../../src/index.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

describeOtp('a node that is asked for its name and its peers', (release) => {
  const scene = Scene.forEach(release)

  async function start() {
    const epmd = { port: scene.epmdPort, serve: false }
    const options = { name: scene.name('ts'), cookie: scene.cookie, epmd, mesh: false, logger: silentLogger }
    return scene.own(await startNode(options))
  }

  async function ask({ name }) {
    const erl = await scene.erl()
    return await erl.eval(`
      [erpc:call('${name}', M, F, []) || {M, F} <- [{erlang, node}, {'Elixir.Node', self}, {'Elixir.Node', list}]]`)
  }

  it('answers', async () => {
    const node = await start()
    expect(await ask(node)).toMatch(new RegExp(`^\\['${node.name}','${node.name}',\\['erl\\w+@127.0.0.1'\\]\\]$`))
  })

  it("prefers the program's own functions", async () => {
    const node = await start()
    node.expose('erlang', { node: () => 1 })
    node.expose('Elixir.Node', { self: () => 2, list: () => 3 })
    expect(await ask(node)).toBe('[1,2,3]')
  })
})
