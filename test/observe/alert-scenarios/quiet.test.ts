/** @module-tag long */
import { expect, it } from 'vitest'
import { AlertScenario, HEALTHY } from '../../browser/alert-scenario.ts'

/** How long the workload keeps running after the deploys. `.ci/long` sets it to 10. */
const MINUTES = Number(process.env.TSUNAGI_QUIET_MINUTES ?? 0.5)

it(
  'normal operation raises no alarm: deploys, scaling up and down, and steady load',
  async () => {
    await using scenario = await AlertScenario.create()
    const names = Array.from({ length: 5 }, (_, i) => `shop-${i}@127.0.0.1`)
    const [first = '', ...others] = names
    const options = (name: string) => ({
      connectTo: names.filter((other) => other !== name),
      store: { name: 'carts' },
      trouble: 'writes',
    })
    const outputs: (readonly string[])[] = []
    const start = async (name: string): Promise<void> => {
      outputs.push((await scenario.start(name, options(name))).output)
    }
    await start(first)
    await scenario.watch()
    // Its configured peers have not started yet, which causes a warning.
    for (const name of others) await start(name)
    await scenario.expectHeadline(/5 nodes, fully connected/)

    for (const name of others) {
      await scenario.stop(name, 'SIGTERM')
      await start(name)
    }
    await scenario.expectHeadline(/5 nodes, fully connected/)
    for (const name of others.slice(2)) await scenario.stop(name, 'SIGTERM')
    await scenario.expectHeadline(/3 nodes, fully connected/)
    for (const name of others.slice(2)) await start(name)
    await scenario.expectHeadline(/5 nodes, fully connected/)
    const settled = scenario.verdicts.length
    await new Promise((resolve) => setTimeout(resolve, MINUTES * 60_000))
    await scenario.expectStatus(HEALTHY, first)

    const red = scenario.verdicts.filter(({ level }) => level === 'alarm').map(({ text }) => text)
    expect([...new Set(red)]).toEqual([])
    const later = scenario.verdicts.slice(settled).filter(({ level }) => level !== 'good')
    expect([...new Set(later.map(({ text }) => text))]).toEqual([])
    expect(outputs.flat().filter((line) => line.startsWith('failed'))).toEqual([])
  },
  60_000 * (MINUTES + 5),
)
