/** @module-tag long */
import { expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { Cluster } from '../support/cluster.ts'

it.each(['before', 'after'])(
  'a node that starts days behind warns, and gets a value retained %s its start once its clock is corrected',
  { timeout: 90_000 },
  async (when) => {
    await using cluster = await Cluster.create()
    const hub = await cluster.start('hub')
    const pubsub = hub.pubsub('Home')
    const retain = () => pubsub.broadcast('setpoint', 21, { retain: true })
    if (when === 'before') retain()

    const options = {
      name: 'sensor@127.0.0.1',
      cookie: cluster.cookie,
      epmd: { port: cluster.epmdPort },
      connectTo: hub.name,
    }
    // Tsunagi ignores a faked Date.now, but a bound function looks native.
    const program = `
      const { now } = Date
      let behindMs = 3 * 86_400_000
      Date.now = (() => now() - behindMs).bind()
      const { startNode } = await import(${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)})
      const pubsub = (await startNode(${JSON.stringify(options)})).pubsub('Home')
      process.stdin.once('data', () => {
        behindMs = 0
        pubsub.subscribe('setpoint', { replay: true, onMessage: (value) => console.log('setpoint', value) })
      })
      await pubsub.ready()
      await pubsub.count('setpoint')
      console.log('ready')`
    await using sensor = startNodeProcess(['--input-type=module', '--eval', program])
    await sensor.waitForOutput(/^ready/)
    if (when === 'after') retain()

    await sensor.waitForOutput(/ignoring retained values from hub@127.0.0.1/)
    await sensor.waitForOutput(/the clock of hub@127.0.0.1 is 43\d\d min ahead/)
    sensor.writeLine('correct the clock')
    await sensor.waitForOutput(/^setpoint 21/)
    expect(cluster.lines('warn', 'clock')).toEqual([])
  },
)
