/** @module-tag long */
import { expect, it } from 'vitest'
import { AlertScenario, HEALTHY } from '../../browser/alert-scenario.ts'

const [a, b, c] = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`) as [string, string, string]

it('an application crashes soon after each start', async () => {
  await using scenario = await AlertScenario.create()
  await scenario.start(a)
  await scenario.watch()
  for (let crash = 0; crash < 4; crash++) {
    await scenario.start(b, { connectTo: a })
    await scenario.expectHeadline(/2 nodes|b keeps crashing/)
    await scenario.stop(b, 'SIGKILL')
  }
  await scenario.start(b, { connectTo: a })
  await scenario.expectStatus(/b keeps crashing: \d crashes in \d+ s/, a)
  await scenario.expectStatus(HEALTHY, a)
})

it('messages are dropped', async () => {
  await using scenario = await AlertScenario.create()
  await scenario.start(a)
  await scenario.watch()
  const loses = await scenario.start(b, { connectTo: a, trouble: 'drops' })
  await scenario.expectStatus(/pub\/sub chat on b is dropping messages: \d+,\d\d\d in \d+ s, slow-subscriber/, a)
  loses.kill('SIGUSR2')
  await scenario.expectStatus(HEALTHY, a)
})

it('two applications open a store with different options', async () => {
  await using scenario = await AlertScenario.create()
  await scenario.start(a, { store: { name: 'ledger', members: [a] }, trouble: 'writes' })
  await scenario.watch()
  await scenario.start(b, { connectTo: a, store: { name: 'ledger' }, trouble: 'writes' })
  await scenario.expectStatus(/store ledger is divided: the members option is a@127.0.0.1 on a, but none on b/, a)
  await scenario.stop(b, 'SIGTERM')
  await scenario.start(b, { connectTo: a, store: { name: 'ledger', members: [a] }, trouble: 'writes' })
  await scenario.expectStatus(HEALTHY, a)
})

it('the process that serves EPMD is frozen', async () => {
  await using scenario = await AlertScenario.create()
  const frozen = await scenario.start(a)
  await scenario.start(b, { connectTo: a })
  await scenario.start(c, { connectTo: [a, b] })
  frozen.kill('SIGSTOP')
  const { code, text } = await scenario.status([])
  expect(text).toContain(`process ${frozen.pid}`)
  expect(code).toBe(1)
  frozen.kill('SIGCONT')
  await expect.poll(async () => (await scenario.status([])).output[0], { timeout: 60_000 }).toMatch(HEALTHY)
})
