/** @module-tag long */
import { setTimeout } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { lookupRaw, registerRaw } from '../erlang/link/raw-epmd.ts'
import { event } from '../support/cluster.ts'
import { Random } from '../support/random.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene, sees } from '../support/scene.ts'
import { seed } from '../support/seed.ts'
import { SlowPort } from '../support/slow-network.ts'

const ROUNDS = 15
/** For a longer search, set `TSUNAGI_ROUNDS` and a different `TSUNAGI_SEED`. */
const SLOW_ROUNDS = Number(process.env.TSUNAGI_ROUNDS ?? 12)

const aliveOf = (name: string): string => name.slice(0, name.indexOf('@'))

describeOtp('two nodes that connect to each other simultaneously', (release) => {
  // When both nodes connect simultaneously, the attempt from the greater name wins.
  it.each(['aa', 'zz'])('agree on one connection in every round (our name starts with %s)', async (prefix) => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const node = await scene.node({ name: scene.name(prefix) })
    for (let round = 0; round < ROUNDS; round++) {
      const ups: string[] = []
      const onUp = (name: string) => ups.push(name)
      node.on('nodeup', onUp)
      const theirs = erl.eval(`net_kernel:connect_node('${node.name}')`)
      // Slightly later in each round, so that the handshakes cross at every point.
      for (let turn = 0; turn < round; turn++) await new Promise((resolve) => setImmediate(resolve))
      const ours = node.connect(erl.name)
      expect(await theirs).toBe('true')
      await ours
      expect(await node.ping(erl.name)).toBe('pong')
      expect(await erl.eval(`{net_adm:ping('${node.name}'), nodes(connected)}`)).toBe(`{pong,['${node.name}']}`)
      expect(node.links()).toHaveLength(1)
      expect(ups).toEqual([erl.name])
      node.off('nodeup', onUp)
      await node.disconnect(erl.name)
      await sees(erl, 'nodes(connected)', '[]')
    }
    expect(node.log.messages('warn')).toEqual([])
  })

  it.each(['aa', 'zz'])(
    'keep the connection over a slow network, whatever the timing (our name starts with %s)',
    async (prefix) => {
      await using scene = await Scene.open(release)
      const random = new Random(seed)
      const latency = (): number => random.pick([0, 20, 60, 150])
      const erl = await scene.erl()
      const theirPort = scene.own(await SlowPort.to(await lookupRaw(scene.epmdPort, aliveOf(erl.name)), latency))
      const node = await scene.node({ name: scene.name(prefix), epmd: false, mesh: false })
      const ourPort = scene.own(await SlowPort.to(node.listening?.port as number, latency))
      const registration = await registerRaw(scene.epmdPort, aliveOf(node.name), ourPort.port)
      const events: string[] = []
      node.on('nodeup', () => events.push('up'))
      node.on('nodedown', (_name, { reason }) => events.push(reason))
      for (let round = 0; round < SLOW_ROUNDS; round++) {
        const [ours, theirs] = [random.below(300), random.below(300)]
        const connected = erl.eval(`timer:sleep(${theirs}), net_kernel:connect_node('${node.name}')`)
        await setTimeout(ours)
        await node.connect(`${erl.name}:${theirPort.port}`)
        expect(await connected, `seed ${seed}, round ${round}`).toBe('true')
        // Long enough for everything in flight to arrive.
        await setTimeout(400)
        expect(await erl.eval('nodes(connected)')).toBe(`['${node.name}']`)
        expect(events.splice(0), `seed ${seed}, round ${round}`).toEqual(['up'])
        await node.disconnect(erl.name)
        await sees(erl, 'nodes(connected)', '[]')
        events.length = 0
      }
      registration.destroy()
    },
  )

  it('also agree if both are Tsunagi nodes', async () => {
    await using scene = await Scene.open(release)
    const [one, two] = [await scene.node({ mesh: false }), await scene.node({ mesh: false })]
    for (let round = 0; round < ROUNDS; round++) {
      await Promise.all([one.connect(two.name), two.connect(one.name)])
      expect([one.nodes(), two.nodes()]).toEqual([[two.name], [one.name]])
      expect(await Promise.all([one.ping(two.name), two.ping(one.name)])).toEqual(['pong', 'pong'])
      const down = event(two, 'nodedown', one.name)
      await one.disconnect(two.name)
      await down
      await two.disconnect(one.name)
    }
    expect([...one.log.messages('warn'), ...two.log.messages('warn')].join('\n')).not.toMatch(/failed/)
  })
})
