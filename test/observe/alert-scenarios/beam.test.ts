/** @module-tag long */
import { expect, it } from 'vitest'
import { AlertScenario, HEALTHY } from '../../browser/alert-scenario.ts'
import { startElixir } from '../../support/otp.ts'
import { describeTools } from '../../support/tools.ts'

describeTools('an Elixir node', ['elixir', 'erl'], () => {
  it('that exits causes a warning for ten minutes, which can be dismissed', async () => {
    await using scenario = await AlertScenario.create()
    const a = 'a@127.0.0.1'
    await scenario.start(a)
    await scenario.watch()
    {
      await using phoenix = await startElixir({ name: 'phoenix@127.0.0.1', epmdPort: scenario.epmd, cookie: 'secret' })
      await phoenix.eval(`Node.connect(:"${a}")`)
      await scenario.expectHeadline(/2 nodes, fully connected/)
    }
    await scenario.expectStatus(/phoenix closed its connections/, a)
    const { level, problems } = scenario.verdicts.at(-1) ?? {}
    expect(level).toBe('warning')
    expect((problems?.[0]?.clearsAt ?? 0) - (problems?.[0]?.since ?? 0)).toBe(600_000)
    expect(await scenario.status([a, '--dismiss', 'phoenix'])).toMatchObject({ code: 0 })
    await scenario.expectStatus(HEALTHY, a)
  })
})
