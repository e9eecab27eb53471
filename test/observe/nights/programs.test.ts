/** @module-tag long */
import { expect, it } from 'vitest'
import { GOOD, Night } from '../../browser/night.ts'

const [a, b, c] = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`) as [string, string, string]

it('an application crashes soon after each start', async () => {
  await using night = await Night.begin()
  await night.start(a)
  await night.watch()
  for (let crash = 0; crash < 4; crash++) {
    await night.start(b, { connectTo: a })
    await night.shows(/2 nodes|b keeps crashing/)
    await night.end(b, 'SIGKILL')
  }
  await night.start(b, { connectTo: a })
  await night.says(/b keeps crashing: \d crashes in \d+ s/, a)
  await night.says(GOOD, a)
})

it('messages are dropped', async () => {
  await using night = await Night.begin()
  await night.start(a)
  await night.watch()
  const loses = await night.start(b, { connectTo: a, trouble: 'drops' })
  await night.says(/pub\/sub chat on b is dropping messages: \d+,\d\d\d in \d+ s, slow-subscriber/, a)
  loses.kill('SIGUSR2')
  await night.says(GOOD, a)
})

it('two applications open a store with different options', async () => {
  await using night = await Night.begin()
  await night.start(a, { store: { name: 'ledger', members: [a] }, trouble: 'writes' })
  await night.watch()
  await night.start(b, { connectTo: a, store: { name: 'ledger' }, trouble: 'writes' })
  await night.says(/store ledger is divided: the members option is a@127.0.0.1 on a, but none on b/, a)
  await night.end(b, 'SIGTERM')
  await night.start(b, { connectTo: a, store: { name: 'ledger', members: [a] }, trouble: 'writes' })
  await night.says(GOOD, a)
})

it('the process that serves EPMD is frozen', async () => {
  await using night = await Night.begin()
  const frozen = await night.start(a)
  await night.start(b, { connectTo: a })
  await night.start(c, { connectTo: [a, b] })
  frozen.kill('SIGSTOP')
  const { code, text } = await night.status([])
  expect(text).toContain(`process ${frozen.pid}`)
  expect(code).toBe(1)
  frozen.kill('SIGCONT')
  await expect.poll(async () => (await night.status([])).output[0], { timeout: 60_000 }).toMatch(GOOD)
})
