/** @module-tag long */
import { expect, it } from 'vitest'
import { getAbsenceTracker } from '../../src/observe/report/absences.ts'
import { startNodeProcess } from '../support/child.ts'
import { Cluster, event } from '../support/cluster.ts'

it.each([
  ['has made a call', "await node.proxy('catalog').reindex()", true],
  ['has written to a shared store', "await node.store().put('a', 1); node.pubsub('P').broadcast('t', 1)", true],
  ['has a store named like a `pg` scope', "await node.store({ name: 'pg' }).ready()", true],
  ['fails', 'process.exit(1)', false],
  ['exposes a module', 'node.expose({ mail: { send() {} } })', false],
  ['hosts actors', 'await node.hostActors({ Room: class extends Actor {} })', false],
  ['runs a named server', "await node.start({}, { name: 'bank' })", false],
  ['runs a singleton', "await new Promise((started) => node.store().singleton('job', () => void started()))", false],
  ['has the only copy of a store', "await node.store({ name: 'own' }).put('a', 1)", false],
])('the exit of a script that %s is classified correctly', async (_title, work, isGraceful) => {
  await using cluster = await Cluster.create()
  const web = await cluster.start('web')
  web.expose({ catalog: { reindex() {} } })
  await web.store().ready()

  const options = { name: 'script@127.0.0.1', cookie: 'c', epmd: { port: cluster.epmdPort }, connectTo: web.name }
  const program = `
    import { Actor, startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
    const node = await startNode(${JSON.stringify(options)})
    await node.ping(${JSON.stringify(web.name)})
    ${work}
    process.exit(0)`
  const down = event(web, 'nodedown')
  await using script = startNodeProcess(['--input-type=module', '--eval', program])
  expect((await script.exited).code, script.output.join('\n')).toBe(work === 'process.exit(1)' ? 1 : 0)
  await down
  expect(getAbsenceTracker(web).hasLeft(options.name)).toBe(isGraceful)
})
