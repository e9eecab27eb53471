/** @module-tag long */
import { expect, it } from 'vitest'
import { AlertScenario, HEALTHY } from '../../browser/alert-scenario.ts'
import { freePort } from '../../support/otp.ts'
import { SlowPort } from '../../support/slow-network.ts'

const [a, b] = ['a', 'b'].map((name) => `${name}@127.0.0.1`) as [string, string]

it('a network is slow', async () => {
  await using scenario = await AlertScenario.create()
  const port = await freePort()
  await scenario.start(a, { listen: { host: '127.0.0.1', port } })
  await scenario.watch()
  let latency = 600
  await using network = await SlowPort.to(port, () => latency)
  await scenario.start(b, { connectTo: `a@127.0.0.1:${network.port}` })
  await scenario.expectStatus(/the network between a and b is slow: round trips take 1\.\d s/, a)
  await scenario.stop(b, 'SIGTERM')
  latency = 0
  await scenario.start(b, { connectTo: `a@127.0.0.1:${network.port}` })
  await scenario.expectStatus(HEALTHY, a)
})

it('a connection keeps dropping', async () => {
  await using scenario = await AlertScenario.create()
  const port = await freePort()
  await scenario.start(a, { listen: { host: '127.0.0.1', port } })
  await scenario.watch()
  const connectTo = async (network: SlowPort) => scenario.start(b, { connectTo: `a@127.0.0.1:${network.port}` })
  await using network = await SlowPort.to(port, () => 0)
  await connectTo(network)
  const breaks = setInterval(() => network.cut(), 2500)
  try {
    await scenario.expectHeadline(/the connection between a and b keeps dropping: \d+ times in \d+ s/)
  } finally {
    clearInterval(breaks)
  }
  await scenario.expectStatus(HEALTHY, a)
  expect(scenario.verdicts.filter(({ level }) => level === 'alarm')).toEqual([])
})
